"""The `km` analysis: Kaplan-Meier curves, numbers at risk and the log-rank test."""

import math
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from roost.client.errors import RoostError, UsageError
from roost.stats.bins import Bins, round_step
from roost.stats.errors import AnalysisRefusedError
from roost.stats.moments import Moments, block_moments, pooled_moments, sum_moments
from roost.stats.regressions.design import Term, binary_term, open_factors, parse_column
from roost.stats.regressions.formulas import parse_event
from roost.stats.results import Result, Row
from roost.stats.study import Study
from roost.stats.time_to_event.log_rank import LogRankTest, stratified_tests
from roost.stats.time_to_event.survival_curves import estimate_curves, find_small_outcomes
from roost.stats.time_to_event.survival_intervals import (
    estimate_intervals,
    kaplan_meier,
    undefined_event_message,
)
from roost.wire.notes import Note

__all__ = ["check_duration", "check_time_column", "kaplan_meier", "km", "undefined_event_message"]

_DEFAULT_BINS: Final = 100
_FINE_BINS: Final = 500
_AT_RISK_TIMES: Final = 8
_MAX_BINS: Final = 10_000
_SPREADS: Final = 4
"""By default, the even bins end this many standard deviations after the mean time."""


def check_duration(name: str, value: float | None) -> None:
    """Raise `UsageError` unless a duration is None or positive."""
    if value is not None and not 0 < value < math.inf:
        raise UsageError(f"{name} must be a positive number, got {value!r}")


def check_time_column(study: Study, time: str) -> None:
    """Require a numeric column, and warn if it holds dates instead of durations."""
    column = study.column(time)
    column.require_numeric()
    if column.kind == "date":
        study.note(
            Note.warning(
                f"{time!r} holds calendar dates, not durations, so everyone counts as at risk "
                "since 1970-01-01. Subtract the start of follow-up, as in --time-column 'end - "
                "start'."
            )
        )


