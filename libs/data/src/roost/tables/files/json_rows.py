"""Reading rows from JSON: JSON Lines, a list of objects, or pandas' row and column layouts."""

import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from roost.tables.diagnostics import ImportNote, TableError


def json_rows(path: Path, _sheet: str | None, _notes: list[ImportNote]) -> Iterator[Iterable[Any]]:
    """Yield the column names, then each row. A key that an object lacks is a missing value.

    Raises:
        TableError: If the file does not contain rows, or is corrupt or truncated.
        OSError: If the file cannot be read.
    """
    names = dict.fromkeys(name for record in _records(path) for name in record)
    yield names
    for record in _records(path):
        yield map(record.get, names)


def _records(path: Path) -> Iterator[dict[str, Any]]:
    """Yield each row as a dict by column name, flattening nested keys to `outer.inner`."""
    for number, record in _objects(path):
        if not isinstance(record, Mapping):
            raise TableError(f"{path.name}: row {number} is not a JSON object: save it as CSV")
        yield dict(flatten_record(record))


def _objects(path: Path) -> Iterator[tuple[int, Any]]:
    with path.open(encoding="utf-8-sig") as file:
        try:
            first, second = json.loads(file.readline()), file.readline()
        except ValueError:  # a list over several lines
            first, second = None, ""
        file.seek(0)
        try:
            if second.strip():
                yield from (
                    (number, json.loads(line))
                    for number, line in enumerate(file, 1)
                    if line.strip()
                )
            else:
                yield from enumerate(_rows(first or json.load(file), path.suffix), 1)
        except ValueError as error:
            message = f"{path.name} is corrupt or truncated: save it again ({error})"
            raise TableError(message) from error


def _rows(document: Any, suffix: str) -> Iterable[Any]:
    """Return the table rows contained in a complete JSON document."""
    if isinstance(document, list):
        return document
    columns = list(document.values())
    if columns and all(map(str.isdigit, document)):  # pandas' rows, keyed by row number.
        return columns
    if columns and all(
        isinstance(column, Mapping) and column.keys() == columns[0].keys() for column in columns
    ):
        return [{name: column[row] for name, column in document.items()} for row in columns[0]]
    lists = [v for v in columns if isinstance(v, list) and v and isinstance(v[0], Mapping)]
    is_envelope = len(lists) == 1 and suffix.lower() not in (".jsonl", ".ndjson")
    return lists[0] if is_envelope else [document]


def flatten_record(record: Mapping[str, Any], outer: str = "") -> Iterator[tuple[str, Any]]:
    """Yield an object's values, naming nested keys `outer.inner`."""
    for name, value in record.items():
        if isinstance(value, Mapping):
            yield from flatten_record(value, f"{outer}{name}.")
        else:
            yield f"{outer}{name}", value
