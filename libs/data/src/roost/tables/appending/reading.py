"""Reading a file for an append, under the table's mapping, types and roles."""

from dataclasses import replace

from roost.tables.appending.stored_rows import StoredRows
from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.dictionary.table_schema import format_table_schema
from roost.tables.inference.reader import ReadOptions
from roost.tables.mapped_table import MappedTable
from roost.tables.mappings.stored_mapping import TableMapping
from roost.tables.mappings.stored_options import record_options
from roost.tables.public_columns import DataDictionary
from roost.wire.name_lists import quote_names

_FILE_ANSWERS = ("decimal", "century", "missing_ids", "footnotes", "value_labels")
_CELL_ANSWERS = (
    "missing",
    "not_missing",
    "others_missing",
    "drop_marks",
    "limits",
    "words",
    "dates",
)


def check_roles(stored: StoredRows, mapping: TableMapping, options: ReadOptions) -> None:
    """Reject options, or edits of the mapping, that would change the role of a column."""
    features = {entry["name"] for entry in stored.description.get("inputs", ())}
    changed = (options.leave_out & stored.columns.keys()) | (options.analysis_only & features)
    if options.label != stored.label:
        changed |= {options.label or stored.label}
    if options.id.casefold() != mapping.id.casefold() or bool(options.id) != bool(stored.people):
        changed |= {options.id or mapping.id}
    if changed:
        raise TableError(
            f"--append cannot change the role of {quote_names(sorted(changed))}; import all rows "
            "with --replace"
        )


def file_notes(mapped: MappedTable, stored: StoredRows) -> list[ImportNote]:
    """Return the reader's notes, and those on what the mapping does not cover."""
    notes, mapping = [*mapped.notes], mapped.mapping
    known = {"", *mapping.types, *stored.columns, *mapped.options.leave_out}
    extra = [name for name in mapped.form.layout.names if name not in known]
    if extra:
        notes.append(ImportNote(f"left out, because the table lacks them: {quote_names(extra)}"))
    # Stored: 0.3.0
    if not (mapping.checksum or mapping.reference):
        text = "an earlier release imported this table without storing options such as --missing"
        notes.append(ImportNote(f"{text}; appends use only those that you give from now on"))
    return notes


def updated_mapping(mapped: MappedTable, dictionary: DataDictionary | None) -> TableMapping:
    """Return the mapping with the answers that this file needed."""
    mapping = mapped.mapping
    recorded = record_options(mapped.source, mapped.source_form)
    keys = _FILE_ANSWERS if dictionary else _FILE_ANSWERS + _CELL_ANSWERS
    options = mapping.options | {key: recorded[key] for key in keys if recorded.get(key)}
    if dictionary:
        schema = mapping.dictionary or format_table_schema(dictionary)
        return replace(mapping, options=options, dictionary=schema)
    types = {c.name: c.kind for c in mapped.form.columns if mapping.types.get(c.name) == "empty"}
    return replace(mapping, options=options, types=mapping.types | types)
