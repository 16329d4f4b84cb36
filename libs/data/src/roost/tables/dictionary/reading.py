"""Reading a data dictionary from a file in either supported format."""

import csv
import json
from collections.abc import Callable
from pathlib import Path
from typing import Final

from roost.tables.diagnostics import TableError
from roost.tables.dictionary.redcap import convert_redcap
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.files.text_encoding import find_encoding
from roost.tables.public_columns import DataDictionary

MAX_FILE_MB: Final = 4


def read_dictionary(path: Path, warn: Callable[[str], None] = lambda _: None) -> DataDictionary:
    """Read a Frictionless Table Schema or a REDCap data dictionary; `warn` gets the omissions.

    Raises:
        TableError: If the file is neither, or is invalid.
        OSError: If it cannot be read.
    """
    if path.stat().st_size > MAX_FILE_MB * 10**6:
        raise TableError(f"{path.name} is too large: a dictionary has at most {MAX_FILE_MB} MB")
    encoding = find_encoding(path, set())
    try:
        text = path.read_text(encoding).lstrip("\ufeff")
        is_json = path.suffix == ".json" or text.lstrip().startswith("{")
        dictionary = parse_table_schema(
            json.loads(text) if is_json else convert_redcap(text, warn), warn
        )
    except (TableError, ValueError, RecursionError, csv.Error) as error:
        raise TableError(f"cannot read the dictionary {path.name}: {error}") from error
    for column in dictionary.columns:
        if column.kind == "text" and column.name not in (dictionary.id, *dictionary.visit):
            warn(f"{column.name} is free text, which is not imported; list its categories")
    return dictionary
