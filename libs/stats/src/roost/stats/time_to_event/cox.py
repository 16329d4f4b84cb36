"""The `cox` analysis: proportional hazards regression, stratified by device."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

import numpy as np
from roost.client.errors import RoostError, UsageError
from roost.client_wasm.stats_vectors import REAL_DIGITS
from roost.protocol.round.formats.model import Model
from roost.stats import inference
from roost.stats.derived import Derived
from roost.stats.errors import AnalysisRefusedError, FitError
from roost.stats.inference import Array
from roost.stats.moments import block_moments, sum_moments
from roost.stats.regressions import fitting
from roost.stats.regressions.design import (
    Scaling,
    Term,
    binary_term,
    build_terms,
    level_value,
    levels_in_use,
    parse_column,
)
from roost.stats.regressions.factors import Factor
from roost.stats.regressions.fitting import GroupFit
from roost.stats.regressions.formulas import Formula, parse_event, parse_formula
from roost.stats.regressions.newton import Evaluation, NewtonFit
from roost.stats.regressions.regression import open_formula
from roost.stats.regressions.regression_model import TableModel, check_single_fit, relative_risk
from roost.stats.regressions.regularization import UNREGULARIZED, Regularization
from roost.stats.regressions.variance import MODEL, Variance
from roost.stats.results import Result, Row
from roost.stats.study import Study
from roost.stats.time_to_event.concordance import holdout_keys, measure_concordance
from roost.stats.time_to_event.survival import check_duration, check_time_column
from roost.stats.time_to_event.survival_intervals import (
    negative_time_error,
    undefined_event_message,
)
from roost.stats.totals import Section, decode_reals, single_cell
from roost.wire.notes import Note

_MAX_AXES: Final = 3
_MAX_STRATA: Final = 10_000
_ROUNDING: Final = 1e-10


def cox(  # noqa: PLR0913 - one argument per option of the command
    study: Study,
    text: str,
    time: str | None,
    event_text: str | None,
    step: float | None,
    confidence: float,
    *,
    weights: str | None = None,
    standard_errors: str = MODEL,
    test_hazards: bool = False,
    regularization: Regularization = UNREGULARIZED,
    holdout: float | None = None,
    on_model: Callable[[Model], None] | None = None,
) -> Result:
    """Fit a Cox model in which each device has its own baseline hazard.

    `on_model`, unless it is None, receives the fit as a table model of relative risks.
    """
    check_duration("step", step)
    split = holdout_keys(holdout)
    if on_model:
        check_single_fit(study)
    if test_hazards:
        regularization.reject_with_penalty("--test-hazards")
    variance = Variance.parse(study, weights, standard_errors, regularization)
    times, factor = _parse_outcome(study, text, time, event_text, step)
    formula = open_formula(study, text, *times.values(), factor, variance.weights)
    _check_times(study, times)
    event = binary_term(study, _recode_status(study, factor) if formula.survival else factor)
    terms = build_terms(
        study, formula, has_intercept=True, may_drop_terms=regularization.may_drop_terms
    )
    if not terms or formula.offset is not None:
        raise UsageError(f"a Cox formula needs at least one term and no offset, got {text!r}")
    strata = _strata_axes(study, formula.strata)
    plan = TableModel.plan(study, terms, relative_risk(factor.label)) if on_model else None

    size = len(terms)
    groups, scaling = _start_fits(formula, terms, times, event, variance, regularization, split)
    query: dict[str, Any] = {"op": "cox", **{key: f.column for key, f in times.items()}}
    query |= {key: term.to_query() for key, term in {"event": event, **variance.terms}.items()}
    query |= {"terms": scaling.to_query(), **({} if step is None else {"time_step": step})}
    query |= {**split, **({"strata": strata} if strata else {})}
    sections = [single_cell(2), single_cell(2 + REAL_DIGITS * (1 + size + size * (size + 1) // 2))]
    undefined = variance.explain_undefined(_explain_undefined(times, event))
    fitted = fitting.iterate(
        study, groups, query, sections, lambda group: _evaluate(study, group, size), undefined
    )

    divided = "".join(f", divided by {f.label}" for f in formula.strata)
    study.note(
        f"Each device is a stratum with its own baseline hazard{divided}. Ties use Efron's method."
    )
    covariances = variance.covariances(fitted, query, sections)
    tables = _tabulate(study, scaling, fitted, covariances, confidence)
    if regularization.may_drop_terms:
        tables["aliased"] = fitting.aliased_rows(fitted, terms)
    used = [group.rows for group in groups]
    if split:
        tables["validation"] = measure_concordance(study, fitted, query, undefined)
        used += [row["n"] for row in tables["validation"]] + [None] * (len(fitted) < len(groups))
    details: dict[str, Any] = {"formula": text, **{key: f.label for key, f in times.items()}}
    details |= {
        "event": factor.label,
        "step": step,
        **variance.details,
        **regularization.details,
        **split,
    }
    details |= {"confidence": confidence, "references": fitting.references(terms)}
    if test_hazards:
        tested = _test_hazards(study, fitted, terms, query, sections)
        details["hazards_trend"], tables["proportional_hazards"] = tested
    outcome = "" if formula.survival else f" of {event_text} over {time}"
    result = study.result(f"Cox regression{outcome}: {text}", tables, used, **details)
    if plan and on_model:
        source = {"formula": text, "family": "cox", "where": study.options.filters}
        on_model(_build_model(plan, scaling, fitted[0], source | regularization.details | split))
    return result


def _build_model(
    plan: TableModel, scaling: Scaling, group: GroupFit, description: Mapping[str, Any]
) -> Model:
    assert group.newton is not None
    estimates = scaling.to_original_units() @ group.newton.coefficients
    return plan.build(estimates.tolist(), group.moments[: len(estimates)], description)


def _start_fits(
    formula: Formula,
    terms: Sequence[Term],
    times: Mapping[str, Factor],
    event: Term,
    variance: Variance,
    regularization: Regularization,
    split: Mapping[str, float],
) -> tuple[list[GroupFit], Scaling]:
    """Check the rows, standardize the terms by the fitted ones, and start each group's fit."""
    study, size = variance.study, len(terms)
    others = [*(Term(f.label, ({"column": f.column},)) for f in times.values()), event]
    # These terms are always 1, but missing where a stratum is.
    others += [
        Term(f.label, ({"column": f.column, "op": "not in", "values": []},)) for f in formula.strata
    ]
    groups = fitting.start_groups(
        study, [*terms, *others, *variance.terms.values()], size, regularization, **split
    )
    if "entry" not in times:
        _reject_negative_times(
            study, times["time"].column, [*terms, *others[1:], *variance.terms.values()]
        )
    scaling = Scaling.of(terms, fitting.pooled(groups)[:size], centred=True)
    for group in groups:
        if group.error is None:
            events = max(1.0, float(group.moments[size + len(times)].total))
            _start(group, scaling, events * variance.mean_weight(group), regularization)
    return groups, scaling


