"""Fitting one model per group, with all groups advancing in the same secure sums."""

import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, cast

import numpy as np
from roost.client.errors import RoostError
from roost.stats import inference
from roost.stats.errors import AnalysisRefusedError, FitError
from roost.stats.inference import Array
from roost.stats.moments import Moments
from roost.stats.regressions.cells import ModelCells
from roost.stats.regressions.design import Scaling, Term
from roost.stats.regressions.newton import MAX_STEPS, Evaluation, NewtonFit, list_terms
from roost.stats.regressions.regularization import AUTO, UNREGULARIZED, Regularization
from roost.stats.results import Row
from roost.stats.site_comparison import describe_codings
from roost.stats.study import Block, Study
from roost.stats.totals import Section, decode_reals
from roost.wire.notes import format_sentence

_MAX_EXPONENT: Final = 700.0
_MAX_REFUSED_STEPS: Final = 4


@dataclass
class GroupFit:
    """One group's model.

    Attributes:
        block: The group's block of the latest total in which the fit advanced.
        moments: The moments of the model's terms over the group's complete rows.
        newton: The fit; None before it starts.
        error: Why the model cannot be estimated; None if it can.
    """

    block: Block
    moments: list[Moments]
    newton: NewtonFit | None = None
    error: FitError | None = None

    @property
    def rows(self) -> int | None:
        """The number of complete rows; None if it is withheld."""
        return self.moments[0].rows if self.moments else None


def start_groups(
    study: Study,
    terms: Sequence[Term],
    size: int,
    regularization: Regularization = UNREGULARIZED,
    **keys: Any,
) -> list[GroupFit]:
    """Compute the moments of terms in each group, and mark the groups that are too small.

    Args:
        study: The study.
        terms: All terms that a row needs to be complete.
        size: The number of coefficients.
        regularization: If it may drop terms, a group may have fewer rows than coefficients.
        keys: Further keys of the query.

    Raises:
        RoostError: If a term is undefined for some rows.
        FitError: If no group is large enough.
    """
    cells = ModelCells(study, terms)
    total, moments = cells.sum_moments(**keys)
    if total.has_undefined:
        names = [
            t.name
            for t in terms
            if any("transform" in f or f["column"] in study.derived for f in t.factors)
        ]
        raise RoostError(
            f"cannot fit the model: {' or '.join(names) or 'a term'} is undefined for some rows; "
            "shift the column, as in log(x + 1), or exclude those rows with --where"
        )
    groups = []
    rare_terms = {} if all(moments) else cells.find_rare_terms(**keys)
    for block, own in zip(total.blocks, moments, strict=True):
        group = GroupFit(block, own)
        if rare := rare_terms.get(block.index):
            group.error = cells.explain(rare)
        elif (group.rows or 0) <= (1 if regularization.may_drop_terms else size):
            group.error = _too_few_rows(group, size)
        groups.append(group)
    _require_one_usable(groups)
    return groups


def _too_few_rows(group: GroupFit, size: int) -> FitError:
    problem = f"too few rows have every value to estimate {size} coefficients"
    problem += "; remove terms, or use --ridge auto" * ((group.rows or 0) > 1)
    return FitError(problem, reason="too_few_rows", terms=[])


def pooled(groups: Sequence[GroupFit]) -> list[Moments]:
    """Return the moments of each term over the groups that can be fitted."""
    usable = (group.moments for group in groups if group.error is None)
    return [Moments.combine(parts) for parts in zip(*usable, strict=True)]


def penalty_factors(group: GroupFit, scaling: Scaling, *, centred: bool) -> Array:
    """Return each term's multiple of a ridge penalty, which is 0 for the intercept.

    All groups share `scaling`. The factors make the penalty apply to terms that are standardized
    within the group, so that a group's fit does not depend on the other groups.
    """
    factors = []
    for term, moments, scale in zip(scaling.terms, group.moments, scaling.scales, strict=False):
        own = math.hypot(moments.spread, 0.0 if centred else moments.mean) or scale
        factors.append((own / scale) ** 2 if term.factors else 0.0)
    return np.array(factors)


def note_regularization(study: Study, fitted: Sequence[GroupFit], terms: Sequence[Term]) -> None:
    """Name the dropped terms, and explain what a penalized fit lacks."""
    for group in fitted:
        fit = group.newton
        assert fit is not None
        if fit.aliased:
            study.note(
                f"{group.block.prefix}Dropped as aliased (constant, or a linear combination of "
                f"earlier terms): {list_terms(terms[index].name for index in fit.aliased)}. "
                "Their effects cannot be separated from those of the rest of the model."
            )
        if fit.penalty:
            chosen = " The penalty maximizes the marginal likelihood of the fitted rows."
            study.note(
                "The ridge penalty shrinks the standardized coefficients towards 0, so there are "
                "no standard errors, intervals or p-values."
                + chosen
                * (fit.regularization.ridge == AUTO)
            )