def km(
    study: Study,
    time: str,
    event_text: str,
    step: float | None,
    until: float | None,
    confidence: float,
) -> Result:
    """Estimate survival for each group, and compare the groups with a log-rank test."""
    check_duration("step", step)
    check_duration("until", until)
    factor = parse_event(event_text)
    duration = parse_column(study, time)
    if duration.derived is not None and not duration.derived.is_linear:
        raise UsageError(
            "a duration can only add and subtract columns, and multiply or divide by nonzero "
            f"constants, as in '(end - start) / 365.25'; got {time!r}"
        )
    open_factors(study, [duration, factor])
    time = duration.column
    check_time_column(study, time)
    event = binary_term(study, factor)
    needs_event = event.factors[0].get("op") not in ("missing", "present")
    study.required = [*duration.columns, *[factor.column] * needs_event]
    study.required += filter(None, [study.options.by])
    end, longest = (until, until) if until else _time_range(study, time)
    tables, combined = None, None
    if study.options.min_count > 1:
        count = max(_DEFAULT_BINS, min(_FINE_BINS, _MAX_BINS // study.block_count))
        bins = _choose_bins(end, step or round_step(end / count), until, longest)
        with suppress(AnalysisRefusedError):  # An owner's min_cell may still allow coarser cells.
            combined = find_small_outcomes(study, time, event, bins)
    hides_events = any(outcome.peak != 0 for outcome in (combined or {}).values())
    tests = _test_groups(study, time, event, until, hides_events=hides_events)
    if combined is not None and tests is not None:
        with suppress(AnalysisRefusedError):
            tables = estimate_curves(study, time, event, bins, combined, confidence)
    if tables is None:
        step = step or round_step(end / _DEFAULT_BINS)
        bins = _choose_bins(end, step, until, end if combined is None else longest)
        tables = estimate_intervals(study, time, event, bins, confidence, until)
    if not tables["curve"]:
        raise RoostError(f"no selected row has both {time!r} and {factor.column!r}")
    covers_all = until is None and bins.edges[-1] >= longest
    if tests is not None:
        _add_tests(tables, tests, has_same_events=covers_all or until is not None)
    tables["at_risk"] = _at_round_times(tables["at_risk"], bins)
    step, until = bins.edges[1], bins.edges[-1]
    censoring = "" if covers_all else f", and censored at {until:g} (--until)"
    study.note(
        f"Times are rounded up to the end of their interval (--step {step:g}){censoring}. At each "
        "listed time, the curve on exact times is at most `error` lower."
    )
    details: dict[str, Any] = {
        "time": duration.label,
        "event": event_text,
        "step": step,
        "until": until,
    }
    if (time_title := study.labels.describe_duration(duration.label)) != duration.label:
        details["time_title"] = time_title
    used = [row["n"] for row in tables["summary"]]
    used += [None] * (len(used) < study.populated_groups)  # A curve may be withheld.
    title = f"Kaplan-Meier estimate of {event_text} over {duration.label}"
    return study.result(title, tables, used, **details, confidence=confidence)


def _test_groups(
    study: Study, time: str, event: Term, until: float | None, *, hides_events: bool
) -> list[LogRankTest] | None:
    """Run the stratified test. None means that the groups need shared intervals for a test."""
    if hides_events and study.populated_groups > 1:
        study.note(
            "There is no log-rank test, because it would reveal the number of events of a withheld "
            "curve. Leave out that group with --where, or lower --min-count."
        )
        return []
    return stratified_tests(study, time, event.to_query(), until)


def _add_tests(
    tables: dict[str, list[Row]], tests: Sequence[LogRankTest], *, has_same_events: bool
) -> None:
    """Make the stratified tests the main ones, and derive the expected events from them."""
    if tables.get("tests"):
        tables["pooled_tests"] = tables["tests"]
    tables["tests"] = [test.row for test in tests]
    excess = {test.row.get("device"): test.excess for test in tests if has_same_events}
    for row in tables["summary"]:
        if row["events"] is not None and row.get("device") in excess:
            row["expected"] = row["events"] - excess[row.get("device")][row["group"]]


def _at_round_times(at_risk: Sequence[Row], bins: Bins) -> list[Row]:
    """Select the numbers at risk at a few evenly spaced times of the known follow-up."""
    step, end = bins.edges[1], max(row["time"] for row in at_risk if row["low"])
    spacing = round_step(max(end / _AT_RISK_TIMES, step)) / step
    every = (
        round(spacing)
        if math.isclose(spacing, round(spacing))
        else math.ceil(end / step / _AT_RISK_TIMES)
    )
    times = {time for time in bins.edges[:: max(1, every)] if time <= end}
    return [row for row in at_risk if row["time"] in times]


def _time_moments(study: Study, time: str) -> Moments:
    """Return the moments of the curves' times, or of all selected ones if that filter fails."""
    # An owner's `min_subset` refuses a filter that excludes only a few people.
    with suppress(AnalysisRefusedError, UsageError):
        own = study.derived[time].columns if time in study.derived else [time]
        where = study.filter_requiring([name for name in study.required if name not in own])
        total = sum_moments(study, [{"column": time}], grouped=False, where=where)
        moments = Moments.combine([m for block in total.blocks for m in block_moments(block) if m])
        if moments.rows:
            return moments
    return pooled_moments(study, [time])[0]


def _time_range(study: Study, time: str) -> tuple[float, float]:
    """Return the end of the even bins, and a time that no row exceeds (Samuelson's inequality)."""
    moments = _time_moments(study, time)
    study.known_moments[time] = (moments.rows, moments.mean, moments.spread)
    end = max(moments.mean + _SPREADS * moments.spread, 0.0) or 1.0
    return end, moments.mean + math.sqrt(moments.rows) * moments.spread


def _choose_bins(end: float, step: float, until: float | None, longest: float) -> Bins:
    if end / step > _MAX_BINS:
        raise UsageError(
            f"a step of {step:g} until {end:g} makes more than {_MAX_BINS:,} intervals; raise "
            "--step, or lower --until"
        )
    edges = Bins.of_width(0.0, float(end), float(step)).edges
    if until is not None:
        return Bins((*edges[:-1], float(until)))
    return Bins(edges if longest <= edges[-1] else (*edges, round_step(longest)))
