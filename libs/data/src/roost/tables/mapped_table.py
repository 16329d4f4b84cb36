"""Reading any file or DataFrame under a dataset's stored mapping."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from roost.tables.diagnostics import AmbiguousTableError, ImportNote, TableError
from roost.tables.dictionary.importer import convert_export, declared_format
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.dictionary.report import SkippedRows
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.dictionary.visits import EarlierVisits
from roost.tables.importing.importer import normalize_options
from roost.tables.inference.reader import (
    ReadOptions,
    RowBatchSink,
    TableFormat,
    detect_format,
    detect_layout,
    feed_rows,
)
from roost.tables.inference.table_source import TableInput, TableSource
from roost.tables.mappings.changes import find_conflicts
from roost.tables.mappings.stored_mapping import TableMapping, load_mapping
from roost.tables.mappings.stored_options import expect_headings, open_with_mapping
from roost.tables.public_columns import DataDictionary
from roost.wire.name_lists import quote_names


@dataclass(frozen=True)
class MappedTable:
    """A table with a dataset's column names, types, codes and units.

    Attributes:
        form: The format of the mapped rows, which are in the CSV file `form.source.path`.
        options: The options for reading that file, including the stored roles.
        source: The table as it was given. `source.account(source_form)` counts its lines.
        source_form: Its format, which is `form` if the dataset has no dictionary.
        mapping: The dataset's mapping, with any proposals. It is not saved.
        notes: The findings to report.
        proposals: The dictionary rules that were applied but that the owner has not confirmed.
        key: The columns that identify a row, the person first; empty if the table has no visits.
        skipped: The rows with an unknown category, if the answers allow them.
    """

    form: TableFormat
    options: ReadOptions
    source: TableSource
    source_form: TableFormat
    mapping: TableMapping
    notes: list[ImportNote]
    proposals: list[str]
    key: tuple[str, ...] = ()
    skipped: SkippedRows = field(default_factory=SkippedRows)

    def feed(self, sink: RowBatchSink) -> None:
        """Pass the parsed rows to a consumer."""
        if not feed_rows(self.form, self.options, sink):
            raise TableError(f"{self.source.path.name} changed while it was being read")


# Stored: 0.3.0, for `dictionary`.
@contextmanager
def open_mapped_table(
    table: TableInput,
    dataset: Path | TableMapping,
    options: ReadOptions | None = None,
    *,
    columns: Collection[str] | None = None,
    dictionary: DataDictionary | None = None,
    answers: MappingAnswers | None = None,
    earlier: EarlierVisits | None = None,
) -> Iterator[MappedTable]:
    """Read a file or DataFrame as a dataset's import did, without changing the dataset.

    Args:
        table: The file or DataFrame.
        dataset: The dataset's folder, or a mapping, which may be empty.
        options: Options that override the stored ones.
        columns: The dataset's columns that are needed; None means all. Others are not checked.
            With `columns`, eligibility criteria do not apply, so every row is kept.
        dictionary: Replaces the stored dictionary. Earlier releases stored only its name, which is
            `load_mapping(folder).reference`, so their datasets need this argument.
        answers: Further answers about the dictionary's columns, codes and units.
        earlier: For an append, the stored visits. Those that complete the file follow its rows.

    Raises:
        TableError: If the table is ambiguous, or a needed column is absent or does not fit.
        OSError: If the file cannot be read.
    """
    stored = load_mapping(dataset) if isinstance(dataset, Path) else dataset
    dictionary = dictionary or stored_dictionary(stored)
    if stored.reference and dictionary is None:
        raise TableError(
            f"the dataset's dictionary ({stored.reference}) is not stored with it; specify it with "
            "--dictionary"
        )
    answers = answers or MappingAnswers()
    sources = (rules.source for rules in stored.columns.values())
    headings = {*stored.headings, *(sources if dictionary else columns or ())}
    renamed = {heading.casefold() for heading in answers.sources.values()}
    options = expect_headings(
        options or ReadOptions(), {h for h in headings if h.casefold() not in renamed}
    )
    with open_with_mapping(table, stored, options) as source:
        if dictionary is None:
            yield _check_types(source, stored, columns)
            return
        rules = stored
        if columns is not None:
            rules = replace(stored, id="", left_out=[])
            source.options = replace(source.options, id="", missing_ids=None)
        with TemporaryDirectory(prefix="roost-table-") as staging:
            original, mapper, converted = convert_export(
                source, dictionary, rules, answers, Path(staging), needed=columns, earlier=earlier
            )
            form, reading = declared_format(converted, mapper, source.options)
            mapping = replace(
                stored,
                columns=stored.columns | mapper.mapping.columns,
                forms=mapper.mapping.forms,
                outliers=mapper.mapping.outliers,
            )
            notes, proposals = source.notes(original) + mapper.report.notes, mapper.report.proposals
            yield MappedTable(
                form,
                reading,
                source,
                original,
                mapping,
                notes,
                proposals,
                mapper.key,
                mapper.report.skipped,
            )


def stored_dictionary(mapping: TableMapping) -> DataDictionary | None:
    """Return the dictionary in a mapping; None if it contains none."""
    if not mapping.dictionary:
        return None
    reference = "" if mapping.reference == "file" else mapping.reference
    return replace(parse_table_schema(mapping.dictionary), reference=reference)


def has_mapped_columns(table: TableInput, mapping: TableMapping, options: ReadOptions) -> bool:
    """Return whether a table has most of the columns that a mapping reads."""
    with suppress(TableError), open_with_mapping(table, mapping, options) as source:
        names = detect_layout(source.path, source.options, mapping.headings).names
        return 2 * len(mapping.headings & set(names)) > len(mapping.headings)
    return False


def _check_types(
    source: TableSource, stored: TableMapping, columns: Collection[str] | None
) -> MappedTable:
    options, file = normalize_options(source.options), source.path.name
    if columns is None:
        unused = {*(stored.options.get("leave_out") or ()), *options.leave_out}
        columns = [n for n, kind in stored.types.items() if kind != "text" and n not in unused]
        columns += [options.id or stored.id] if stored.id else []
    needed = frozenset(columns)
    form = detect_format(source.path, options, thorough=True, only=needed or None, known=needed)
    names = [form.name(at) for at in range(len(form.columns))]
    if absent := sorted(needed.difference(names)):
        raise TableError(f"{file} has no column {quote_names(absent)}; it has {quote_names(names)}")
    if form.questions:
        raise AmbiguousTableError(file, form.questions)
    if conflicts := "; ".join(find_conflicts(stored, form, needed)):
        raise TableError(f"{file} does not fit the dataset: {conflicts}; correct the file")
    return MappedTable(form, options, source, form, stored, source.notes(form), [])