def aliased_rows(fitted: Sequence[GroupFit], terms: Sequence[Term]) -> list[Row]:
    """Return a row for each term that a group's fit dropped."""
    return [
        {**group.block.labels, "term": terms[index].name}
        for group in fitted
        for index in (group.newton.aliased if group.newton else ())
    ]


def penalty_fields(fit: NewtonFit, intercepts: int = 0) -> Row:
    """Return a penalized fit's entries in the table `fit`, given the devices' own intercepts."""
    return {"ridge": fit.penalty, "effective_df": fit.effective_freedom + intercepts}


def iterate(
    study: Study,
    groups: Sequence[GroupFit],
    query: Mapping[str, Any],
    sections: Sequence[Section],
    evaluate: Callable[[GroupFit], Evaluation],
    undefined: str,
) -> list[GroupFit]:
    """Run Newton's method until every group has converged or failed, and return the former.

    Args:
        study: The study, which receives a note for each group that fails.
        groups: The groups; each has `newton` or `error`.
        query: The query, without its coefficients.
        sections: The layout of a group's block.
        evaluate: Decodes a group's `block`, and may raise `FitError`.
        undefined: The error message if rows have a value outside the model's domain.

    Raises:
        FitError: If no group's model can be estimated.
    """
    zeros, refusals = [0.0] * len(query["terms"]), 0
    while active := {
        group.block.index: (group, group.newton)
        for group in groups
        if group.error is None and group.newton and not group.newton.is_converged
    }:
        coefficients = [
            active[index][1].coefficients.tolist() if index in active else zeros
            for index in range(study.block_count)
        ]
        try:
            total = study.sum({**query, "coefficients": coefficients}, sections)
        except AnalysisRefusedError as refusal:
            refusals += 1
            _handle_refusal([*active.values()], refusal, may_halve=refusals <= _MAX_REFUSED_STEPS)
            continue
        if total.has_undefined:
            raise RoostError(f"cannot fit the model: {undefined}")
        for block in total.blocks:
            if block.index in active:
                group, fit = active[block.index]
                group.block = block
                try:
                    fit.update(None if total.has_overflow else evaluate(group))
                except FitError as error:
                    group.error = _blame_codings(study, error)
                if not fit.penalty and (group.rows or 0) <= len(fit.estimated):
                    group.error = _too_few_rows(group, len(fit.start))
    _require_one_usable(groups)
    for group in groups:
        if group.error is not None:
            study.note(f"{group.block.prefix}no estimates: {group.error}.")
    return [group for group in groups if group.error is None]


def _blame_codings(study: Study, error: FitError) -> FitError:
    """Name mixed codings as the cause of collinearity, since dropping terms would hide them."""
    if error.details.get("reason") != "collinearity":
        return error
    terms = cast("list[str]", error.details["terms"])
    for column in study.mixed_codings:
        if any(re.search(rf"(?<!\w){re.escape(column.name)}(?!\w)", term) for term in terms):
            codings = format_sentence(describe_codings(column))
            message = f"the terms {list_terms(terms)} are collinear. {codings}"
            return FitError(message, **error.details)
    return error


def _handle_refusal(
    active: Sequence[tuple[GroupFit, NewtonFit]], refusal: AnalysisRefusedError, *, may_halve: bool
) -> None:
    """Fail the diverging fits, or else halve the refused steps, or else raise (STAT-046).

    A step that overshoots can put the weight on one outlier, although the estimate does not.
    """
    diverging = [(group, error) for group, fit in active if (error := fit.divergence())]
    if not diverging:
        if not (may_halve and all(0 < fit.steps < MAX_STEPS - 1 for _, fit in active)):
            raise refusal
        for _, fit in active:
            fit.update(None)
    for group, error in diverging:
        message = f"{error} (a device refused further steps, so the separation may be incomplete)"
        group.error = FitError(message, **error.details)


