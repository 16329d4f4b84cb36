"""One analysis as a sequence of secure sums over an unchanging cohort."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final, Protocol, TypeVar

from roost.client.errors import RoostError, UsageError
from roost.client.tabular.dictionaries import describe_conformance
from roost.client_wasm.reference import fnv1a
from roost.client_wasm.stats_vectors import MAX_NUMBERS, NAME_CELL_SIZE, decode_names
from roost.protocol.task.secure_sum.sum_thresholds import (
    BELOW_THRESHOLD,
    MAX_RANGES,
    WITHHELD,
    SumThresholds,
)
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.stats.columns import (
    NUMBER,
    OTHER,
    UNKNOWN,
    WORDS,
    Column,
    merge_columns,
    other_spellings,
)
from roost.stats.derived import Derived, definitions
from roost.stats.errors import CohortChangedError
from roost.stats.filters import MAX_CONDITIONS, Condition, parse_filter
from roost.stats.labels import Labels
from roost.stats.options import Options
from roost.stats.policies import Policies, suggest_column
from roost.stats.results import Cohort, Result, Row, to_json_types
from roost.stats.site_comparison import SiteComparison, schema_warnings
from roost.stats.totals import Cell, Copy, Layout, Section
from roost.tables.public_columns import DataDictionary
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note, NoteLike, format_sentence, is_warning

Item = TypeVar("Item")

_NAME_CELLS: Final = (200, 1200, 5000)
"""The sizes of the table of names, tried in turn until one can be decoded."""
_FEW_COLUMNS: Final = 12
_MAX_COLUMNS: Final = 256
_MAX_BATCH: Final = 100
_LOCATOR_MODULUS: Final = 2**31 - 1
_NAMES_SHOWN: Final = 30


class Summer(Protocol):
    """A way to add the devices' answers to a query."""

    def __call__(
        self, query: Mapping[str, Any], thresholds: SumThresholds | None, model: str | None
    ) -> str:
        """Return the published total over all devices. `model` is a model version's topic."""


@dataclass(frozen=True)
class Block:
    """One group's part of a total.

    Attributes:
        index: The group's position among all groups of all copies, including empty ones.
        labels: The group's `device` and `group`, as far as the results are split by them.
        rows: The number of rows in the group; 0 under differential privacy.
        sections: The cells of each section.
    """

    index: int
    labels: dict[str, str]
    rows: int
    sections: list[list[Cell]]

    @property
    def prefix(self) -> str:
        """The group's name at the start of a message, such as `clinic-1, f: `."""
        return f"{', '.join(self.labels.values())}: " if self.labels else ""


@dataclass(frozen=True)
class Total:
    """A decoded total: the blocks of the groups that have rows, and the header's flags."""

    blocks: list[Block]
    has_undefined: bool
    has_overflow: bool