def _tabulate(
    study: Study,
    scaling: Scaling,
    fitted: Sequence[GroupFit],
    covariances: Sequence[Array],
    confidence: float,
) -> dict[str, list[Row]]:
    mapping, terms = scaling.to_original_units(), scaling.terms
    fits = [_fit_row(study, group, len(terms)) for group in fitted]
    tables: dict[str, list[Row]] = {"coefficients": [], "fit": fits, "tests": []}
    for group, matrix in zip(fitted, covariances, strict=True):
        assert group.newton is not None
        estimates, covariance = mapping @ group.newton.coefficients, mapping @ matrix @ mapping.T
        tables["coefficients"] += fitting.coefficient_rows(
            group, terms, estimates, covariance, confidence, ratio="hazard_ratio"
        )
        tables["tests"] += fitting.joint_tests(group, terms, estimates, covariance)
    fitting.note_regularization(study, fitted, terms)
    return tables


def _start(
    group: GroupFit, scaling: Scaling, weight: float, regularization: Regularization
) -> None:
    names = [term.name for term in scaling.terms]
    group.newton = NewtonFit(
        names,
        np.zeros(len(names)),
        weight,
        stratified=[name for name, m in zip(names, group.moments, strict=False) if m.spread],
        regularization=regularization,
        penalty_factors=fitting.penalty_factors(group, scaling, centred=True),
    )


