"""Matching an export's columns with a dictionary's, and converting its rows."""

import csv
import difflib
import re
from collections.abc import Collection, Iterator
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from shlex import quote
from typing import Final

from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.dictionary.column_mapper import ColumnMapper
from roost.tables.dictionary.mapping import ColumnMapping, MappingAnswers, TableMapping
from roost.tables.dictionary.report import ConformanceReport
from roost.tables.dictionary.study_rows import StudyRows
from roost.tables.dictionary.table_schema import coding_digest
from roost.tables.dictionary.units import BRACKETS, find_conversion, unit_in_brackets
from roost.tables.dictionary.visits import EarlierVisits, importable_columns, visit_columns
from roost.tables.inference.reader import ReadOptions, TableFormat
from roost.tables.mappings.stored_mapping import FORM_FREQUENCIES
from roost.tables.parsing.categories import normalize_nfc
from roost.tables.public_columns import DataDictionary, PublicColumn
from roost.wire.name_lists import abbreviate_names

_REDCAP_METADATA: Final = re.compile(r"^redcap_|_complete$|_timestamp$|___")


class TableMapper:
    """The converter of one export.

    Args:
        form: The export's format.
        dictionary: The study's dictionary.
        stored: The mapping that the owner confirmed for an earlier export.
        answers: The owner's answers, which override it.
        options: The owner's id column, date order, missing values and columns to leave out.
        needed: The only columns to convert, for every row. None imports the eligible rows.

    Attributes:
        mapping: The new mapping, including the report's proposals.
        report: The findings, which are complete after `write`.
        mappers: The converters, by the position of their column in the export.
        key: The person and visit columns; empty if the export has no visits or some are withheld.
        untyped: The visit columns whose values the dictionary does not define.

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
        *,
        needed: Collection[str] | None = None,
    ) -> None:
        self._form, self._stored, self._options = form, stored, options
        self._names = form.layout.names
        self._dictionary, self._is_import = dictionary, needed is None
        person = dictionary.id or options.id or stored.id
        id_name = person if needed is None else ""
        declared = {column.name: column for column in dictionary.columns}
        self._headings = {
            c.name: c.heading for c in (*dictionary.columns, *visit_columns(dictionary).values())
        }
        columns = {
            n: c for n, c in importable_columns(dictionary).items() if needed is None or n in needed
        }
        if id_name:
            columns[id_name] = PublicColumn(id_name, "text")
        if options.id not in ("", id_name):
            answers = replace(answers, sources={**answers.sources, id_name: options.id})
        self._answers, self._columns = answers, columns
        self._check_answers()
        # A column stays withheld even if the dictionary or this export lacks it.
        absent = set(stored.options.get("leave_out") or ()).difference(self._names)
        left_out = {*stored.left_out, *absent, *options.leave_out} - answers.sources.keys()
        self.mapping = TableMapping(left_out=sorted(left_out), id=id_name)
        self.mapping.forms, self.mapping.outliers = (
            {**stored.forms, **answers.forms},
            [*stored.outliers],
        )
        self.report = ConformanceReport()
        self.mappers: dict[int, ColumnMapper] = {}
        self._absent: list[str] = []
        self._sources = {name: self._known_source(name) for name in columns}
        expected = {id_name, *declared, *stored.columns, *(needed or ())}
        for name, column in columns.items():
            if name in expected or self._sources[name]:  # Only some REDCap projects have visits.
                self._match(column)
        included = {rules.source for rules in self.mapping.columns.values()} - columns.keys()
        self.mapping.left_out = [name for name in self.mapping.left_out if name not in included]
        visits = visit_columns(dictionary)
        self.untyped = {
            name
            for name in visits.keys() & self.mapping.columns.keys()
            if name not in declared or declared[name].kind == "text"
        }
        sources = {n: self._sources.get(n) or self._known_source(n) for n in (person, *visits) if n}
        self._key = {
            n: self._names.index(s) for n, s in sources.items() if s and sources.get(person)
        }
        has_key = len(self._key) > 1 and self._key.keys() <= self.mapping.columns.keys()
        self.key = tuple(self._key) if has_key else ()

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
            if not (
                columns[name].unit or columns[name].note or unit_in_brackets(columns[name].title)
            ):
                raise TableError(f"cannot convert {name!r}: the dictionary gives it no unit")
        for name in answers.sources.values():
            if name not in self._names:
                raise TableError(f"the file has no column {name!r}: {', '.join(self._names)}")
        forms = dict.fromkeys(column.form for column in self._dictionary.columns if column.form)
        for name, frequency in answers.forms.items():
            if self._dictionary.once:
                raise TableError(
                    "--form does not apply: the dictionary lists its once-only columns"
                )
            if name not in forms or frequency not in FORM_FREQUENCIES:
                raise TableError(
                    f"--form must be FORM=once or FORM=repeated, got {name}={frequency}; the "
                    f"dictionary's forms are: {', '.join(forms) or 'none'}"
                )

    def _known_source(self, name: str) -> str | None:
        if name in self._answers.sources:
            return self._answers.sources[name]
        earlier = self._stored.columns.get(name)
        candidates = (earlier.source if earlier else name, name, self._headings.get(name) or name)
        free = set(self._names).difference(self._answers.sources.values())
        return next((source for source in candidates if source in free), None)

    def _match(self, column: PublicColumn) -> None:
        name, known = column.name, self._sources[column.name]
        unused = sorted(set(self._names) - {"", *self._sources.values()})
        similar = [] if known else [heading for heading in unused if _is_variant(heading, column)]
        source = self._sources[name] = similar[0] if len(similar) == 1 else known
        is_needed = column.required or name in (self.mapping.id, *self._dictionary.visit)
        if name in self.mapping.left_out or {name, source} & self._options.leave_out:
            if is_needed:
                raise TableError(f"cannot leave out {name!r}: the study requires it")
            # The heading keeps the column out of an import without the dictionary too.
            heading = name if source is None or source in self._sources else source
            self.mapping.left_out = sorted({name, heading, *self.mapping.left_out})
        elif source is None and not is_needed and self._is_not_exported(name, unused):
            self._absent.append(name)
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

    def _is_not_exported(self, name: str, unused: Collection[str]) -> bool:
        """Return whether a REDCap export omits a field, and has no column that could be it."""
        is_optional = (
            self._is_import and self._dictionary.is_redcap and name not in self._stored.columns
        )
        return is_optional and all(
            h in self._headings or _REDCAP_METADATA.search(h) for h in unused
        )

    def _add_mapper(self, column: PublicColumn, source: str) -> None:
        name, position = column.name, self._names.index(source)
        if self._names.count(source) > 1:
            raise TableError(f"{self._form.source.path.name}: duplicate column {source!r}")
        if other := self.mappers.get(position):
            raise TableError(f"column {source!r} cannot be both {other.column.name} and {name}")
        rules = ColumnMapping(source, coding_digest(column))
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
        propose_unit = self._dictionary.is_redcap and not earlier
        self.mappers[position] = ColumnMapper(
            column, rules, self._answers, decimal, unit, propose_unit=propose_unit
        )

    def _rows(self) -> Iterator[tuple[int, list[tuple[ColumnMapper, str]]]]:
        for line, row in self._form.source.iter_numbered_rows(self._form.layout):
            if self._answers.lines is None or line in self._answers.lines:
                yield line, [(m, normalize_nfc(row[at].strip())) for at, m in self.mappers.items()]

    def write(self, path: Path, earlier: EarlierVisits | None = None) -> None:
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
        if absent := abbreviate_names(self._absent):
            self.report.notes.append(ImportNote.warning(f"the export lacks the fields {absent}"))
        rows = StudyRows(
            self._form,
            self._dictionary,
            self.mappers,
            self._key,
            self.mapping,
            self.report,
            self._is_import,
            earlier if self.key else None,
            self._answers.lines,
        )
        with path.open("w", newline="", encoding="utf-8") as file:
            writer = csv.writer(file)
            writer.writerow(mapper.column.name for mapper in self.mappers.values())
            for row in rows:
                writer.writerow(row if any(row) else ["."] * len(row))  # Blank rows are skipped.


def _words(heading: str) -> list[str]:
    return re.findall(r"[^\W_]+", BRACKETS.sub("", heading).casefold())


def _is_variant(heading: str, column: PublicColumn) -> bool:
    """Return whether a heading is a column's name or title, apart from spelling and a unit."""
    words = _words(heading)
    forms = {"".join(words)}
    if words and find_conversion(words[-1], column.unit):
        forms.add("".join(words[:-1]))
    return any("".join(_words(name)) in forms - {""} for name in (column.name, column.title))
