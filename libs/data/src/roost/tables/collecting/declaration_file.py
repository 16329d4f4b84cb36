"""The sample declaration in `DATASET.mapping.json`, and its fit with the table (TABLE-050)."""

import json
from pathlib import Path
from typing import Any

from roost.tables import folder as files
from roost.tables.appending.appender import inspect_table
from roost.tables.appending.settings import AppendSettings
from roost.tables.appending.versions import has_data
from roost.tables.collecting.column_changes import ColumnChanges
from roost.tables.collecting.sample_declaration import SampleDeclaration
from roost.tables.diagnostics import TableError
from roost.tables.history import copy_owner
from roost.tables.mappings.stored_mapping import SAMPLES_KEY, load_mapping, mapping_file
from roost.wire.name_lists import quote_names


def _read(file: Path) -> dict[str, Any]:
    try:
        return dict(json.loads(file.read_bytes()).items())
    except FileNotFoundError:
        return {"v": 1}
    except (ValueError, AttributeError, RecursionError) as error:
        raise TableError(f"{file} is not a JSON object ({error}); correct it") from error


def load_declaration(folder: Path) -> SampleDeclaration | None:
    """Return a dataset's declaration, or None if it has none.

    Raises:
        TableError: If the file is invalid.
        OSError: If it cannot be read.
    """
    file = mapping_file(folder)
    document = _read(file).get(SAMPLES_KEY)
    load_mapping(folder)  # It refuses a key that was put beside the declaration.
    try:
        return None if document is None else SampleDeclaration.from_json(document)
    except TableError as error:
        raise TableError(f"{file}: {error}") from error


def save_declaration(folder: Path, declaration: SampleDeclaration) -> None:
    """Store a declaration atomically, and keep the rest of the mapping."""
    file = mapping_file(folder)
    with files.staging_directory(folder) as staging:
        staged = Path(staging, file.name)
        staged.touch(mode=0o600)
        files.write_json(staged, _read(file) | {SAMPLES_KEY: declaration.to_json()})
        copy_owner(file.parent, staged)
        files.install_file(staged, file)


def explain_fixed_columns(folder: Path) -> str:
    """Return how an owner can collect other columns than those of a stored table."""
    return (
        f"stored rows cannot gain a column or change its type, so collect into another --dataset, "
        f"or delete {folder} and train a new model"
    )


def check_table(
    folder: Path, declaration: SampleDeclaration, current: SampleDeclaration | None = None
) -> None:
    """Raise `TableError` if the dataset has a table with other columns than the declaration.

    The declaration may rename or drop the inputs of the `current` one.
    """
    if not (declaration.store and has_data(folder)):
        return
    stored, (label, predict) = inspect_table(folder, AppendSettings()), declaration.label_column
    mapping, declared = load_mapping(folder), declaration.columns
    if mapping.reference:  # Its dictionary checks each row.
        return
    kinds = {name: entry["kind"] for name, entry in stored.columns.items() if name != stored.label}
    changes = ColumnChanges.between(current, declaration)
    kinds, entries = changes.apply(kinds), changes.apply(stored.columns)
    kinds |= {mapping.id: "words"} if mapping.id else {}
    stored_predict = stored.description.get("output", {}).get("kind")
    differences = [
        f"has the label {stored.label!r}, not {label!r}" * (changes.rename(stored.label) != label),
        f"predicts {stored_predict}, not {predict}" * (stored_predict != predict),
        *(
            f"{verb} {quote_names(sorted(names))}"
            for verb, names in (
                ("also has the input", kinds.keys() - declared.keys()),
                ("lacks the input", declared.keys() - kinds.keys()),
            )
            if names
        ),
        *(
            f"has {name!r} as {kind}, not {declared[name]}"
            for name, kind in kinds.items()
            if kind in ("number", "words", "yes/no") and declared.get(name, kind) != kind
        ),
        *(
            f"has {name!r} in {stored_unit}, not {unit}"
            for name, unit in declaration.units.items()
            if (stored_unit := entries.get(name, {}).get("unit", unit)) != unit
        ),
    ]
    if difference := next(filter(None, differences), ""):
        raise TableError(
            f"the table {folder.name!r} {difference}; undo the change to {mapping_file(folder)}. "
            f"Otherwise: {explain_fixed_columns(folder)}"
        )