def _parse_outcome(
    study: Study, text: str, time: str | None, event: str | None, step: float | None
) -> tuple[dict[str, Factor], Factor]:
    """Return `time` and any `entry` by their keys in the query, and the event."""
    formula = parse_formula(text)
    if not formula.outcomes and time is not None and event is not None:
        return {"time": parse_column(study, time)}, parse_event(event)
    if not formula.survival or time is not None or event is not None:
        raise UsageError(
            "a Cox formula is either 'Surv(days, died) ~ age + sex', or has only a right side and "
            f"comes with --time-column and --event; got {text!r}"
        )
    *entry, end, status = formula.survival
    if not entry:
        return {"time": end.as_column()}, status
    if step is not None:
        raise UsageError("delayed entry needs exact times; leave out --step")
    return {"time": end.as_column(), "entry": entry[0].as_column()}, status


def _check_times(study: Study, times: Mapping[str, Factor]) -> None:
    if "entry" not in times:
        check_time_column(study, times["time"].column)
    columns = [study.column(factor.column) for factor in times.values()]
    for column in columns:
        column.require_numeric()
    if len({column.kind == "date" for column in columns}) > 1:
        names = " and ".join(factor.label for factor in times.values())
        raise UsageError(f"{names} must both be dates, or both be durations")


def _reject_negative_times(study: Study, time: str, others: Sequence[Term]) -> None:
    """Repeat the sum over the model's complete rows, with the time replaced by its sign."""
    if study.column(time).kind == "date":
        return
    negative = Term(time, ({"column": time, "op": "<", "value": 0},))
    try:
        total = sum_moments(study, [term.to_query() for term in (negative, *others)], complete=True)
    except AnalysisRefusedError as refusal:  # The new term singles out a few people.
        cause = negative_time_error(study, time)
        message = f"a device refused to count negative times, which suggests that {cause}"
        raise RoostError(message, **refusal.details) from refusal
    if any((moments := block_moments(block)[0]) and moments.total for block in total.blocks):
        raise negative_time_error(study, time)


def _recode_status(study: Study, status: Factor) -> Factor:
    """Read the codes 1 and 2 as R's `Surv` does. Any other value remains an error."""
    if not status.is_plain or set(study.column(status.column).levels or ()) != {"1", "2"}:
        return status
    study.note(
        f"As in R, {status.label} counts as censored if it is 1, and as an event if it is 2."
    )
    return replace(status, shift=1.0)


def _explain_undefined(times: Mapping[str, Factor], event: Term) -> str:
    message = undefined_event_message(event.name)
    if "entry" not in times:
        return message
    return (
        f"{times['entry'].label} must be less than {times['time'].label} in every row; exclude "
        f"other rows with --where. Otherwise, {message}"
    )


def _strata_axes(study: Study, strata: Sequence[Factor]) -> list[dict[str, Any]]:
    if len(strata) > _MAX_AXES or not all(f.is_plain or f.is_categorical for f in strata):
        raise UsageError(f"strata() takes at most {_MAX_AXES} columns or cut() terms")
    levels = levels_in_use(study, strata)
    count = math.prod(len(levels[f.column]) + 1 for f in strata) * max(1, len(study.group_names))
    if count > _MAX_STRATA:
        raise UsageError(f"the model has {count:,} strata; the limit is {_MAX_STRATA:,}")
    return [
        {"column": f.column, "levels": [level_value(f, level) for level in levels[f.column]]}
        for f in strata
    ]


