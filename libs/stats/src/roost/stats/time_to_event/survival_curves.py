"""Survival curves from events and censored rows that are merged separately (STAT-072)."""

from collections.abc import Iterator, Mapping
from itertools import pairwise
from typing import Any, Final

import numpy as np
from roost.client.errors import RoostError
from roost.protocol.task.secure_sum.sum_thresholds import CellRule
from roost.stats.bins import Bins
from roost.stats.inference import Array
from roost.stats.regressions.design import Term
from roost.stats.regressions.fitting import note_repeated_rows
from roost.stats.results import Row
from roost.stats.study import Block, Study
from roost.stats.time_to_event.survival_bounds import (
    Cumulative,
    bound_curve,
    bound_curve_by_exits,
    hidden_rows,
)
from roost.stats.time_to_event.survival_intervals import MEDIAN, check_follow_up, withheld_message
from roost.stats.totals import Cell, Section, single_cell
from roost.wire.notes import Note

_TALLY: Final = 2
"""The people and the rows."""


def _series(cells: int) -> Section:
    return Section(cells + 1, _TALLY, CellRule.MERGE, marks_peak=True)


def _query(time: str, event: Term, bins: Bins) -> dict[str, Any]:
    axis = {**bins.axis(time), "closed": "right"}
    return {"op": "follow_up", "event": event.to_query(), "time": axis}


def find_small_outcomes(study: Study, time: str, event: Term, bins: Bins) -> dict[int, Cell]:
    """Return the merged totals of the groups with few events or few censored rows, by block."""
    totals = study.sum(_query(time, event, bins), [single_cell(_TALLY), _series(2)])
    check_follow_up(study, totals, time, event)
    # A group's size minus its events would reveal a few censored rows, and the reverse.
    outcomes = {block.index: block.sections[1][0] for block in totals.blocks}
    return {index: c for index, c in outcomes.items() if c.is_merged or c.values is None}


def estimate_curves(
    study: Study,
    time: str,
    event: Term,
    bins: Bins,
    combined: Mapping[int, Cell],
    confidence: float,
) -> dict[str, list[Row]]:
    """Return the tables `curve`, `summary`, `bounds` and, for every bin, `at_risk`.

    `combined` is the result of `find_small_outcomes`.
    """
    query = _query(time, event, bins)
    total = study.sum({**query, "combine": [*combined]}, [_series(len(bins.edges))] * 2)

    tables: dict[str, list[Row]] = {"curve": [], "summary": [], "bounds": [], "at_risk": []}
    withheld, minimum = [], study.options.min_count
    for block in total.blocks:
        cells = [cell for section in block.sections for cell in section]
        outcome = combined.get(block.index)
        if outcome is not None and outcome.peak != 0:
            withheld.append(withheld_message(study, block))
        elif size := sum(cell.rows or 0 for cell in cells):
            note_repeated_rows(study, sum(cell.values[0] for cell in cells if cell.values), size)
            few = None if outcome is None else hidden_rows(outcome, minimum)
            _GroupCurve(block, size, bins, minimum, few, confidence).add_rows(tables)
            _note_merging(
                study, is_combined=few is not None, is_merged=any(c.is_merged for c in cells)
            )
    if withheld and not tables["curve"]:
        raise RoostError(withheld[0])
    for message in withheld:
        study.note(Note.warning(f"{message}."))
    return tables


def _note_merging(study: Study, *, is_combined: bool, is_merged: bool) -> None:
    minimum = study.options.min_count
    if is_merged:
        study.note(
            "Events, and separately censored times, were merged into intervals of at least "
            f"{minimum} people, so medians and numbers at risk are ranges. `width` is the mean "
            "distance between a curve's bounds. The longest follow-up is not released."
        )
    if is_combined:
        study.note(
            f"Where fewer than {minimum} people of a group were censored, its number of events is "
            "withheld, and its bounds allow for them."
        )


