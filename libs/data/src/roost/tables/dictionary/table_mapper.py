"""Matching an export's columns with a dictionary's, and converting its rows."""

import csv
import difflib
import re
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from shlex import quote

from roost.tables.diagnostics import TableError
from roost.tables.dictionary.column_mapper import CellMismatchError, ColumnMapper
from roost.tables.dictionary.mapping import ColumnMapping, MappingAnswers, TableMapping
from roost.tables.dictionary.report import ConformanceReport, Mismatch
from roost.tables.dictionary.table_schema import columns_digest
from roost.tables.dictionary.units import BRACKETS, find_conversion, unit_in_brackets
from roost.tables.inference.reader import ReadOptions, TableFormat
from roost.tables.parsing.categories import normalize_nfc
from roost.tables.public_columns import DataDictionary, PublicColumn


class TableMapper:
    """The converter of one export.

    Args:
        form: The export's format.
        dictionary: The study's dictionary.
        stored: The mapping that the owner confirmed for an earlier export.
        answers: The owner's answers, which override it.
        options: The owner's id column, date order, missing values and columns to leave out.

    Attributes:
        mapping: The new mapping, including the report's proposals.
        report: The findings, which are complete after `write`.
        mappers: The converters, by the position of their column in the export.

    Raises:
        TableError: If an answer names an unknown column, or two columns have one source.
    """

    def __init__(
        self,
        form: TableFormat,
        dictionary: DataDictionary,
        stored: TableMapping,
        answers: MappingAnswers,
        options: ReadOptions,
    ) -> None:
        self._form, self._stored, self._options = form, stored, options
        self._names = form.layout.names
        id_name = dictionary.id or options.id or stored.id
        columns = {c.name: c for c in dictionary.columns if c.kind != "text"}
        if id_name:
            columns[id_name] = PublicColumn(id_name, "text")
        if options.id not in ("", id_name):
            answers = replace(answers, sources={**answers.sources, id_name: options.id})
        self._answers, self._columns = answers, columns
        self._check_answers()
        left_out = set(stored.left_out) - answers.sources.keys()
        self.mapping = TableMapping(left_out=sorted(left_out), id=id_name)
        self.report = ConformanceReport()
        self.mappers: dict[int, ColumnMapper] = {}
        self._sources = {name: self._known_source(name) for name in columns}
        for column in columns.values():
            self._match(column)

    def _check_answers(self) -> None:
        answers, columns = self._answers, self._columns
        unknown = self._options.leave_out - set(self._names)
        for name in (
            *answers.sources,
            *answers.recodes,
            *answers.units,
            *answers.factors,
            *unknown,
        ):
            if name not in columns:
                raise TableError(f"the dictionary has no column {name!r}: {', '.join(columns)}")
        for name in (*answers.units, *answers.factors):
            if not (columns[name].unit or unit_in_brackets(columns[name].title)):
                raise TableError(f"cannot convert {name!r}: the dictionary gives it no unit")
        for name in answers.sources.values():
            if name not in self._names:
                raise TableError(f"the file has no column {name!r}: {', '.join(self._names)}")

    def _known_source(self, name: str) -> str | None:
        if name in self._answers.sources:
            return self._answers.sources[name]
        earlier = self._stored.columns.get(name)
        candidates = (earlier.source, name) if earlier else (name,)
        free = set(self._names).difference(self._answers.sources.values())
        return next((source for source in candidates if source in free), None)

    def _match(self, column: PublicColumn) -> None:
        name, known = column.name, self._sources[column.name]
        unused = sorted(set(self._names) - {"", *self._sources.values()})
        similar = [] if known else [heading for heading in unused if _is_variant(heading, column)]
        source = self._sources[name] = similar[0] if len(similar) == 1 else known
        is_needed = column.required or name == self.mapping.id
        if name in self.mapping.left_out or {name, source} & self._options.leave_out:
            if is_needed:
                raise TableError(f"cannot leave out {name!r}: the study requires it")
            self.mapping.left_out = sorted({name, *self.mapping.left_out})
        elif source is None:
            close = similar or difflib.get_close_matches(name, unused)
            self.report.questions.append(
                f"{name}: specify its column with --rename {quote(f'COLUMN={name}')}"
                + (f" (perhaps {' or '.join(map(repr, close))})" if close else "")
                + ("" if is_needed else f", or use --leave-out {quote(name)}")
            )
        else:
            is_added = self._stored.columns and name not in self._stored.columns
            if known is None or (is_added and name not in self._answers.sources):
                self.report.proposals.append(f"{name}: use the column {source!r}")
            self._add_mapper(column, source)

    def _add_mapper(self, column: PublicColumn, source: str) -> None:
        name, position = column.name, self._names.index(source)
        if self._names.count(source) > 1:
            raise TableError(f"{self._form.source.path.name}: duplicate column {source!r}")
        if other := self.mappers.get(position):
            raise TableError(f"column {source!r} cannot be both {other.column.name} and {name}")
        meaning = PublicColumn(name, column.kind, column.unit, codes=column.codes)
        rules = ColumnMapping(source, columns_digest(meaning))
        if earlier := self._stored.columns.get(name):
            if (earlier.source, earlier.definition) == (source, rules.definition):
                rules = deepcopy(earlier)
            elif earlier.recodes:
                self.report.proposals.append(f"{name}: discard the earlier recoding")
        for marker in self._options.missing:
            scope, _, value = marker.rpartition("=")
            if scope in (name, source) or (not scope and column.kind != "text"):
                rules.recodes[value] = ""
        self.mapping.columns[name] = rules
        decimal, unit = self._form.decimal or ".", self._form.layout.units[position]
        self.mappers[position] = ColumnMapper(column, rules, self._answers, decimal, unit)

    def _rows(self) -> Iterator[tuple[int, list[tuple[ColumnMapper, str]]]]:
        for line, row in self._form.source.iter_numbered_rows(self._form.layout):
            yield line, [(m, normalize_nfc(row[at].strip())) for at, m in self.mappers.items()]

    def write(self, path: Path) -> None:
        """Write the converted rows as CSV with a header, and complete the report."""
        for _, cells in self._rows():
            for mapper, cell in cells:
                mapper.observe(cell)
        for mapper in self.mappers.values():
            century = self._options.century_of(mapper.column.name, mapper.rules.source)
            mapper.resolve(self._options.dates, century)
            self.report.proposals += mapper.proposals
            self.report.questions += mapper.questions
            self.report.notes += mapper.notes
        with path.open("w", newline="", encoding="utf-8") as file:
            writer = csv.writer(file)
            writer.writerow(mapper.column.name for mapper in self.mappers.values())
            for line, cells in self._rows():
                row = [self._convert(line, mapper, cell) for mapper, cell in cells]
                writer.writerow(row if any(row) else ["."] * len(row))  # Blank rows are skipped.

    def _convert(self, line: int, mapper: ColumnMapper, cell: str) -> str:
        try:
            return mapper.convert(cell)
        except CellMismatchError as error:
            self.report.add(Mismatch(line, mapper.column.name, cell[:80], str(error)))
            return ""


def _words(heading: str) -> list[str]:
    return re.findall(r"[^\W_]+", BRACKETS.sub("", heading).casefold())


def _is_variant(heading: str, column: PublicColumn) -> bool:
    """Return whether a heading is a column's name or title, apart from spelling and a unit."""
    words = _words(heading)
    forms = {"".join(words)}
    if words and find_conversion(words[-1], column.unit):
        forms.add("".join(words[:-1]))
    return any("".join(_words(name)) in forms - {""} for name in (column.name, column.title))