def _test_hazards(
    study: Study,
    fitted: Sequence[GroupFit],
    terms: Sequence[Term],
    query: Mapping[str, Any],
    sections: Sequence[Section],
) -> tuple[str | None, list[Row]]:
    """Return the tested function of time, or None if the devices refused, and the tests."""
    times = fitting.pooled(fitted)[len(terms)]
    scale = math.hypot(times.mean, times.spread) or 1.0
    with suppress(AnalysisRefusedError):
        return "time", [
            *_score_tests(study, fitted, terms, {**query, "time_scale": scale}, sections)
        ]
    cause = "a device refused the test against time, which a few late events can dominate"
    if "time_step" not in query:
        # The fit depends only on the order of the times, which logarithms preserve.
        logs = {key: _derive_log(study, query[key]) for key in ("time", "entry") if key in query}
        query = {**query, **logs, "time_scale": math.log1p(scale)}
        with suppress(AnalysisRefusedError, FitError):
            tests = [*_score_tests(study, fitted, terms, query, sections)]
            study.note(f"Proportional hazards were tested against log(time + 1): {cause}.")
            return "log(time + 1)", tests
    study.note(Note.warning(f"proportional hazards were not tested: {cause}."))
    return None, []


def _derive_log(study: Study, name: str) -> str:
    column = Derived.of("log", Derived.of("+", study.derived.get(name, name), 1.0))
    study.derive(column)
    return column.name


def _score_tests(
    study: Study,
    fitted: Sequence[GroupFit],
    terms: Sequence[Term],
    query: Mapping[str, Any],
    sections: Sequence[Section],
) -> Iterator[Row]:
    """Yield score tests for adding the product of each effect and time, and then of all."""
    sums = [
        fitting.evaluate_at_estimates(study, fitted, {**query, "time_power": n}, sections)
        for n in (1, 2)
    ]
    for group, linear, squared in zip(fitted, *sums, strict=True):
        assert group.newton is not None
        estimated = group.newton.estimated
        tested = [*fitting.effects(terms, estimated).items(), ("GLOBAL", estimated)]
        explained = linear.information @ group.newton.covariance @ linear.information
        covariance = squared.information - explained
        # Nothing is left of a term whose events all share one time.
        covariance[np.diag(covariance) < _ROUNDING * np.diag(explained)] = 0
        for name, at in tested:
            value = inference.quadratic_form(linear.score[at], covariance[np.ix_(at, at)])
            test = {"chi2": value, "df": len(at), "p": inference.chi2_p(value, len(at))}
            yield {**group.block.labels, "term": name, **test}


def _evaluate(study: Study, group: GroupFit, size: int) -> Evaluation:
    values = group.block.sections[1][0].values
    if values is None or not values[1]:
        problem = f"fewer than {study.options.min_count} people had an event"
        raise FitError(problem, reason="too_few_rows", terms=[])
    likelihood, *derivatives = decode_reals(values[2:])
    return Evaluation.unpack(likelihood, derivatives, size)


def _fit_row(study: Study, group: GroupFit, size: int) -> Row:
    assert group.newton is not None
    (counts,), (events,) = group.block.sections
    likelihood = _evaluate(study, group, size).objective
    row: Row = {**group.block.labels, "n": counts.rows, "events": events.rows}
    row["log_likelihood"] = likelihood
    if group.newton.penalty:
        return {**row, **fitting.penalty_fields(group.newton), "iterations": group.newton.steps}
    statistic = 2 * (likelihood - group.newton.first.objective)
    freedom = len(group.newton.estimated)
    return {
        **row,
        "aic": 2 * freedom - 2 * likelihood,
        "likelihood_ratio": statistic,
        "df": freedom,
        "p": inference.chi2_p(statistic, freedom),
        "iterations": group.newton.steps,
    }
