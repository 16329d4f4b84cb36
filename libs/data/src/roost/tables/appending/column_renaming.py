"""Renaming and dropping the columns of a stored table, without changing its rows (TABLE-061)."""

import shutil
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from roost.tables import folder as files
from roost.tables.appending import versions
from roost.tables.appending.arrays import StoredArray, write_matrix
from roost.tables.appending.columns import Entry
from roost.tables.appending.stored_rows import StoredRows
from roost.tables.diagnostics import TableError
from roost.tables.history import TableHistory, copy_owner, lock_table
from roost.tables.mappings.stored_mapping import load_mapping, mapping_file

Names = Mapping[str, str | None]
"""The new name of each changed column; None drops the column."""


def rename_columns(folder: Path, names: Names) -> None:
    """Change a table's columns atomically. After a crash, a second call finishes the change.

    Raises:
        TableError: If the table is damaged, or no input with values would remain.
        OSError: If the folder cannot be written.
    """
    with files.naming_full_disk(folder), lock_table(folder):
        versions.recover(folder)
        stored, mapping = StoredRows(folder, "empty"), load_mapping(folder)
        with TemporaryDirectory(dir=files.history_directory(folder)) as scratch:
            if names.keys() & stored.columns.keys():
                _replace_table(stored, names, Path(scratch, "table"))
            mapping.types = {new: v for k, v in mapping.types.items() if (new := names.get(k, k))}
            mapping.units = {new: v for k, v in mapping.units.items() if (new := names.get(k, k))}
            if label := mapping.options.get("label"):
                mapping.options["label"] = names.get(label, label)
            if words := mapping.options.get("words"):
                mapping.options["words"] = _rename(words, names)
            mapping.save(mapping_file(folder), Path(scratch))
            copy_owner(files.history_directory(folder), mapping_file(folder))


def _rename(columns: Iterable[str], names: Names) -> list[str]:
    return [new for column in columns if (new := names.get(column, column))]


def _replace_table(stored: StoredRows, names: Names, staged: Path) -> None:
    folder, table = stored.folder, dict(stored.description)
    staged.mkdir()
    for name in (*files.LABELS, files.SUBJECTS, files.ANALYSIS_SUBJECTS):
        if (folder / name).exists():
            shutil.copyfile(folder / name, staged / name)
    table["inputs"] = _copy_columns(stored.features, table["inputs"], names, staged)
    table["output"] = table["output"] | {"name": names.get(stored.label, stored.label)}
    if "empty" in table:
        table["empty"] = _rename(table["empty"], names)
    files.write_json(staged / files.DESCRIPTION, table)
    entries = None
    if stored.analysis:
        entries = _copy_columns(stored.analysis, [*stored.columns.values()], names, staged)
    people = len({*stored.people}) or None
    snapshot = files.write_analysis_metadata(staged, stored.rows, people, entries)
    history = TableHistory.load(folder, stored.snapshot)
    history.rounded = _rename(history.rounded, names)
    history.save(folder, snapshot)
    versions.commit(staged, folder)
    versions.delete_old_versions(folder, snapshot)


def _copy_columns(
    source: StoredArray, entries: Sequence[Entry], names: Names, staged: Path
) -> list[Entry]:
    """Write the columns that stay to the staged table, and return their renamed entries."""
    kept = {
        index: entry | {"name": name}
        for index, entry in enumerate(entries)
        if (name := names.get(entry["name"], entry["name"]))
    }
    if not kept:
        raise TableError("no input with stored values would remain; keep one")
    blocks = ([block[index :: source.width] for index in kept] for block in source.blocks())
    write_matrix(staged / source.path.name, source.kind, len(kept), blocks)
    return [*kept.values()]