class _GroupCurve:
    """The bounds of one group's curve, as table rows.

    Args:
        block: The group's events and censored rows.
        size: Its number of rows.
        bins: The time bins.
        min_count: The threshold with which they were merged.
        few_censored: If the events include the censored rows, the most that there can be of those.
        confidence: The level of the confidence band.
    """

    def __init__(
        self,
        block: Block,
        size: int,
        bins: Bins,
        min_count: int,
        few_censored: int | None,
        confidence: float,
    ) -> None:
        self._block, self._size, self._times = block, size, bins.edges
        self._is_combined = few_censored is not None
        self._events, self._censored = events, censored = [
            Cumulative.of(cells, len(bins.edges) - 1, min_count) for cells in block.sections
        ]
        low, high = (
            bound_curve(size, events, censored)
            if few_censored is None
            else bound_curve_by_exits(size, events, few_censored)
        )
        self._low, self._high = np.minimum(low.survival, high.survival), high.survival
        self._low_band, self._high_band = low.band(confidence), high.band(confidence)
        self._fewest = size - events.most - censored.most
        self._most = size - events.least - censored.least
        self._is_open = (
            any(cells[-1].is_merged for cells in block.sections) and not self._fewest[-1]
        )

    def add_rows(self, tables: Mapping[str, list[Row]]) -> None:
        """Append the group's rows to the tables."""
        at_risk = zip(self._times, self._fewest.tolist(), self._most.tolist(), strict=True)
        rows = {
            "curve": self._curve(),
            "summary": iter([self._summary()]),
            "bounds": self._bounds(),
            "at_risk": ({"time": time, "low": low, "high": high} for time, low, high in at_risk),
        }
        for name, table in rows.items():
            tables[name].extend({**self._block.labels, **row} for row in table)

    def _curve(self) -> Iterator[Row]:
        """Yield a row for each time at which an interval ends and the events so far are known."""
        events, exits = self._events.rounded, self._events.rounded + self._censored.rounded
        is_known = events == self._events.most
        is_known[-1] = True
        ends = np.flatnonzero((np.diff(exits, prepend=0) > 0) & is_known).tolist()
        for before, end in pairwise([0, *ends]):
            could_leave = self._size - self._fewest[before + 1 : end] > exits[before]
            failed = int(events[end] - events[before])
            yield {
                "start": self._times[end - 1 - int(could_leave.sum())],
                "time": self._times[end],
                "at_risk": self._size - int(exits[before]),
                "events": None if self._is_combined else failed,
                "censored": None if self._is_combined else int(exits[end] - exits[before]) - failed,
                "survival": self._high[end],
                "ci_low": self._high_band[0][end],
                "ci_high": self._high_band[1][end],
                "error": self._high[end] - self._low[end],
                "open": self._is_open and end == len(self._times) - 1,
            }

    def _bounds(self) -> Iterator[Row]:
        """Yield the curve's range during each stretch of bins in which that does not change."""
        columns = {
            "low": self._low[1:],
            "high": self._high[:-1],
            "ci_low": np.minimum(self._low_band[0], self._high_band[0])[1:],
            "ci_high": np.maximum(self._low_band[1], self._high_band[1])[:-1],
            "open": self._fewest[1:] == 0,
        }
        followed = int((self._most[:-1] > 0).sum())
        changes = np.diff(np.array([*columns.values()])[:, :followed]).any(axis=0)
        for start, end in pairwise([0, *(np.flatnonzero(changes) + 1).tolist(), followed]):
            values = {name: column[start].item() for name, column in columns.items()}
            yield {"start": self._times[start], "time": self._times[end], **values}

    def _summary(self) -> Row:
        row: Row = {
            "n": self._size,
            "events": None if self._is_combined else int(self._events.rounded[-1]),
        }
        row |= {"expected": None} if "group" in self._block.labels else {}
        lows, highs = (self._low, *self._low_band), (self._high, *self._high_band)
        for name, low, high in zip(("median", "ci_low", "ci_high"), lows, highs, strict=True):
            row[name] = self._first_at_half(high[:-1] if self._is_open else high)
            row[f"{name}_after"] = self._first_at_half(np.minimum(low, high)[1:])
        widths = (self._high[:-1] - self._low[1:])[self._fewest[1:] > 0]
        return row | {"width": widths.mean() if widths.size else None}

    def _first_at_half(self, curve: Array) -> float | None:
        return next((self._times[index] for index in np.flatnonzero(curve <= MEDIAN)), None)
