"""Warnings about devices that disagree on a column's codes, unit or magnitude (STAT-069)."""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol, TypeAlias

from roost.client.errors import UsageError
from roost.client_wasm.stats_vectors import WIDE_DIGITS, decode_number
from roost.protocol.task.secure_sum.sum_thresholds import CellRule
from roost.stats.columns import NUMBER, Column, has_abbreviation
from roost.stats.errors import AnalysisRefusedError
from roost.stats.policies import Policies
from roost.stats.totals import Cell, Copy, Section, single_cell
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note, NoteLike

Pooled: TypeAlias = Mapping[str, Sequence[float]]
"""The values with which devices compare themselves, by column (STAT-039)."""

_BATCH: Final = 100
_NAMES_SHOWN: Final = 30
_MIN_NAMED: Final = 5
"""A device names a category only if this many of its people have it."""
_EVERYONE: Final = 1e9
"""A pooled count that exceeds the size of any table."""
_ALLOWING_MEANS: Final = ("describe", "quantiles", "corr", "glm", "cox")
_ALLOWING_ONE_MEAN: Final = (*_ALLOWING_MEANS, "histogram", "km")
_ALLOWING_COUNTS: Final = ("describe", "histogram", "crosstab", "glm", "cox")


class TableSummer(Protocol):
    """A function that runs a query and returns its total, which may have several groups."""

    def __call__(
        self, query: Mapping[str, Any], sections: Sequence[Section], *, zeros_only: bool
    ) -> Copy:
        """Return the total. With `zeros_only`, any count of fewer than all people is small."""


class _SkippedError(Exception):
    """A comparison cannot be made. The message is the reason."""


def schema_warnings(column: Column, devices: int) -> Iterator[Note]:
    """Yield the warnings that follow from the types, units and categories that devices named."""
    if column.read_as_boolean:
        yield Note.warning(
            f"the devices may code {column.name!r} differently, so one category may be "
            f"split in two: {_list_categories(column)}. {column.name!r} is yes/no on "
            f"{column.read_as_boolean} of {devices} devices, which is how a column of only y or n "
            f"is read. To keep the letters, the owners must import it with --words {column.name!r}."
        )
    elif column.mixed_codings:
        yield describe_codings(column)
    if column.unitless:
        yield Note.warning(
            f"{column.name!r} has no unit on {column.unitless} of {devices} devices, and "
            f"is in {column.stated_unit} on the others. The values were pooled without conversion; "
            "ask the owners whether they use the same unit."
        )
    if 0 < column.empty < devices - column.absent:
        yield Note.warning(
            f"{column.name!r} is empty on {column.empty} of {devices} devices, so results "
            f"that need its values cover only {devices - column.absent - column.empty} of them."
        )


