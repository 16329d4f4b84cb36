"""Reading a data dictionary from a file in either supported format."""

import csv
import io
import json
from pathlib import Path
from typing import Any, Final

from roost.tables.diagnostics import TableError
from roost.tables.dictionary.redcap import convert_redcap
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.files.text_encoding import find_encoding
from roost.tables.public_columns import DataDictionary
from roost.wire.notes import NoteCallback

MAX_FILE_MB: Final = 4
_TOO_LARGE: Final = f"it is too large: a dictionary has at most {MAX_FILE_MB} MB"


def read_dictionary(path: Path, warn: NoteCallback = lambda _: None) -> DataDictionary:
    """Read a Frictionless Table Schema or a REDCap data dictionary; `warn` gets the omissions.

    Raises:
        TableError: If the file is neither, or is invalid.
        OSError: If it cannot be read.
    """
    try:
        dictionary = parse_table_schema(_unpack(_load(path, warn), path.parent, warn), warn)
    except (TableError, ValueError, RecursionError, csv.Error) as error:
        raise TableError(f"cannot read the dictionary {path.name}: {error}") from error
    for column in dictionary.columns:
        if column.kind == "text" and column.name not in (dictionary.id, *dictionary.visit):
            warn(f"{column.name} is free text, which is not imported; list its categories")
    return dictionary


def _load(path: Path, warn: NoteCallback) -> Any:
    if path.stat().st_size > MAX_FILE_MB * 10**6:
        raise TableError(_TOO_LARGE)
    text = path.read_text(find_encoding(path, set())).lstrip("\ufeff")
    if path.suffix.lower() in (".yaml", ".yml"):
        return _parse_yaml(text)
    is_json = path.suffix == ".json" or text.lstrip().startswith("{")
    return json.loads(text) if is_json else convert_redcap(text, warn)


def _parse_yaml(text: str) -> Any:
    """Parse YAML 1.2, in which `no` is text, into JSON's types."""
    try:
        from ruamel.yaml import YAML  # noqa: PLC0415 - an extra
        from ruamel.yaml.error import YAMLError  # noqa: PLC0415 - an extra
    except ImportError:
        raise TableError(
            "YAML needs a reader: pip install ruamel.yaml, or save it as JSON"
        ) from None
    expanded = io.StringIO()
    try:
        for part in json.JSONEncoder(default=str).iterencode(
            YAML(typ="safe", pure=True).load(text)
        ):
            expanded.write(part)
            if expanded.tell() > MAX_FILE_MB * 10**6:  # Aliases can grow exponentially.
                raise TableError(_TOO_LARGE)
    except (YAMLError, TypeError) as error:
        raise TableError(f"invalid YAML: {error}") from error
    return json.loads(expanded.getvalue())


def _unpack(document: Any, folder: Path, warn: NoteCallback) -> Any:
    """Return the Table Schema of a data package or a resource, or else the document itself."""
    if not isinstance(document, dict) or "fields" in document:
        return document
    resources = document.get("resources")
    resources = resources if isinstance(resources, list) else [document]
    tables = [table for table in resources if isinstance(table, dict) and "schema" in table]
    schema = tables[0]["schema"] if tables else document
    if any(table["schema"] != schema for table in tables):
        names = ", ".join(str(table.get("name")) for table in tables)
        raise TableError(f"the package describes several tables ({names:.200}); keep only one")
    if not isinstance(schema, str):
        return schema
    file = (folder / schema).resolve()
    if not (file.is_relative_to(folder.resolve()) and file.is_file()):
        raise TableError(
            f"its schema {schema!r:.200} is not in its folder; specify that file instead"
        )
    return _load(file, warn)
