"""Remedies for a model without unique, finite estimates: dropping aliased terms, and ridge.

Both need only the summed score and information matrix. This module does no I/O.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, TypeAlias

import numpy as np
from roost.client.errors import UsageError
from roost.stats.inference import Array

AUTO: Final = "auto"
Ridge: TypeAlias = float | Literal["auto"] | None
_MAX_PENALTY: Final = 1e12
_CANDIDATES_PER_DECADE: Final = 8
_CANDIDATE_DECADES: Final = (-6, 3)
"""The range of automatic penalties, as powers of ten relative to one term's information."""


@dataclass(frozen=True)
class Regularization:
    """The remedies that the user chose.

    Attributes:
        drop_aliased: Whether to omit each term that is a linear combination of earlier terms.
        ridge: The penalty, of which half times the sum of the squared standardized coefficients is
            subtracted from the log-likelihood. `auto` estimates it, and None applies no penalty.
    """

    drop_aliased: bool = False
    ridge: Ridge = None

    def __post_init__(self) -> None:
        ridge = self.ridge
        is_number = isinstance(ridge, int | float) and not isinstance(ridge, bool)
        if ridge not in (None, AUTO) and not (is_number and 0 < float(ridge or 0) <= _MAX_PENALTY):
            raise UsageError(
                f"ridge must be {AUTO!r} or a positive number up to {_MAX_PENALTY:g}, got {ridge!r}"
            )

    @property
    def is_penalized(self) -> bool:
        """Whether the fit has a ridge penalty."""
        return self.ridge is not None

    @property
    def may_drop_terms(self) -> bool:
        """Whether terms can be dropped. A penalized fit drops the constant ones."""
        return self.drop_aliased or self.is_penalized

    @property
    def details(self) -> dict[str, Any]:
        """The options that are set, for a result's details."""
        return {key: value for key, value in vars(self).items() if value}

    @property
    def flags(self) -> str:
        """The options as the command spells them, each after a space."""
        ridge = f" --ridge {self.ridge}" if self.is_penalized else ""
        return " --drop-aliased" * self.drop_aliased + ridge

    def reject_with_penalty(self, option: str) -> None:
        """Raise `UsageError` if the fit is penalized, because `option` requests tests."""
        if self.is_penalized:
            raise UsageError(
                f"--ridge biases the estimates, so its fit has no standard errors or tests; remove "
                f"{option} or --ridge"
            )


UNREGULARIZED: Final = Regularization()


def find_aliased(information: Array, tolerance: float) -> list[int]:
    """Return the terms that are linear combinations of earlier terms, which R reports as NA.

    A term is aliased if adding it to the earlier terms that are not would give their information
    matrix an eigenvalue below `tolerance`.
    """
    kept: list[int] = []
    for index in range(len(information)):
        block = np.ix_([*kept, index], [*kept, index])
        if np.linalg.eigvalsh(information[block])[0] >= tolerance:
            kept.append(index)
    return [index for index in range(len(information)) if index not in kept]


@dataclass(frozen=True)
class Quadratic:
    """The approximation `constant + linear @ b - b @ information @ b / 2` of a log-likelihood.

    Attributes:
        constant: The value where all coefficients are 0.
        linear: The gradient there.
        information: The negative of the second derivatives.
        residual_rows: In a linear model, whose value is minus half of the residual sum of squares,
            the number of rows less the intercepts. None if the dispersion is known to be 1.
    """

    constant: float
    linear: Array
    information: Array
    residual_rows: int | None

    def choose_penalty(self, factors: Array, weight: float) -> float:
        """Return the ridge penalty with the largest marginal likelihood, to two digits.

        The marginal likelihood treats the penalty as the precision of a normal prior, and is
        Laplace's approximation. In a linear model, the choice is that of REML.

        Args:
            factors: The multiple of the penalty that applies to each term; 0 for an intercept.
            weight: The information of a standardized term, roughly.
        """
        low, high = (
            round((math.log10(weight) + decades) * _CANDIDATES_PER_DECADE)
            for decades in _CANDIDATE_DECADES
        )
        powers = (step / _CANDIDATES_PER_DECADE for step in range(high, low - 1, -1))
        candidates: Sequence[float] = [float(f"{10**power:.2g}") for power in powers]
        return max(candidates, key=lambda penalty: self._log_marginal(penalty, factors))

    def _log_marginal(self, penalty: float, factors: Array) -> float:
        matrix = self.information + np.diag(penalty * factors)
        best = self.constant + float(self.linear @ np.linalg.solve(matrix, self.linear)) / 2
        if self.residual_rows is not None:
            best = -self.residual_rows / 2 * math.log(max(-best, np.finfo(float).tiny))
        prior = np.count_nonzero(factors) * math.log(penalty)
        return float(best + (prior - np.linalg.slogdet(matrix)[1]) / 2)
