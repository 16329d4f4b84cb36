"""The `glm` analysis: linear, logistic and Poisson regression."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

import numpy as np
from roost.client.errors import UsageError
from roost.client_wasm.stats_vectors import REAL_DIGITS
from roost.protocol.round.formats.model import Model
from roost.stats.errors import FitError
from roost.stats.inference import Array
from roost.stats.moments import Moments
from roost.stats.regressions import fitting, site_adjustment
from roost.stats.regressions.design import (
    INTERCEPT,
    Scaling,
    Term,
    binary_term,
    build_terms,
    numeric_term,
    open_factors,
)
from roost.stats.regressions.factors import Factor
from roost.stats.regressions.fitting import GroupFit
from roost.stats.regressions.formulas import Formula, parse_formula, uses_all_columns
from roost.stats.regressions.newton import Evaluation, NewtonFit
from roost.stats.regressions.regression_model import (
    TableModel,
    check_single_fit,
    expected_count,
    output_column,
    refuse_publishing,
)
from roost.stats.regressions.regularization import UNREGULARIZED, Regularization
from roost.stats.regressions.variance import MODEL, Variance
from roost.stats.results import Result, Row
from roost.stats.study import Study
from roost.stats.totals import Section, decode_reals, single_cell

GAUSSIAN, BINOMIAL, POISSON = FAMILIES = ("gaussian", "binomial", "poisson")
_TITLES: Final = {GAUSSIAN: "Linear", BINOMIAL: "Logistic", POISSON: "Poisson"}
_RATIOS: Final = {BINOMIAL: "odds_ratio", POISSON: "rate_ratio"}
_DOMAINS: Final = {BINOMIAL: "0 or 1", POISSON: "0 or more"}
_STATISTICS: Final = 3
"""The deviance, Pearson's chi-square and the log-likelihood precede the score."""
_EXACT_FIT: Final = 1e-18
_OVERDISPERSED: Final = 1.5


def open_formula(study: Study, text: str, *others: Factor | None) -> Formula:
    """Parse a formula, and open the study for its columns and for `others`, which `.` excludes."""
    formula = parse_formula(text)
    given, everything = [*filter(None, others)], uses_all_columns(text)
    names = open_factors(study, [*formula.factors, *given], everything=everything)
    if not everything:
        return formula
    used = (name for f in (*given, *formula.outcomes, *formula.strata) for name in f.columns)
    excluded = {*used, study.options.by}
    return parse_formula(text, [name for name in names if name not in excluded])