class Study:
    """The state that the sums of one analysis share: columns, filter, groups and cohort.

    Attributes:
        analysis: The name of the analysis, such as `glm`.
        options: The shared options.
        policies: The devices and their owners' published policies.
        columns: The columns that the analysis reads, by name. `open` fills it.
        derived: The derived columns, by name. They are in `columns` too.
        fitted_levels: The categories of each factor of a model that occur in the selection.
        by_axis: The guest's axis for the groups; None without `by`. `open` sets it.
        notes: The caveats collected for the result.
        known_moments: The rows, mean and standard deviation of columns, if the analysis computed
            them. The comparison of the devices then publishes no additional moments.
        required: The columns without which the analysis drops a row, as the comparison then does.
        comparison_obstacle: Why the comparison cannot select the analysed rows; empty if it can.
        has_repeated_people: Whether the tables have several rows per person. `open` sets it.
    """

    def __init__(
        self,
        analysis: str,
        options: Options,
        policies: Policies,
        summer: Summer,
        fetch_dictionary: Callable[[], DataDictionary | None] = lambda: None,
    ) -> None:
        self.analysis, self.policies = analysis, policies
        self.options = policies.apply_min_count(options)
        self.columns: dict[str, Column] = {}
        self.derived: dict[str, Derived] = {}
        self.fitted_levels: dict[str, list[str]] = {}
        self.by_axis: dict[str, Any] | None = None
        self.notes = describe_conformance(policies.presences, policies.mount)
        self.known_moments: dict[str, Sequence[float]] = {}
        self.required: list[str] = []
        self.comparison_obstacle = ""
        self.has_repeated_people = False
        self._compared: dict[str, Column] = {}
        self._all_names: list[str] | None = None
        self._table_people = 0
        self._filter_only: set[str] = set()
        self._model_terms: list[Mapping[str, Any]] = []
        self._has_withheld = False
        self._counted: set[str] = set()
        self._summer = summer
        self._fetch_dictionary = fetch_dictionary
        self._clauses = [clause for text in options.filters for clause in parse_filter(text)]
        if sum(map(len, self._clauses)) > MAX_CONDITIONS:
            raise UsageError(f"where can have at most {MAX_CONDITIONS} conditions")
        self._shared: dict[str, Any] = {}
        self._group_rows: list[list[int]] = []
        self._snapshot: tuple[int, int] | None = None
        self._size: tuple[int, int] | None = None
        self._sums = 0

    @cached_property
    def labels(self) -> Labels:
        """The labels of the tables' data dictionary, which is fetched on first use."""
        try:
            dictionary = self._fetch_dictionary()
        except RoostError as error:
            self.note(Note.warning(f"cannot use the data dictionary: {error}."))
            return Labels(None)
        if dictionary and dictionary.eligibility:
            self.note(f"The devices imported only the eligible rows: {dictionary.eligibility}.")
        return Labels(dictionary)

    @property
    def is_noisy(self) -> bool:
        """Whether the analysis uses differential privacy."""
        return self.options.epsilon is not None

    @property
    def group_names(self) -> list[str]:
        """The names of the groups of `by`, in the guest's order; empty without `by`."""
        return [] if self.by_axis is None else [*self.by_axis["levels"], OTHER]

    @property
    def populated_groups(self) -> int:
        """The number of groups of `by` that have rows."""
        return sum(map(any, zip(*self._group_rows, strict=True)))

    @property
    def block_count(self) -> int:
        """The number of blocks in a vector, including those of empty groups."""
        return len(self._selections) * max(1, len(self.group_names))

    @property
    def _selections(self) -> list[str]:
        if not self.options.per_device:
            return ["the selection"]
        return [f"the selection on {device}" for device in self.policies.devices]

    def note(self, caveat: NoteLike) -> None:
        """Add a caveat to the result, unless it already has it."""
        if caveat not in self.notes:
            self.notes.append(caveat)

    def open(self, names: Iterable[str], *, everything: bool = False) -> None:
        """Check the owners' policies, then look up the columns and determine the groups.

        Args:
            names: The columns that the analysis reads, apart from those of `where` and `by`.
            everything: Whether to look up all other allowed columns too.

        Raises:
            AnalysisRefusedError: If a published policy forbids the analysis.
            UsageError: If a column does not exist, or cannot be pooled.
        """
        by = self.options.by
        selecting = [c.column for clause in self._clauses for c in clause]
        names = list(names)
        self._filter_only = set() if everything else {n for n in selecting if n not in (*names, by)}
        selecting += [] if by is None else [by]
        needed = list(dict.fromkeys([*names, *selecting]))
        self._check_spelling(needed)
        self.policies.check(self.analysis, needed, self.options)
        if self.is_noisy:
            public = [*self.options.bounds, *self.options.levels] if everything else []
            self.columns = {name: Column(name, UNKNOWN) for name in (*public, *needed)}
        elif everything or needed:
            self.columns = self._discover(self._allowed_columns() if everything else needed)
        self._add_compared(self.columns)
        self._apply_listed_levels()
        unused = {*self.options.levels, *self.options.bounds} - self.columns.keys()
        for name in sorted(unused) if self.options.sample is None else ():
            self.note(f"The levels or bounds of {name!r} are unused: no such column was read.")
        for name in needed:
            self._require_column(name, on_every_device=name in selecting)
        if self._clauses:
            self._shared["where"] = [self._clause_query(clause) for clause in self._clauses]
        if by is not None:
            self.by_axis = self.columns[by].axis()
            if not self.is_noisy:
                self._count_groups(by)

    def forget(self, name: str) -> None:
        """Leave a column out of the rest of the analysis, and of the comparison of the devices."""
        del self.columns[name], self._compared[name]

    def has_column(self, name: str) -> bool:
        """Return whether any device has an allowed column of this name. It works before `open`."""
        self.policies.check(self.analysis, [], self.options)
        return bool(self._discover([name], levels=False))

    def derive(self, column: Derived) -> None:
        """Define a derived column for later queries.

        Raises:
            UsageError: If it reads a column that is not numeric, or has the name of one in use.
        """
        for name in column.columns:
            self.column(name).require_numeric()
        for step in column.steps():
            if step.name in self.columns and step.name not in self.derived:
                raise UsageError(f"{step.name} is both a column and an expression; use only one")
            names = [a for a in step.to_query()["args"] if isinstance(a, str)]
            is_date = [self.columns[name].kind for name in names].count("date") == 1
            self.derived[step.name] = step
            self.columns[step.name] = Column(step.name, "date" if is_date else NUMBER)

    def compare_columns(self, names: Collection[str]) -> None:
        """Also check that the devices agree on columns that only a model reads."""
        try:
            self._add_compared(self._discover(names))
        except UsageError:
            self.note("The check that the devices agree was skipped: there are too many names.")

    def spelling_hint(self, name: str) -> str:
        """Describe other spellings of a column that some devices lack; empty if there are none."""
        if self._all_names is None:
            try:
                self._all_names = list(self._discover(None, levels=False))
            except UsageError:  # There are too many columns to list.
                self._all_names = []
        others = " or ".join(map(repr, other_spellings(name, self._all_names)))
        return others and (
            f"; it is also spelled {others}. Names must match exactly, so the owners must import "
            "it under one name"
        )

    def column(self, name: str) -> Column:
        """Return a column that every device has and that can be pooled."""
        return self._require_column(name, on_every_device=True)

    def factor_column(self, name: str) -> Column:
        """Return a column, including the data dictionary's categories that no device named."""
        column = self.column(name)
        if column.kind != WORDS or name in self.options.levels:
            return column
        return self.labels.order(column.with_levels(self.labels.levels.get(name, ())))

    def condition(self, condition: Condition) -> dict[str, Any]:
        """Translate a condition for the guest, and note unknown categories."""
        column = self.column(condition.column)
        declared = self.factor_column(column.name) if condition.unknown_levels(column) else column
        for value in condition.unknown_levels(declared):
            known = abbreviate_names(declared.levels or (), _NAMES_SHOWN) or "none"
            self.note(f"{value!r} is not a known category of {column.name!r} (known: {known}).")
        return condition.to_query(column)

    def filter_requiring(self, names: Sequence[str]) -> list[dict[str, Any]]:
        """Return the guest's filter for the selected rows that have a value in all named columns.

        Raises:
            UsageError: If the filter would have too many conditions.
        """
        if sum(map(len, self._clauses)) + len(names) > MAX_CONDITIONS:
            raise UsageError(f"where can have at most {MAX_CONDITIONS} conditions")
        return [*self._shared.get("where", ()), *({"column": n, "op": "present"} for n in names)]

    def sum(
        self,
        query: Mapping[str, Any],
        sections: Sequence[Section],
        *,
        grouped: bool = True,
        model: str | None = None,
    ) -> Total:
        """Run a query on the selected rows of all devices, and decode its total.

        Args:
            query: The operation and its keys. A `where` replaces the selection's.
            sections: The layout of one group's block.
            grouped: Whether to split the rows by the groups of `by`.
            model: The topic of the model version that the query evaluates.

        Raises:
            CohortChangedError: If a device's table differs from that in an earlier sum.
            UsageError: If the vector would be too long.
        """
        names = self.group_names if grouped else []
        layout = Layout(sections, len(names) or 1, self._selections, not self.is_noisy)
        copies = self._sum_selection(query, layout, model, grouped=bool(names))
        if query.get("complete"):
            self._model_terms = presence_terms(query["terms"])
        for grid in query.get("grids", ()) if self.block_count == 1 else ():
            if len(grid["axes"]) == 1 and "levels" in grid["axes"][0]:
                self._counted.add(grid["axes"][0]["column"])
        blocks = []
        for position, copy in enumerate(copies):
            for group, cells in enumerate(copy.groups):
                labels = self._labels(position, names[group] if names else None)
                has_sizes = bool(names and self._group_rows)
                rows = self._group_rows[position][group] if has_sizes else copy.header.get("rows")
                if rows != 0:
                    blocks.append(Block(position * layout.groups + group, labels, rows or 0, cells))
        flags = (any(c.header.get(flag) for c in copies) for flag in ("undefined", "overflow"))
        return Total(blocks, *flags)

    def batches(self, items: Iterable[tuple[Item, Sequence[Section]]]) -> Iterator[list[Item]]:
        """Split items, each with its sections, into lists that fit into one vector each."""
        batch: list[Item] = []
        used: list[Section] = []
        for item, sections in items:
            layout = Layout([*used, *sections], len(self.group_names) or 1, self._selections)
            if batch and (len(batch) == _MAX_BATCH or not _fits(layout)):
                yield batch
                batch, used = [], []
            batch.append(item)
            used += sections
        if batch:
            yield batch

    def result(
        self,
        title: str,
        tables: Mapping[str, list[Row]],
        used_rows: Iterable[int | None],
        *,
        noisy_rows: float | None = None,
        **details: Any,
    ) -> Result:
        """Check that the devices agree on the columns, and assemble the result.

        Args:
            title: A one-line description of the analysis.
            tables: The tables by name.
            used_rows: The rows that entered each part of the result; None for a withheld part.
            noisy_rows: The number of selected rows under differential privacy.
            details: The analysis's own arguments.
        """
        options, used = self.options, list(used_rows)
        people, rows = self._size or (None, None if noisy_rows is None else round(noisy_rows))
        is_known = self._size is not None and None not in used
        dropped = (rows or 0) - sum(filter(None, used)) if is_known else None
        self._compare_sites(uses_all_rows=dropped == 0)
        cohort = Cohort(
            data=options.data,
            devices=self.policies.devices,
            offline=self.policies.offline,
            where=options.filters,
            by=options.by,
            people=people,
            rows=rows,
            dropped=dropped,
            min_count=None if self.is_noisy else options.min_count,
            sums=self._sums,
        )
        if titles := {n: title for n, title in self.labels.titles.items() if n in self.columns}:
            details["titles"] = titles
        notes = tuple(map(format_sentence, sorted(self.notes, key=is_warning, reverse=True)))
        return Result(self.analysis, title, cohort, to_json_types(tables), notes, details)

    def _apply_listed_levels(self) -> None:
        for name, levels in self.options.levels.items():
            if name in self.columns:
                named = tuple(map(str, levels))
                if warning := self.columns[name].misspelling_warning(named):
                    self.note(warning)
                self.columns[name] = replace(self.columns[name], kind=WORDS, levels=named)

    def _labels(self, position: int, group: str | None) -> dict[str, str]:
        labels = {"device": self.policies.devices[position]} if self.options.per_device else {}
        return labels if group is None else {**labels, "group": group}

    def _clause_query(self, clause: Sequence[Condition]) -> dict[str, Any]:
        conditions = [self.condition(condition) for condition in clause]
        return conditions[0] if len(conditions) == 1 else {"any": conditions}

    def _allowed_columns(self) -> Collection[str] | None:
        allowed = self.policies.allowed_columns()
        if allowed is not None:
            self.note("Only the columns that every owner allows are included.")
        return allowed

    def _discover(self, names: Collection[str] | None, *, levels: bool = True) -> dict[str, Column]:
        """Look up columns and their categories inside a secure sum. None looks up all columns."""
        query: dict[str, Any] = {"op": "discover", "levels": levels}
        if names is not None and len(names) <= _MAX_COLUMNS:
            query["columns"] = sorted(names)
        is_small = names is not None and len(names) <= _FEW_COLUMNS
        for cells in _NAME_CELLS[0 if is_small else 1 :]:
            layout = Layout([Section(1, cells * NAME_CELL_SIZE)], selections=["the data"])
            (copy,) = self._run({**query, "cells": cells}, layout, None)
            self._table_people = copy.header["people"]
            self.has_repeated_people = copy.header["rows"] > copy.header["people"]
            items = decode_names(copy.groups[0][0][0].values or ())
            if items is not None:
                columns = merge_columns(items, len(self.policies.devices))
                return {
                    name: self.labels.order(c)
                    for name, c in columns.items()
                    if names is None or name in names
                }
        raise UsageError(
            f"{self.options.data} has too many columns and categories to list them all; name "
            "fewer columns"
        )

    def _check_spelling(self, names: Sequence[str]) -> None:
        """Reject a misspelt column as such, although an owner's `columns` forbids it too."""
        suspects = [] if self.is_noisy else self.policies.possible_typos(names)
        if not suspects:
            return
        self.policies.check(self.analysis, [n for n in names if n not in suspects], self.options)
        known = list(self._discover(None, levels=False))
        if unknown := [name for name in suspects if name not in known]:
            raise self._no_such_column(unknown[0], known)

    def _no_such_column(self, name: str, known: Sequence[str]) -> UsageError:
        return UsageError(
            f"{self.options.data} has no column {name!r}{suggest_column(name, known)}; its columns "
            f"are {abbreviate_names(list(known), _NAMES_SHOWN)}"
        )

    @property
    def mixed_codings(self) -> list[Column]:
        """The columns so far that the devices seem to code differently."""
        return [column for column in self._compared.values() if column.mixed_codings]

    def _add_compared(self, columns: Mapping[str, Column]) -> None:
        self._compared |= columns
        for column in columns.values():
            for warning in schema_warnings(column, len(self.policies.devices)):
                self.note(warning)

    def _compare_sites(self, *, uses_all_rows: bool) -> None:
        """Compare the devices, without a total from which the analysis's could be subtracted."""
        if self.is_noisy:
            self.note(
                "The check that the devices' codes, units and magnitudes agree was skipped: it "
                "needs exact values, which differential privacy and privacy budgets rule out."
            )
            return
        tables = SiteComparison(self.policies, self._sum_tables, self._table_people)
        selection = SiteComparison(self.policies, self._sum_analysed_rows, self._table_people)
        filtered = {condition.column for clause in self._clauses for condition in clause}
        filter_only = [c for c in self._compared.values() if c.name in self._filter_only]
        analysed = [c for c in self._compared.values() if c.name not in self._filter_only]
        repeats_counts = self.analysis in ("describe", "histogram") and self.block_count == 1
        may_count = repeats_counts or (uses_all_rows and not self._has_withheld)
        countable = (set(self._compared) if may_count else self._counted) - filtered
        if self._has_withheld:  # Other levels would be withheld in another pattern.
            countable -= self.options.levels.keys()
        counted = [c for c in analysed if c.name in countable]
        if uses_all_rows:
            self.required = []
        hidden = [c for c in analysed if self._has_withheld and c.name in self.options.levels]
        summable = [c for c in analysed if c not in hidden]
        refuted = tables.refuted_warnings([*analysed, *filter_only])
        self.notes = [note for note in self.notes if note not in refuted]
        for note in (
            *selection.check_codes(counted, self._counted - self.options.levels.keys()),
            *tables.check_codes([c for c in analysed if c not in counted], None),
            *tables.check_codes(filter_only, ()),
            *selection.check_magnitudes(summable, self.known_moments, self.comparison_obstacle),
            *selection.check_magnitudes(hidden, {}, "its sum could reveal a withheld count"),
            *tables.check_magnitudes(filter_only, {}),
        ):
            self.note(note)
        for column in analysed:
            if column.name in filtered and column.kind == NUMBER and not column.levels:
                self.note(
                    f"--where could hide a device that has another unit for {column.name!r}. To "
                    "check, describe that column without the filter."
                )

    def _sum_tables(
        self, query: Mapping[str, Any], sections: Sequence[Section], *, zeros_only: bool
    ) -> Copy:
        """Run a query without adding the filter, which could hide a device that has other units."""
        people = self._size[0] if self._size and "where" in query else self._table_people
        layout = Layout(sections, selections=["the data"])
        return self._run(query, layout, None, people if zeros_only else None)[0]

    def _sum_analysed_rows(
        self, query: Mapping[str, Any], sections: Sequence[Section], *, zeros_only: bool
    ) -> Copy:
        """Run a comparison's query on the selection. Moments cover a model's rows and groups."""
        if query["op"] == "moments" and self.required:
            where = self.filter_requiring(self.required)
            return self._sum_tables({**query, "where": where}, sections, zeros_only=zeros_only)
        terms = self._model_terms if query["op"] == "moments" else []
        query = {**query, "complete": True} if terms else query
        if query["op"] == "counts" or "compare" in query:
            return self._sum_tables({**query, **self._shared}, sections, zeros_only=zeros_only)
        groups = len(self.group_names) if terms else 0
        layout = Layout([*sections, *[sections[0]] * len(terms)], groups or 1, self._selections)
        query = {**query, "terms": [*query["terms"], *terms]}
        copies = self._sum_selection(query, layout, None, grouped=bool(groups))
        header = {"overflow": _header_sum(copies, "overflow")}
        return Copy(header, [group for copy in copies for group in copy.groups])

    def _require_column(self, name: str, *, on_every_device: bool) -> Column:
        if name not in self.columns:
            known = list(self._discover(self.policies.allowed_columns(), levels=False))
            raise self._no_such_column(name, known)
        column = self.columns[name]
        if column.conflict:
            versions = describe_conformance(self.policies.presences, self.policies.mount)
            raise UsageError(
                f"cannot pool the column {name!r}: {column.conflict}. Its owners must import it "
                "alike; `roost data import` prints each column's type and unit"
                + "".join(f". {format_sentence(note)}" for note in versions)
            )
        if column.absent and on_every_device:
            devices = len(self.policies.devices)
            fix = self.spelling_hint(name) or (
                "; select the devices that have it with --on"
                if devices - column.absent >= MIN_SUM_DEVICES
                else "; too few others remain for a secure sum, so leave the column out"
            )
            raise UsageError(f"{column.absent} of {devices} devices have no column {name!r}{fix}")
        return column

    def _count_groups(self, by: str) -> None:
        """Count the rows of each group, adding groups that are withheld to the other group."""
        query = {"op": "counts", "grids": [{"axes": []}]}
        merged: list[str] = []
        while self.by_axis is not None:
            names = self.group_names
            layout = Layout([Section(1, 4)], len(names), self._selections, withholds_groups=True)
            copies = self._sum_selection(query, layout, None, grouped=True)
            sizes = [[group[0][0].rows for group in copy.groups] for copy in copies]
            if all(None not in rows for rows in sizes):
                self._group_rows = [[size or 0 for size in rows] for rows in sizes]
                break
            withheld = [n for i, n in enumerate(names[:-1]) if any(s[i] is None for s in sizes)]
            remaining = [name for name in names[:-1] if name not in withheld]
            if not withheld or not remaining:
                raise RoostError(
                    f"cannot group by {by!r}: a group has fewer than {self.options.min_count} "
                    "people, and too few others are left to hide it. Select the categories with "
                    f'--where "{by} in (…)", or lower --min-count'
                )
            merged += withheld
            self.by_axis = {"column": by, "levels": remaining}
        if merged:
            self.note(
                f"The group {OTHER} includes {abbreviate_names(merged, _NAMES_SHOWN)}, so that no "
                f"group of fewer than {self.options.min_count} people can be worked out. To see "
                f'a category alone, select it with --where "{by} == …".'
            )

    def _sum_selection(
        self, query: Mapping[str, Any], layout: Layout, model: str | None, *, grouped: bool
    ) -> list[Copy]:
        has_own_filter = "where" in query
        query = {**self._shared, **query}
        if grouped:
            query["by"] = [self.by_axis]
        if self.options.per_device:
            query["devices"] = list(self.policies.devices)
        copies = self._run(query, layout, model)
        if self.is_noisy or has_own_filter:
            return copies
        size = (_header_sum(copies, "people"), _header_sum(copies, "rows"))
        if self._size not in (None, size):
            raise CohortChangedError(
                "the number of selected rows changed during the analysis; run it again", devices=[]
            )
        if not size[1]:
            raise RoostError(
                " ".join(
                    ["the selection has no rows; check --where.", *map(format_sentence, self.notes)]
                )
            )
        self._size = size
        return copies

    def _run(
        self,
        query: Mapping[str, Any],
        layout: Layout,
        model: str | None,
        min_count: int | None = None,
    ) -> list[Copy]:
        if not _fits(layout):
            raise UsageError(
                f"the analysis is too large: it needs {layout.size:,} numbers in one sum (the "
                f"limit is {MAX_NUMBERS:,}, in {MAX_RANGES:,} ranges); use fewer columns, bins "
                "or groups"
            )
        self._sums += 1
        if self.options.progress is not None:
            self.options.progress(f"secure sum {self._sums}: {query['op']}")
        request = {"v": 1, "data": self.options.data, **query, **definitions(query, self.derived)}
        try:
            total = self._summer(
                request, layout.thresholds(max(min_count or 0, self.options.min_count)), model
            )
        except RoostError as error:
            if error.details.get("reason") == BELOW_THRESHOLD and self.notes:
                raise RoostError(
                    " ".join([f"{error}.", *map(format_sentence, self.notes)]), **error.details
                ) from error
            raise
        copies = layout.decode(total)
        self._has_withheld |= WITHHELD in total.split()
        if layout.has_header:
            self._check_snapshot(copies)
        return copies

    def _check_snapshot(self, copies: Sequence[Copy]) -> None:
        snapshot = (_header_sum(copies, "fingerprint"), _header_sum(copies, "locator"))
        before, self._snapshot = self._snapshot or snapshot, snapshot
        if snapshot == before:
            return
        fingerprint, locator = (new - old for new, old in zip(snapshot, before, strict=True))
        changed = [
            device
            for device in self.policies.devices
            if (fingerprint * fnv1a(device.encode()) - locator) % _LOCATOR_MODULUS == 0
        ]
        raise CohortChangedError(
            f"{self.options.data} was imported again on {', '.join(changed) or 'several devices'} "
            "during the analysis, so its sums do not describe one cohort; run it again",
            devices=changed,
        )


def presence_terms(terms: Iterable[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Return terms that are always 1, but are missing in the same rows as the given terms."""
    factors = (factor for term in terms for factor in term.get("factors", [term]))
    names = dict.fromkeys(f["column"] for f in factors if f.get("op") not in ("missing", "present"))
    return [{"factors": [{"column": name, "op": "not in", "values": []}]} for name in names]


def _header_sum(copies: Iterable[Copy], name: str) -> int:
    return sum(copy.header[name] for copy in copies)


def _fits(layout: Layout) -> bool:
    guarded = sum(section.rule is not None for section in layout.sections)
    ranges = len(layout.selections) * (3 + layout.groups * guarded)
    return layout.size <= MAX_NUMBERS and ranges <= MAX_RANGES