class SiteComparison:
    """Secure sums that count the devices whose columns differ from the pooled ones."""

    def __init__(self, policies: Policies, add: TableSummer, people: int) -> None:
        """Prepare a comparison. `people` is the size of all tables."""
        self._policies, self._add, self._people = policies, add, people

    def check_magnitudes(
        self, columns: Sequence[Column], known: Pooled, obstacle: str = ""
    ) -> Iterator[NoteLike]:
        """Yield notes on numeric columns.

        Args:
            columns: The columns to check.
            known: The moments that need no further sum.
            obstacle: The reason to skip the check, if there is one.
        """
        numeric = [c for c in columns if c.kind == NUMBER and not c.levels and not c.conflict]
        if obstacle and numeric:
            yield _skipped_note("magnitudes", numeric, obstacle)
            return
        size = 1 if self._policies.refusing(_ALLOWING_MEANS) else _BATCH
        for start in range(0, len(numeric), size):
            batch = numeric[start : start + size]
            try:
                self._require_consent(_ALLOWING_ONE_MEAN, "means")
                yield from self._compare_magnitudes(batch, known)
            except _SkippedError as reason:
                yield _skipped_note("magnitudes", batch, reason)

    def check_codes(
        self, columns: Sequence[Column], counted: Collection[str] | None
    ) -> Iterator[NoteLike]:
        """Yield notes on columns with categories that may be synonyms.

        Args:
            columns: The columns to check.
            counted: The columns whose category counts the analysis has published. None selects a
                weaker check that publishes no counts.
        """
        suspects = [c for c in columns if c.possible_synonyms and not c.mixed_codings]
        for start in range(0, len(suspects), _BATCH):
            unsettled = batch = suspects[start : start + _BATCH]
            reason = "pooled category counts could be subtracted from this result's"
            try:
                self._require_consent(_ALLOWING_COUNTS, "category counts")
                counts = {} if counted is None else self._count_codes(batch, counted)
                pooled = [counts.get(c.name) or _least_people(c, self._people) for c in batch]
                differing = self._differing_codes(batch, pooled)
                yield from map(describe_codings, differing)
                unsettled = [c for c in batch if c.name not in counts and c not in differing]
            except _SkippedError as error:
                reason = str(error)
            if unsettled:
                names = "; ".join(f"{c.name}: {_list_categories(c)}" for c in unsettled)
                yield (
                    f"{_skipped_note('codes', unsettled, reason)} Look for synonyms among these "
                    f"categories, shown with the number of devices that named each: {names}."
                )

    def refuted_warnings(self, columns: Sequence[Column]) -> list[Note]:
        """Return the schema warnings about categories that were merely too rare to be named."""
        devices = len(self._policies.devices)
        suspects = [
            c
            for c in columns
            if c.mixed_codings and c.possible_synonyms
            if not has_abbreviation(dict(c.named), devices - c.absent - c.empty)
        ][:_BATCH]
        if suspects:
            with suppress(_SkippedError):
                self._require_consent(_ALLOWING_COUNTS, "category counts")
                # With these counts, a device reports any category that it lacks entirely.
                pooled = [[_EVERYONE] * (len(c.named) + 1) for c in suspects]
                differing = self._differing_codes(suspects, pooled)
                return [describe_codings(c) for c in suspects if c not in differing]
        return []

    def _require_consent(self, analyses: Sequence[str], what: str) -> None:
        if refusing := self._policies.refusing(analyses):
            raise _SkippedError(f"the policy of {refusing} does not allow {what}")

    def _sum(
        self,
        query: Mapping[str, Any],
        columns: Sequence[Column],
        sections: Sequence[Section],
        *,
        zeros_only: bool = False,
    ) -> list[list[Cell]]:
        """Return the cells of each section, those of all groups in one list."""
        if optional := [column.name for column in columns if column.absent]:
            query = {**query, "optional": optional}
        try:
            copy = self._add(query, sections, zeros_only=zeros_only)
        except AnalysisRefusedError as error:
            raise _SkippedError("an owner's policy refused it") from error
        except UsageError as error:
            raise _SkippedError("it does not fit into one sum") from error
        if copy.header["overflow"]:
            raise _SkippedError("some values are too large to add up")
        return [[c for group in copy.groups for c in group[at]] for at in range(len(sections))]

    def _compare_magnitudes(self, columns: Sequence[Column], known: Pooled) -> Iterator[NoteLike]:
        pooled = dict(known)
        if unknown := [column for column in columns if column.name not in known]:
            sections = [single_cell(2 + 2 * WIDE_DIGITS)] * len(unknown)
            totals = zip(
                unknown, self._sum(_moments_query(unknown), unknown, sections), strict=True
            )
            pooled |= {column.name: _decode_moments(cells) for column, cells in totals}
        rounded = _round([pooled[column.name] for column in columns])
        comparison = {**_moments_query(columns), "compare": rounded}
        (cells,) = self._sum(comparison, columns, [Section(len(columns), 2)])
        for column, cell in zip(columns, cells, strict=True):
            counts = zip(("smaller", "larger"), cell.values or (), strict=True)
            if sides := [f"much {side} on {count}" for side, count in counts if count]:
                yield Note.warning(
                    f"the magnitude of {column.name!r} differs between devices: compared "
                    f"with the rest, its values are {' and '.join(sides)} of "
                    f"{len(self._policies.devices)} devices. Unless their populations differ that "
                    "much, the owners must import it with the same unit and missing-value codes."
                )

    def _count_codes(self, columns: Sequence[Column], counted: Collection[str]) -> Pooled:
        """Return the category counts that cannot imply a small count, by column.

        A sum of a column's values would reveal its withheld and unnamed categories. Unless the
        analysis has published the counts, they are therefore summed only if there are none.
        """
        unnamed = self._with_unnamed_values([c for c in columns if c.name not in counted])
        columns = [column for column in columns if column not in unnamed]
        sections = []
        for column in columns:
            cells = len(column.named) + 1
            repeated = Section(cells, 2, CellRule.WITHHOLD)
            sections += [
                repeated if column.name in counted else _all_or_none(cells),
                single_cell(2),
            ]
        grids = self._sum(_counts_query(columns), columns, sections)[::2] if columns else []
        return {
            column.name: _decode_people(column, grid)
            for column, grid in zip(columns, grids, strict=True)
            if column.name in counted or grid[0].values is not None
        }

    def _with_unnamed_values(self, columns: Sequence[Column]) -> list[Column]:
        """Return the columns that have a value that no device named, without publishing counts."""
        if not columns:
            return []
        sections = [_all_or_none(cells) for c in columns for cells in (len(c.named), 1, 1)]
        others = self._sum(_counts_query(columns), columns, sections, zeros_only=True)[1::3]
        return [column for column, (cell,) in zip(columns, others, strict=True) if cell.rows != 0]

    def _differing_codes(
        self, columns: Sequence[Column], pooled: Sequence[Sequence[float]]
    ) -> list[Column]:
        comparison = {**_counts_query(columns), "compare": _round(pooled)}
        (cells,) = self._sum(comparison, columns, [Section(len(columns), 1)])
        return [c for c, cell in zip(columns, cells, strict=True) if any(cell.values or ())]


