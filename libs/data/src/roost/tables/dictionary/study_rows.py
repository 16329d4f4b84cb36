"""Applying the rules that span an export's cells and rows (rules DICT-017 to DICT-019)."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from shlex import quote
from typing import Final

from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.dictionary.checkboxes import UnansweredCheckboxes
from roost.tables.dictionary.column_mapper import CellMismatchError, ColumnMapper, OutOfRangeError
from roost.tables.dictionary.eligibility import Eligibility
from roost.tables.dictionary.mapping import TableMapping
from roost.tables.dictionary.report import ConformanceReport, Mismatch
from roost.tables.dictionary.visits import EarlierVisits, PersonValues
from roost.tables.importing.person_ids import normalize_id
from roost.tables.inference.reader import TableFormat
from roost.tables.parsing.categories import normalize_nfc
from roost.tables.parsing.numbers import is_missing
from roost.tables.public_columns import DataDictionary
from roost.wire.name_lists import abbreviate_names

_NAMES_SHOWN: Final = 6


@dataclass
class _Row:
    """A converted row, with the findings that count only if it is eligible.

    A row that an earlier import stored has line 0.
    """

    line: int
    values: dict[str, str]
    person: str = ""
    mismatches: dict[str, Mismatch] = field(default_factory=dict)
    outliers: list[Mismatch] = field(default_factory=list)
    blank: set[str] = field(default_factory=set)


@dataclass
class StudyRows:
    """The converted rows of an export.

    Attributes:
        form: The export's format.
        dictionary: The study's dictionary.
        mappers: The resolved converters, by position in the export.
        key: The positions of the person's column and then the visit columns, by name.
        mapping: Receives the decisions about forms and outliers.
        report: Receives the findings.
        is_import: Whether eligibility and the key are enforced; predictions keep every row.
        earlier: The stored visits, which complete the export; None unless it is appended.
        lines: The only lines whose rows are converted; None converts all.
    """

    form: TableFormat
    dictionary: DataDictionary
    mappers: Mapping[int, ColumnMapper]
    key: Mapping[str, int]
    mapping: TableMapping
    report: ConformanceReport
    is_import: bool
    earlier: EarlierVisits | None = None
    lines: Collection[int] | None = None

    def __post_init__(self) -> None:
        self._columns = {mapper.column.name: mapper.column for mapper in self.mappers.values()}
        self._checkboxes = UnansweredCheckboxes(
            self.form.layout.names, self.mappers, self.dictionary
        )

    def __iter__(self) -> Iterator[list[str]]:
        if any(mapper.unknown for mapper in self.mappers.values()):
            self._find_unknown_categories()
        rows = self._apply_once_only()
        if self.is_import and not self.report.questions:
            rows = self._select_eligible(rows) if self.dictionary.eligibility else rows
            rows = self._check_key(rows) if len(self.key) > 1 else rows
        first: dict[str, Mismatch] = {}
        counts = Counter[str]()
        for row in rows:
            for mismatch in row.mismatches.values():
                self.report.add(mismatch)
            for outlier in row.outliers:
                first.setdefault(outlier.column, outlier)
                counts[outlier.column] += 1
            yield [row.values[name] for name in self._columns]
        for name, outlier in first.items():
            self._report_outliers(outlier, counts[name])
        self.report.notes += self._checkboxes.notes()

    def _source_rows(self) -> Iterator[tuple[int, list[str]]]:
        rows = self.form.source.iter_numbered_rows(self.form.layout)
        return (row for row in rows if self.lines is None or row[0] in self.lines)

    def _person(self, cells: list[str]) -> str:
        person = cells[next(iter(self.key.values()))].strip() if self.key else ""
        return "" if is_missing(person) else normalize_id(person)

    def _is_shared(self, name: str) -> bool:
        """Return whether a person's other visits may take their value of a column from one row."""
        form = self._columns[name].form
        return name in self.dictionary.once or self.mapping.forms.get(form) == "once"

    def _find_unknown_categories(self) -> None:
        """Report the rows with an unknown category, and the visits that may depend on them."""
        skipped, lines, people = self.report.skipped, set[int](), set[str]()
        shared = set(filter(self._is_shared, self._columns))
        for line, cells in self._source_rows():
            for at, mapper in self.mappers.items():
                if (cell := normalize_nfc(cells[at].strip())) in mapper.unknown:
                    skipped.values.setdefault(mapper.column.name, set()).add(cell[:80])
                    lines.add(line)
                    if mapper.column.name in shared or (self.is_import and shared):
                        people.add(self._person(cells))
        people.discard("")
        for index, (line, cells) in enumerate(self._source_rows()):
            if line in lines or self._person(cells) in people:
                skipped.lines[index] = line

    def _convert(self) -> Iterator[_Row]:
        for index, (line, cells) in enumerate(self._source_rows()):
            if self.is_import and index in self.report.skipped.lines:
                continue
            row = _Row(line, {name: cells[at].strip() for name, at in self.key.items()})
            unanswered = set(self._checkboxes.missing_columns(cells))
            for at, mapper in self.mappers.items():
                name = mapper.column.name
                cell = "" if name in unanswered else normalize_nfc(cells[at].strip())
                try:
                    row.values[name] = mapper.convert("" if cell in mapper.unknown else cell)
                except CellMismatchError as error:
                    mismatch = Mismatch(line, name, cell[:80], str(error))
                    if self.dictionary.is_redcap and isinstance(error, OutOfRangeError):
                        row.values[name] = error.value
                        row.outliers.append(mismatch)
                    elif mapper.may_skip_rows and not (self.is_import or self._is_shared(name)):
                        row.values[name] = ""
                        self.report.skipped.unreadable.setdefault(index, mismatch)
                    else:
                        row.values[name], row.mismatches[name] = "", mismatch
                        if mapper.is_declared_missing(cell):
                            row.blank.add(name)
            if self.key and not is_missing(person := row.values[next(iter(self.key))]):
                row.person = normalize_id(person)
            yield row
        for values in self.earlier.omitted if self.earlier else ():
            yield _Row(0, dict.fromkeys(self._columns, "") | values, values[self.mapping.id])

    def _find_once_only(self) -> tuple[list[str], PersonValues]:
        """Return the once-only columns, and propose the forms that nobody has decided on."""
        declared = [self._columns[name] for name in self.dictionary.once if name in self._columns]
        decided, forms = self.mapping.forms, defaultdict[str, list[str]](list)
        for name, column in self._columns.items():
            default = "once" if column.form and len(self.key) > 1 else ""
            if (
                not (self.dictionary.once or name in self.key)
                and decided.get(column.form, default) == "once"
            ):
                forms[column.form].append(name)
        candidates = declared or [self._columns[name] for names in forms.values() for name in names]
        if self.earlier and (candidates or self.dictionary.eligibility):
            once = [c.name for c in candidates if declared or c.form in decided]
            self.earlier.match((r.values for r in self._convert() if r.person), [*self.key], once)
        people = PersonValues(candidates)
        for row in self._convert() if candidates and self.key else ():
            if row.person:
                people.add(row.person, row.values)
        for form, names in forms.items():
            if form not in decided and (frequency := people.frequency(form)):
                decided[form] = frequency
                if frequency == "once":
                    self.report.proposals.append(
                        f"form {form}: apply {abbreviate_names(names, _NAMES_SHOWN)} to all of a "
                        f"person's rows (otherwise use --form {quote(f'{form}=repeated')})"
                    )
        return [c.name for c in candidates if declared or decided.get(c.form) == "once"], people

    def _apply_once_only(self) -> Iterator[_Row]:
        names, people = self._find_once_only()
        gaps = Counter[str]()
        for row in self._convert():
            for name in names:
                value = people.get(row.person, name)
                if value:
                    row.values[name] = value
                    if name in row.blank:
                        del row.mismatches[name]
                elif value is None and self.is_import and row.line and row.values[name]:
                    problem = "differs from this person's other rows, but is recorded only once"
                    if not self.dictionary.once:
                        problem += f" (see --form {quote(f'{self._columns[name].form}=repeated')})"
                    row.mismatches[name] = Mismatch(row.line, name, row.values[name], problem)
            gaps.update(name for name in names if not (self.is_import or row.values[name]))
            yield row
        self.report.notes += (
            ImportNote.warning(
                f"rows without the once-only {name!r}: {count:,}; include each person's "
                "first visit, or the model treats it as missing"
            )
            for name, count in gaps.items()
        )

    def _select_eligible(self, rows: Iterator[_Row]) -> Iterator[_Row]:
        criteria, total, incomplete = Eligibility(self.dictionary), 0, 0
        if absent := criteria.columns.keys() - self._columns.keys():
            raise TableError(f"the study's eligibility criteria need the column {min(absent)!r}")
        for row in rows:
            total += bool(row.line)
            if row.mismatches.keys() & criteria.columns.keys() or criteria.admits(row.values):
                yield row
            else:
                if self.earlier:
                    self.earlier.exclude(row.values)
                if row.line:
                    self.report.ineligible += 1
                    incomplete += not all(row.values[name] for name in criteria.columns)
        self.report.eligibility = (
            f"eligibility: {self.dictionary.eligibility} excludes {self.report.ineligible:,} of "
            f"{total:,} rows" + (f" ({incomplete:,} with a missing value)" if incomplete else "")
        )
        if self.report.ineligible:
            self.report.notes.append(ImportNote(self.report.eligibility))

    def _check_key(self, rows: Iterator[_Row]) -> Iterator[_Row]:
        _, *visit = self.key
        lines: dict[tuple[str, ...], int] = {}
        for row in rows:
            key = (row.person, *(row.values[name] for name in visit))
            is_valid = row.person and row.mismatches.keys().isdisjoint(self.key)
            if is_valid and (first := lines.setdefault(key, row.line)) != row.line:
                problem = f"repeats the person and visit of line {first}"
                self.report.add(Mismatch(row.line, self.mapping.id, row.person[:80], problem))
            yield row

    def _report_outliers(self, first: Mismatch, count: int) -> None:
        name = first.column
        values = (
            f"{count:,} value{'s' * (count > 1)} outside REDCap's range (line {first.line}: "
            f"{first.value!r} {first.problem})"
        )
        if self.is_import and name not in self.mapping.outliers:
            self.mapping.outliers.append(name)
            self.report.proposals.append(f"{name}: keep {values}")
        self.report.notes.append(ImportNote.warning(f"{name} has {values}"))