def coefficient_rows(
    group: GroupFit,
    terms: Sequence[Term],
    estimates: Array,
    covariance: Array,
    confidence: float,
    *,
    ratio: str | None = None,
    freedom: int | None = None,
) -> list[Row]:
    """Return each estimated coefficient, with its Wald test and interval unless it is penalized.

    Args:
        group: The group.
        terms: The terms.
        estimates: Their coefficients.
        covariance: The covariance of the coefficients.
        confidence: The confidence level.
        ratio: The name of an exponentiated coefficient, such as `odds_ratio`; None for none.
        freedom: The degrees of freedom of t tests; None for z tests.
    """
    critical, rows = inference.critical_value(confidence, freedom), []
    assert group.newton is not None
    for index in group.newton.estimated:
        estimate = float(estimates[index])
        row = {**group.block.labels, "term": terms[index].name, "coef": estimate}
        if group.newton.penalty:
            rows.append(row if ratio is None else {**row, ratio: _exponentiate(estimate)})
            continue
        row["std_err"] = error = float(np.sqrt(covariance[index, index]))
        low, high = estimate - critical * error, estimate + critical * error
        row["z" if freedom is None else "t"] = estimate / error
        row |= {"p": inference.two_sided_p(estimate / error, freedom)}
        row |= {"ci_low": low, "ci_high": high}
        if ratio is not None:
            ratios = map(_exponentiate, (estimate, low, high))
            row |= dict(zip((ratio, "ratio_low", "ratio_high"), ratios, strict=True))
        rows.append(row)
    return rows


def _exponentiate(value: float) -> float | None:
    return math.exp(value) if value < _MAX_EXPONENT else None


def joint_tests(
    group: GroupFit,
    terms: Sequence[Term],
    estimates: Array,
    covariance: Array,
    freedom: int | None = None,
) -> list[Row]:
    """Return a Wald test for each effect with several coefficients; an F test with `freedom`."""
    assert group.newton is not None
    if group.newton.penalty:
        return []
    rows = []
    for effect, indexes in effects(terms, group.newton.estimated).items():
        if (size := len(indexes)) > 1:
            value = inference.quadratic_form(
                estimates[indexes], covariance[np.ix_(indexes, indexes)]
            )
            test = (
                {"chi2": value, "df": size, "p": inference.chi2_p(value, size)}
                if freedom is None
                else {
                    "F": value / size,
                    "df": size,
                    "p": inference.f_p(value / size, size, freedom),
                }
            )
            rows.append({**group.block.labels, "term": effect, **test})
    return rows


def effects(terms: Sequence[Term], estimated: Sequence[int]) -> dict[str, list[int]]:
    """Return the indexes of the estimated coefficients of each term of the formula."""
    names = dict.fromkeys(terms[index].effect for index in estimated)
    return {name: [i for i in estimated if terms[i].effect == name] for name in names}


def references(terms: Sequence[Term]) -> dict[str, str]:
    """Return the reference category of each coefficient that has one."""
    return {term.name: term.reference for term in terms if term.reference}


def estimates_by_block(study: Study, fitted: Sequence[GroupFit]) -> list[list[float]]:
    """Return a query's `coefficients`: each fitted group's estimates, and zeros for the others."""
    estimates = {g.block.index: g.newton.coefficients.tolist() for g in fitted if g.newton}
    zeros = [0.0] * len(estimates[fitted[0].block.index])
    return [estimates.get(index, zeros) for index in range(study.block_count)]


def evaluate_at_estimates(
    study: Study, fitted: Sequence[GroupFit], query: Mapping[str, Any], sections: Sequence[Section]
) -> list[Evaluation]:
    """Return each group's vector and matrix from one more sum at its estimates.

    Raises:
        FitError: If the query is undefined for some rows.
        RoostError: If the sum overflows.
    """
    size = len(query["terms"])
    total = study.sum({**query, "coefficients": estimates_by_block(study, fitted)}, sections)
    if total.has_undefined:
        raise FitError("the model is undefined for some rows", reason="undefined", terms=[])
    if total.has_overflow:
        raise RoostError("the model's sums are too large; rescale the weights or the response")
    cells = {block.index: block.sections[-1][0].values or () for block in total.blocks}
    count = size + size * (size + 1) // 2
    reals = (decode_reals(cells[group.block.index][2:]) for group in fitted)
    return [Evaluation.unpack(0, values[-count:], size) for values in reals]


def note_repeated_rows(study: Study, people: int, rows: int) -> None:
    """Warn that tests and intervals assume independent rows, if some people have several."""
    if people < rows:
        study.note(
            "Some people have several rows. Intervals and tests treat rows as independent, so they "
            "may be too optimistic."
            + (" Use --standard-errors cluster." if study.analysis in ("glm", "cox") else "")
        )


def _require_one_usable(groups: Sequence[GroupFit]) -> None:
    errors = [(group.block.prefix, group.error) for group in groups if group.error is not None]
    if not groups:
        raise FitError(
            "cannot fit the model: no row is in a group", reason="too_few_rows", terms=[]
        )
    if len(errors) == len(groups):
        problems = ". ".join(f"{prefix}{error}" for prefix, error in errors)
        raise FitError(f"cannot fit the model: {problems}", **errors[0][1].details)