def _all_or_none(cells: int) -> Section:
    """Return a section of counts that are all withheld if one is small."""
    return Section(1, 2 * cells, CellRule.MERGE, counts=2 * cells)


def _moments_query(columns: Sequence[Column]) -> dict[str, Any]:
    return {"op": "moments", "terms": [{"column": column.name} for column in columns]}


def _counts_query(columns: Sequence[Column]) -> dict[str, Any]:
    return {"op": "counts", "grids": [{"axes": [column.axis()]} for column in columns]}


def _round(pooled: Sequence[Sequence[float]]) -> list[list[float]]:
    """Round to two significant digits, so that devices receive no exact totals to subtract."""
    return [[float(f"{value:.2g}") for value in values] for values in pooled]


def _decode_moments(cells: Sequence[Cell]) -> Sequence[float]:
    """Return the rows, mean and standard deviation of the published cells; zeros without rows."""
    published = [cell.values for cell in cells if cell.values is not None]
    if not (rows := sum(values[1] for values in published)):
        return 0, 0, 0
    mean = sum(decode_number(values[2 : 2 + WIDE_DIGITS]) for values in published) / rows
    squares = sum(decode_number(values[2 + WIDE_DIGITS :]) for values in published)
    variance = squares / rows - mean**2
    return rows, float(mean), math.sqrt(max(0, variance))


def _least_people(column: Column, people: int) -> Sequence[float]:
    """Return all people, then a lower bound on those of each possible synonym."""
    synonyms = column.possible_synonyms
    return [people, *(_MIN_NAMED * n * (level in synonyms) for level, n in column.named)]


def _decode_people(column: Column, cells: Sequence[Cell]) -> Sequence[float]:
    """Return all people, then those of each possible synonym: a lower bound where withheld."""
    counts = [count for cell in cells for count in (cell.values or [None])[::2]]
    people = {
        level: _MIN_NAMED * devices if count is None else count
        for (level, devices), count in zip(column.named, counts, strict=False)
    }
    total = sum(people.values()) + (counts[-1] or 0)
    return [total, *(count * (name in column.possible_synonyms) for name, count in people.items())]


def _skipped_note(what: str, columns: Sequence[Column], reason: Exception | str) -> str:
    names = abbreviate_names([repr(column.name) for column in columns], _NAMES_SHOWN)
    return f"The check that the devices' {what} agree was skipped for {names}: {reason}."


def _list_categories(column: Column) -> str:
    return abbreviate_names([f"{level} ({count})" for level, count in column.named], _NAMES_SHOWN)


def describe_codings(column: Column) -> Note:
    """Return the warning about a column that the devices seem to code differently."""
    fix = (
        "If one number has different meanings, the owners must import it with the same codes."
        if column.kind == NUMBER
        else f"In a formula, combine synonyms with I({column.name} in ('A', 'B')); for tables and "
        "--by, the owners must import the column with the same names."
    )
    return Note.warning(
        f"the devices may code {column.name!r} differently. Its categories, with the "
        f"number of devices that have each: {_list_categories(column)}. {fix}"
    )
