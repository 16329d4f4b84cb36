"""Newton's method for maximum likelihood, one step per secure sum. This module does no I/O."""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import compress
from typing import Final, Self

import numpy as np
from roost.stats.errors import FitError
from roost.stats.inference import Array
from roost.stats.regressions.regularization import (
    AUTO,
    UNREGULARIZED,
    Quadratic,
    Regularization,
    find_aliased,
)

MAX_STEPS: Final = 30
_TOLERANCE: Final = 1e-8
"""A fit has converged once a step changes the linear predictor by less than this (RMS)."""
_MIN_STEP_LIMIT: Final = 3.0
"""A step may change the linear predictor by this much (RMS), or else double it."""
_SINGULAR: Final = 1e-11
"""The smallest eigenvalue of a standardized information matrix, per unit of weight."""
_COLLAPSED: Final = 1e-7
"""Under separation, the information along the step vanishes relative to that at the start."""
_COLLAPSING: Final = 0.1
_ROUNDING: Final = 1e-10
_TUNING_STEPS: Final = 12
"""An automatic penalty stays fixed after this many steps, so that it cannot cycle."""
_COX_STRATA: Final = (
    ", among the rows at risk in one stratum. Devices are strata, whose baseline hazards absorb it"
)


def list_terms(names: Iterable[str]) -> str:
    """Join the names of terms, with backticks around a column's name that has a comma."""
    return ", ".join(f"`{name}`" if "," in name and "(" not in name else name for name in names)


def _state_constant(names: Sequence[str]) -> str:
    return f"{list_terms(names)} {'is' if len(names) == 1 else 'are'} constant"


@dataclass(frozen=True)
class Evaluation:
    """A model's log-likelihood (up to a constant), score and information at some coefficients.

    `residual_rows` is that of `Quadratic`.
    """

    objective: float
    score: Array
    information: Array
    residual_rows: int | None = None

    @classmethod
    def unpack(cls, objective: float, numbers: Sequence[float], size: int) -> Self:
        """Build an evaluation from the score and the information's upper triangle, row by row."""
        information = np.zeros((size, size))
        information[np.triu_indices(size)] = numbers[size:]
        return cls(objective, np.array(numbers[:size]), information + np.triu(information, 1).T)

    def penalize(self, penalties: Array, coefficients: Array) -> Self:
        """Subtract half of each term's penalty times its squared coefficient."""
        return replace(
            self,
            objective=self.objective - float(penalties @ coefficients**2) / 2,
            score=self.score - penalties * coefficients,
            information=self.information + np.diag(penalties),
        )