@dataclass(frozen=True)
class _Model:
    """A GLM on a standardized design. A Gaussian response is standardized too."""

    family: str
    scaling: Scaling
    response: Term
    offset: Term | None
    center: float
    scale: float
    failures: Term | None
    variance: Variance
    regularization: Regularization
    has_site_intercepts: bool = False

    @property
    def sections(self) -> list[Section]:
        """The layout of a group's block."""
        size = len(self.scaling.terms)
        reals = _STATISTICS + site_adjustment.COUNTS * self.has_site_intercepts
        return [single_cell(2 + REAL_DIGITS * (reals + size + size * (size + 1) // 2))]

    @property
    def has_intercept(self) -> bool:
        return not self.scaling.terms[0].factors

    @property
    def unit(self) -> float:
        """The size of one unit of the guest's response, in the formula's units."""
        return self.scale * self.response.multiplier

    def to_query(self) -> dict[str, Any]:
        scaling = {"center": self.center, "scale": self.scale} if self.family == GAUSSIAN else {}
        query: dict[str, Any] = {
            "op": "glm",
            "family": self.family,
            "terms": self.scaling.to_query(),
        }
        if self.has_site_intercepts:
            query["own_intercept"] = True
        if self.offset is not None:
            query["offset"] = self.offset.to_query(scale=self.unit / self.offset.multiplier)
        if self.failures is not None:
            query["failures"] = self.failures.to_query()
        query |= {key: term.to_query() for key, term in self.variance.terms.items()}
        return {**query, "response": self.response.to_query(**scaling)}


def _open_outcome(
    study: Study, text: str, family: str, variance: Variance
) -> tuple[Formula, Term, Term | None]:
    """Open the study, and return the formula, the response and the failures of `cbind`."""
    if family not in FAMILIES:
        raise UsageError(f"family must be one of {', '.join(FAMILIES)}, got {family!r}")
    if "~" not in text or text.lstrip().startswith("~"):
        raise UsageError(f"the formula needs a response, as in 'died ~ age + sex', got {text!r}")
    formula = parse_formula(text)
    if formula.response is None or formula.strata:
        raise UsageError(
            "Surv() and strata() need `roost stats cox`; in glm, adjust with factor(x), or for the "
            "devices with --adjust-for-site"
        )
    if formula.failures is not None:
        if family != BINOMIAL:
            raise UsageError("cbind(successes, failures) needs --family binomial")
        successes, failures = (factor.as_column() for factor in formula.outcomes)
        formula = open_formula(study, text, successes, failures, variance.weights)
        return formula, numeric_term(study, successes), numeric_term(study, failures)
    formula = open_formula(study, text, variance.weights)
    assert formula.response is not None
    response = (binary_term if family == BINOMIAL else numeric_term)(study, formula.response)
    if family == POISSON and response.multiplier != 1:
        raise UsageError(f"{response.name} must be a count, so it cannot be scaled")
    return formula, response, None


def glm(
    study: Study,
    text: str,
    family: str,
    confidence: float,
    *,
    weights: str | None = None,
    standard_errors: str = MODEL,
    adjust_for_site: bool = False,
    regularization: Regularization = UNREGULARIZED,
    on_model: Callable[[Model], None] | None = None,
) -> Result:
    """Fit a generalized linear model with the canonical link.

    `on_model`, unless it is None, receives the fit as a table model.
    """
    variance = Variance.parse(study, weights, standard_errors, regularization)
    if on_model:
        _check_publishable(study, text, adjust_for_site=adjust_for_site)
    if adjust_for_site:
        site_adjustment.check(study, parse_formula(text), text)
    formula, response, failures = _open_outcome(study, text, family, variance)
    offset = None if formula.offset is None else numeric_term(study, formula.offset)
    terms = [Term(INTERCEPT)] if formula.has_intercept else []
    terms += build_terms(
        study,
        formula,
        has_intercept=formula.has_intercept,
        may_drop_terms=regularization.may_drop_terms,
    )
    if not terms:
        raise UsageError(f"the formula {text!r} has no terms")
    plan = _plan_model(study, family, terms, response, offset) if on_model else None

    size = len(terms)
    others = [response, *filter(None, [failures, offset]), *variance.terms.values()]
    groups = fitting.start_groups(study, [*terms, *others], size, regularization)
    moments = fitting.pooled(groups)
    scaling = Scaling.of(terms, moments[:size], centred=formula.has_intercept)
    model = _Model(family, scaling, response, offset, 0.0, 1.0, failures, variance, regularization)
    if family == GAUSSIAN:
        own = Scaling.of([response], moments[size : size + 1], centred=formula.has_intercept)
        model = replace(model, center=float(own.centers[0]), scale=float(own.scales[0]))
    undefined = _explain_undefined(model)
    for group in groups:
        if group.error is None:
            _start(model, group, undefined, study.options.min_count)
    fit = _fit_by_site if adjust_for_site else _fit_pooled
    model, fitted, nulls = fit(model, groups, variance.explain_undefined(undefined))
    tables = _tabulate(model, fitted, nulls, confidence)
    used = (group.rows for group in groups)
    details: dict[str, Any] = {"formula": text, "family": family, "confidence": confidence}
    details |= {**variance.details, "references": fitting.references(terms)}
    details |= {"adjust_for_site": adjust_for_site, **regularization.details}
    title = f"{_TITLES[family]} regression{', adjusted for site' * adjust_for_site}: {text}"
    result = study.result(title, tables, used, **details)
    if plan and on_model:
        count, offsets = len(plan.terms), moments[size + 1 :][: offset is not None]
        estimates = [*_estimates(model, fitted[0]).tolist(), 1.0][:count]
        description = {"formula": text, "family": family, "where": study.options.filters}
        on_model(
            plan.build(
                estimates,
                [*moments[:size], *offsets][:count],
                description | regularization.details,
                response=moments[size],
                offset=next(iter(offsets), None),
            )
        )
    return result


def _plan_model(
    study: Study, family: str, terms: Sequence[Term], response: Term, offset: Term | None
) -> TableModel:
    if family == POISSON:
        output = expected_count(study, response, offset)
    else:
        output = output_column(study, response, is_binary=family == BINOMIAL)
    is_exposure = output.link is not None and output.link.exposure is not None
    return TableModel.plan(study, terms if is_exposure or not offset else [*terms, offset], output)


def _check_publishable(study: Study, text: str, *, adjust_for_site: bool) -> None:
    """Reject the options that a table model cannot represent, before any sum."""
    if adjust_for_site:
        refuse_publishing(
            "a prediction needs the site's intercept, which never leaves its device",
            "publish a fit without --adjust-for-site",
        )
    check_single_fit(study)
    if parse_formula(text).failures is not None:
        refuse_publishing(
            "a table model predicts one column, not cbind()", "import one row per trial"
        )


def _explain_undefined(model: _Model) -> str:
    name, family = model.response.name, model.family
    if model.failures is not None:
        return (
            f"{name} and {model.failures.name} must be counts that are not both 0; exclude "
            "other rows with --where"
        )
    return (
        f"the {family} family needs a response that is {_DOMAINS.get(family, 'finite')}, but "
        f"{name} has other values; use a condition such as I({name} > 0)"
        + (", or cbind(successes, failures) for counts" if family == BINOMIAL else "")
    )


_Fits = tuple[_Model, list[GroupFit], list[float | None]]
"""The model that was fitted, the groups that converged, and their null deviances."""


def _iterate(model: _Model, groups: Sequence[GroupFit], undefined: str) -> list[GroupFit]:
    query, evaluate = model.to_query(), partial(_evaluate, model)
    return fitting.iterate(model.variance.study, groups, query, model.sections, evaluate, undefined)


def _fit_pooled(model: _Model, groups: Sequence[GroupFit], undefined: str) -> _Fits:
    fitted = _iterate(model, groups, undefined)
    site_adjustment.note_unadjusted(model.variance.study)
    fits = (group.newton for group in fitted if group.newton)
    return model, fitted, [_null_deviance(model, fit.start, fit.first) for fit in fits]


def _fit_by_site(pooled: _Model, groups: Sequence[GroupFit], undefined: str) -> _Fits:
    """Fit the slopes alone. As with a site factor, the null model has one common intercept."""
    study, scaling = pooled.variance.study, pooled.scaling
    slopes = Scaling(scaling.terms[1:], scaling.centers[1:], scaling.scales[1:])
    model = replace(pooled, scaling=slopes, has_site_intercepts=True)
    starts = {group.block.index: group.newton.start for group in groups if group.newton}
    for group in groups:
        site_adjustment.restart(group, slopes.terms, is_linear=model.family == GAUSSIAN)
    fitted = _iterate(model, groups, undefined)
    site_adjustment.note_adjusted(
        study,
        [(group, _count_sites(group)) for group in fitted],
        is_penalized=model.regularization.is_penalized,
    )
    zeros = np.zeros(len(scaling.terms))
    coefficients = [starts.get(index, zeros).tolist() for index in range(study.block_count)]
    total = study.sum({**pooled.to_query(), "coefficients": coefficients}, pooled.sections)
    blocks = {block.index: block for block in total.blocks}
    nulls = [
        None
        if total.has_overflow
        else _null_deviance(pooled, starts[i], _evaluate(pooled, replace(group, block=blocks[i])))
        for group, i in ((group, group.block.index) for group in fitted)
    ]
    return model, fitted, nulls


def _count_sites(group: GroupFit) -> site_adjustment.SiteCounts:
    reals = decode_reals((group.block.sections[0][0].values or ())[2:])
    return site_adjustment.SiteCounts(*map(round, reals[_STATISTICS:][: site_adjustment.COUNTS]))


def _tabulate(
    model: _Model, fitted: Sequence[GroupFit], nulls: Sequence[float | None], confidence: float
) -> dict[str, list[Row]]:
    tables: dict[str, list[Row]] = {"coefficients": [], "fit": [], "tests": []}
    covariances = model.variance.covariances(fitted, model.to_query(), model.sections)
    for group, covariance, null in zip(fitted, covariances, nulls, strict=True):
        for name, rows in _summarize(model, group, covariance, null, confidence).items():
            tables[name] += rows
    fitting.note_regularization(model.variance.study, fitted, model.scaling.terms)
    if model.regularization.may_drop_terms:
        tables["aliased"] = fitting.aliased_rows(fitted, model.scaling.terms)
    return tables


def _start(model: _Model, group: GroupFit, undefined: str, min_count: int) -> None:
    """Start a group's fit at the model with only an intercept, or record why it has none."""
    terms = model.scaling.terms
    response: Moments = group.moments[len(terms)]
    mean, name = response.mean, model.response.name
    trials, minority, is_constant = 1.0, response.minority, not response.spread
    if model.failures is not None:
        failures = group.moments[len(terms) + 1]
        trials, minority = mean + failures.mean, round(min(response.total, failures.total))
        mean, is_constant = mean / trials if trials > 0 else -1, not minority
    if (model.family != GAUSSIAN and mean < 0) or (model.family == BINOMIAL and mean > 1):
        raise UsageError(f"cannot fit the model: {undefined}")
    if is_constant and (model.family != POISSON or not mean):
        problem = f"the response {name} is constant in the rows used"
        group.error = FitError(problem, reason="separation", terms=[name])
        return
    if model.family == BINOMIAL and minority < min_count:
        problem = f"an outcome of {name} has fewer than {min_count} rows; lower --min-count"
        group.error = FitError(problem, reason="too_few_rows", terms=[name])
        return
    if model.family == BINOMIAL:
        intercept, variance = math.log(mean / (1 - mean)), mean * (1 - mean)
    elif model.family == POISSON:
        intercept, variance = math.log(mean), mean
    else:
        intercept, variance = (mean - model.center) / model.scale, 1.0
    if model.offset is not None:
        offset = group.moments[len(terms) + 1 + (model.failures is not None)]
        intercept -= offset.mean * model.offset.multiplier / model.unit
    start = np.zeros(len(terms))
    start[0] = intercept if model.has_intercept else 0.0
    names = [term.name if term.factors else "" for term in terms]
    weight = response.rows * (variance if model.has_intercept else min(variance, 1.0))
    weight *= trials * model.variance.mean_weight(group)
    group.newton = NewtonFit(
        names,
        start,
        weight,
        is_linear=model.family == GAUSSIAN,
        regularization=model.regularization,
        penalty_factors=fitting.penalty_factors(group, model.scaling, centred=model.has_intercept),
    )


def _evaluate(model: _Model, group: GroupFit) -> Evaluation:
    values = group.block.sections[0][0].values or ()
    deviance, _, _, *derivatives = decode_reals(values[2:])
    is_penalized, intercepts = model.regularization.is_penalized, int(model.has_intercept)
    if model.has_site_intercepts:
        sites = _count_sites(group)
        sites.check(values[1], 0 if is_penalized else len(model.scaling.terms))
        intercepts = sites.with_rows
        derivatives = derivatives[site_adjustment.COUNTS :]
    is_exact = deviance < _EXACT_FIT * values[1] * model.variance.mean_weight(group)
    if model.family == GAUSSIAN and is_exact and not is_penalized:
        names = [term.name for term in model.scaling.terms if term.factors]
        raise FitError(
            f"the response {model.response.name} is an exact linear function of "
            f"{', '.join(names)}{' and the site' * model.has_site_intercepts}, so there are no "
            "standard errors",
            reason="collinearity",
            terms=names,
        )
    evaluation = Evaluation.unpack(-deviance / 2, derivatives, len(model.scaling.terms))
    residual_rows = values[1] - intercepts if model.family == GAUSSIAN else None
    return replace(evaluation, residual_rows=residual_rows)


def _null_deviance(model: _Model, coefficients: Array, start: Evaluation) -> float | None:
    """Return the deviance with only the intercept and the offset; None if it needs another fit."""
    if not model.has_intercept or (model.offset is not None and model.family == BINOMIAL):
        return None
    residual, information = float(start.score[0]), float(start.information[0, 0])
    if model.family == POISSON:  # The best intercept scales the fitted total to the observed one.
        gain = (information + residual) * math.log1p(residual / information) - residual
    elif model.variance.weights is None:  # The fit started at the null model.
        gain = 0.0
    elif model.family == GAUSSIAN:
        gain = residual**2 / (2 * information)
    else:
        successes, failures = (information * (1 + math.exp(s * coefficients[0])) for s in (1, -1))
        gain = (successes + residual) * math.log1p(residual / successes)
        gain += (failures - residual) * math.log1p(-residual / failures)
    return -2 * (start.objective + gain) * model.unit**2


def _estimates(model: _Model, group: GroupFit) -> Array:
    """Return a converged group's coefficients in the formula's units; 0 for dropped terms."""
    assert group.newton is not None
    estimates: Array = model.scaling.to_original_units() * model.unit @ group.newton.coefficients
    if model.has_intercept:
        estimates[0] += model.center * model.response.multiplier
    return estimates


def _summarize(
    model: _Model, group: GroupFit, covariance: Array, null: float | None, confidence: float
) -> dict[str, list[Row]]:
    """Return a converged group's rows of each table, in the formula's units."""
    study, fit, terms = model.variance.study, group.newton, model.scaling.terms
    assert fit is not None
    _, rows, *digits = group.block.sections[0][0].values or ()
    deviance, pearson, likelihood = decode_reals(digits)[:_STATISTICS]
    intercepts = _count_sites(group).with_rows if model.has_site_intercepts else 0
    parameters = len(fit.estimated) + intercepts
    freedom, is_gaussian = rows - parameters, model.family == GAUSSIAN
    mapping = model.scaling.to_original_units() * model.unit
    estimates = _estimates(model, group)
    is_model_based = model.variance.kind == MODEL and not fit.penalty
    t_freedom = freedom if is_gaussian and is_model_based else None
    covariance = mapping @ covariance @ mapping.T * (deviance / freedom if t_freedom else 1)
    coefficients = fitting.coefficient_rows(
        group,
        terms,
        estimates,
        covariance,
        confidence,
        ratio=_RATIOS.get(model.family),
        freedom=t_freedom,
    )
    if null is None:
        study.note(
            "There is no null deviance for a model without an intercept, or a logistic model with "
            "an offset. Fit the null model separately to compare deviances."
        )
    deviance *= model.unit**2
    if fit.penalty:
        summary = {**group.block.labels, "n": rows, "deviance": deviance, "null_deviance": null}
        summary |= {**fitting.penalty_fields(fit, intercepts), "iterations": fit.steps}
        return {"coefficients": coefficients, "fit": [summary]}
    row: Row = {**group.block.labels, "n": rows, "df_resid": freedom}
    row |= {"deviance": deviance, "null_deviance": null}
    if is_gaussian:
        likelihood -= rows / 2 * (math.log(2 * math.pi * deviance / rows) + 1)
        row |= {"sigma": math.sqrt(deviance / freedom)}
        row |= {"r_squared": 1 - deviance / null if null else None}
    else:
        row["pearson_chi2"] = pearson
    has_counts = model.family == POISSON or model.failures is not None
    if has_counts and is_model_based and pearson > _OVERDISPERSED * freedom:
        study.note(
            f"{group.block.prefix}The counts are overdispersed (Pearson's chi-square is "
            f"{pearson / freedom:.2g} times its degrees of freedom), so intervals are too narrow. "
            "Use --standard-errors robust."
        )
    row |= {"log_likelihood": likelihood, "aic": 2 * parameters - 2 * likelihood}
    tests = fitting.joint_tests(group, terms, estimates, covariance, t_freedom)
    return {"coefficients": coefficients, "fit": [{**row, "iterations": fit.steps}], "tests": tests}
