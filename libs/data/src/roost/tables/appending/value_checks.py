"""Warning of appended values that may be missing-value codes, or in another unit."""

from collections.abc import Collection, Iterable, Mapping
from itertools import islice

from roost.tables.appending.columns import Values, is_present
from roost.tables.appending.new_rows import NewRows
from roost.tables.appending.stored_rows import StoredRows
from roost.tables.diagnostics import ImportNote
from roost.tables.importing.quality_checks import sentinel_notes, stored_notes
from roost.tables.input_ranges import MAX_DEVIATIONS
from roost.tables.parsing.columns import Column
from roost.tables.schemas.merge import mean_and_scale
from roost.wire.name_lists import quote_names


def check_values(stored: StoredRows, new: NewRows, exempt: Collection[str]) -> list[ImportNote]:
    """Return the notes on the new values. Those of `exempt` columns may have any range."""
    columns = [*new.columns.values()]
    names = [n for n, e in stored.columns.items() if e["kind"] == "number" and n not in exempt]
    # The whole table is read only for values that are far outside its first block.
    outliers = _find_outliers(islice(stored.blocks(names), 1), new, names)
    if outliers:
        outliers = _find_outliers(stored.blocks(outliers), new, outliers)
    notes = [*stored_notes(columns, ["constant"]), *sentinel_notes(columns), *outliers.values()]
    if notes:
        text = "these values are stored; to correct them, import all rows with --replace"
        notes.append(ImportNote(text))
    filled = (n for n, entry in stored.columns.items() if entry["kind"] != "empty")
    blank = [name for name in filled if not any(map(is_present, new.values[name]))]
    if blank and len(new) - new.restated > 1:
        notes.append(ImportNote.warning(f"blank in every new row: {quote_names(blank)}"))
    return notes


def _find_outliers(
    blocks: Iterable[Mapping[str, Values]], new: NewRows, names: Collection[str]
) -> dict[str, ImportNote]:
    """Return a warning for each column with new values far outside those in the blocks."""
    columns = [Column(name, "number", needs_float64=True) for name in names]
    for block in blocks:
        for column in columns:
            column.update_statistics(tuple(block[column.name]))
    notes = {}
    for column in (column for column in columns if column.count):
        mean, scale = mean_and_scale([{"count": column.count, **column.statistics()}])
        low = min(column.minimum, mean - MAX_DEVIATIONS * scale)
        high = max(column.maximum, mean + MAX_DEVIATIONS * scale)
        if far := [value for value in new.values[column.name] if value < low or value > high]:
            notes[column.name] = ImportNote.warning(
                f"{column.name!r} is {far[0]:g}, far outside the stored values "
                f"({column.minimum:g} to {column.maximum:g}; {len(far):,} of "
                f"{len(new) - new.restated:,} rows are affected); check the unit and "
                "missing-value codes"
            )
    return notes