class NewtonFit:
    """The state of one fit on a standardized design matrix.

    Evaluate the model at `coefficients` and call `update`, until `is_converged`.

    Attributes:
        aliased: The indexes of the dropped terms, whose coefficients stay 0.
        coefficients: The point to evaluate next or, after convergence, the estimate.
        is_converged: Whether the fit is complete.
        penalty: The ridge penalty; 0 for none.
        penalty_factors: The multiple of the penalty that applies to each term.
        regularization: The remedies that the user chose.
        start: The first coefficients.
        steps: The number of evaluations so far.
        weight: The information of a standardized term at the start, roughly.
    """

    def __init__(
        self,
        names: Sequence[str],
        start: Array,
        weight: float,
        *,
        is_linear: bool = False,
        stratified: Sequence[str] = (),
        absorption: str = _COX_STRATA,
        regularization: Regularization = UNREGULARIZED,
        penalty_factors: Array | None = None,
    ) -> None:
        """Start a fit.

        Args:
            names: The name of each term in messages; empty for the intercept.
            start: The first coefficients to evaluate.
            weight: The information of a standardized term at the start, roughly.
            is_linear: Whether the log-likelihood is quadratic, so that no step is too long.
            stratified: In a model stratified by device, the terms that vary in the pooled rows.
            absorption: Why one that is "constant within each device" cannot be estimated.
            regularization: The remedies for aliased terms and separation.
            penalty_factors: The multiple of a ridge penalty for each term; None means 1.
        """
        self.regularization, ridge = regularization, regularization.ridge
        self.penalty = 0.0 if ridge is None else 1.0 if ridge == AUTO else float(ridge)
        self.penalty_factors = np.ones_like(start) if penalty_factors is None else penalty_factors
        self.aliased: list[int] = []
        self._stratified, self._absorption = stratified, absorption
        self.coefficients, self.is_converged, self.steps = start, False, 0
        self._names, self.start, self.weight, self._is_linear = names, start, weight, is_linear
        self._first: Evaluation | None = None
        self._best: Evaluation | None = None
        self._base, self._step, self._curvature = start, np.zeros_like(start), 1.0

    @property
    def first(self) -> Evaluation:
        """The evaluation at the start, without the penalty."""
        assert self._first is not None
        return self._first

    @property
    def covariance(self) -> Array:
        """The inverse of the penalized information at the estimate; 0 for dropped terms."""
        assert self._best is not None
        information = self._penalize(self._best, self._base).information
        covariance, block = np.zeros_like(information), np.ix_(self.estimated, self.estimated)
        covariance[block] = np.linalg.inv(information[block])
        return covariance

    @property
    def estimated(self) -> list[int]:
        """The indexes of the terms that are not dropped."""
        return [index for index in range(len(self.start)) if index not in self.aliased]

    @property
    def effective_freedom(self) -> float:
        """The effective degrees of freedom: the number of estimates, less their shrinkage."""
        assert self._best is not None
        return float(np.trace(self.covariance @ self._best.information))

    def update(self, evaluation: Evaluation | None) -> None:
        """Take a step, or halve the last one if it failed. None means that its sums overflowed.

        Raises:
            FitError: On collinearity, separation or too many steps.
        """
        self.steps += 1
        if evaluation is not None and self._first is None:
            self._first = evaluation
            self._check_rank(evaluation)
        if evaluation is None or self._is_worse(evaluation):
            self._step = self._step / 2
        else:
            self._base, self._best = self.coefficients, evaluation
            if self.regularization.ridge == AUTO and self.steps <= _TUNING_STEPS:
                self.penalty = self._choose_penalty(evaluation)
            self._step = self._newton_step(self._penalize(evaluation, self._base))
        self.coefficients = self._base + self._step
        if not self.is_converged and (self.steps >= MAX_STEPS or self._first is None):
            raise self.divergence() or self._non_convergence()

    def divergence(self) -> FitError | None:
        """Return the error for separation if the steps so far look like it, otherwise None."""
        return self._separation() if self._curvature < _COLLAPSING else None

    def _is_worse(self, evaluation: Evaluation) -> bool:
        if self._best is None:
            return False
        best = self._penalize(self._best, self._base).objective
        objective = self._penalize(evaluation, self.coefficients).objective
        return objective < best - _ROUNDING * (abs(best) + self.weight)

    def _penalize(self, evaluation: Evaluation, coefficients: Array) -> Evaluation:
        return evaluation.penalize(self.penalty * self.penalty_factors, coefficients)

    def _choose_penalty(self, evaluation: Evaluation) -> float:
        kept = self.estimated
        point, score = self._base[kept], evaluation.score[kept]
        information = evaluation.information[np.ix_(kept, kept)]
        constant = evaluation.objective - float(point @ (score + information @ point / 2))
        linear = score + information @ point
        quadratic = Quadratic(constant, linear, information, evaluation.residual_rows)
        return quadratic.choose_penalty(self.penalty_factors[kept], self.weight)

    def _newton_step(self, evaluation: Evaluation) -> Array:
        step, kept = np.zeros_like(self.start), self.estimated
        information = evaluation.information[np.ix_(kept, kept)]
        try:
            step[kept] = np.linalg.solve(information, evaluation.score[kept])
        except np.linalg.LinAlgError:
            raise self._separation() from None
        size = self._size(step)
        if size < _TOLERANCE and self.steps > self._is_linear:
            self.is_converged = True
        elif not self._is_linear:
            self._step = step
            self._curvature = float(step @ evaluation.score) / (size**2 * self.weight)
            if self._curvature < _COLLAPSED:
                raise self._separation()
            return step * min(1.0, max(_MIN_STEP_LIMIT, self._size(self._base - self.start)) / size)
        return step

    def _size(self, step: Array) -> float:
        """Return the root mean square change of the linear predictor that a step causes."""
        information = self._penalize(self.first, self.start).information
        return math.sqrt(max(0.0, float(step @ information @ step)) / self.weight)

    def _check_rank(self, evaluation: Evaluation) -> None:
        """Drop the aliased terms if the user chose that, and reject any that remain."""
        information = evaluation.information
        tolerance = _SINGULAR * max(self.weight, np.linalg.eigvalsh(information)[-1])
        if self.regularization.drop_aliased:
            self.aliased = find_aliased(information, tolerance)
        elif self.penalty:
            # The penalty would give a constant term the coefficient 0, which reads as no effect.
            intercept = np.flatnonzero(self.penalty_factors == 0).tolist()
            self.aliased = [
                index
                for index in np.flatnonzero(self.penalty_factors).tolist()
                if find_aliased(information[np.ix_(*[[*intercept, index]] * 2)], tolerance)
            ]
        elif aliased := find_aliased(information, tolerance):
            raise self._collinearity(information, aliased, tolerance)
        if not self.estimated:
            absorbed = f" within each device{self._absorption}" * bool(self._stratified)
            problem = f"every term ({', '.join(self._names)}) is constant{absorbed}"
            raise FitError(problem, reason="collinearity", terms=list(self._names))
        if self.penalty and self.regularization.ridge != AUTO:
            penalized = self._penalize(evaluation, self.start).information
            if find_aliased(penalized[np.ix_(self.estimated, self.estimated)], tolerance):
                problem = f"the penalty is too small for collinear terms; {self._suggest_ridge()}"
                raise FitError(problem, reason="collinearity", terms=[])

    def _collinearity(
        self, information: Array, indexes: Sequence[int], tolerance: float
    ) -> FitError:
        null_vectors = np.linalg.eigh(information)[1][:, : len(indexes)]
        terms = self._largest(np.abs(null_vectors).max(axis=1), 1e-3)
        aliased = [self._names[index] for index in indexes]
        flat = list(compress(self._names, np.diag(information) <= tolerance))
        absorbed = [name for name in flat if name in self._stratified]
        causes = []
        if constant := [name for name in flat if name not in absorbed]:
            causes.append(f"{_state_constant(constant)} in the rows used")
        if absorbed:
            causes.append(f"{_state_constant(absorbed)} within each device{self._absorption}")
        if len(aliased) > len(flat):
            collinear = [name for name in terms if name not in flat]
            causes.append(
                f"the terms {list_terms(collinear)} are collinear"
                if len(collinear) > 1
                else f"{', '.join(collinear)} is constant in the rows used"
            )
        return FitError(
            f"{'; '.join(causes)}. Remove the aliased term{'s' * (len(aliased) > 1)} "
            f"{list_terms(aliased)} from the formula, which --drop-aliased does as in R, or "
            f"{self._suggest_ridge()}",
            reason="collinearity",
            terms=terms,
        )

    def _separation(self) -> FitError:
        terms = self._largest(np.abs(self._step), 0.2)
        return FitError(
            f"separation: the outcome is predicted perfectly for some rows by {', '.join(terms)}, "
            "so an estimate is infinite; remove the term, exclude or combine its categories, or "
            f"{self._suggest_ridge()} (--drop-aliased removes only collinear terms)",
            reason="separation",
            terms=terms,
        )

    def _suggest_ridge(self) -> str:
        if self.penalty:
            return f"raise --ridge above {self.penalty:g}"
        return "shrink the estimates with --ridge auto"

    def _non_convergence(self) -> FitError:
        terms = self._largest(np.abs(self._step), 0.2)
        return FitError(
            f"the fit did not converge in {self.steps} steps; check {', '.join(terms)} for "
            "extreme values, or simplify the formula",
            reason="non-convergence",
            terms=terms,
        )

    def _largest(self, magnitudes: Array, share: float) -> list[str]:
        """Return the terms whose magnitude is at least `share` of the largest."""
        named = {name: size for name, size in zip(self._names, magnitudes, strict=True) if name}
        limit = share * max(named.values(), default=0.0)
        return [name for name, size in named.items() if size >= limit] or ["the intercept"]
