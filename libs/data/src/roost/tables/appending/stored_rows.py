"""The descriptions and arrays of an imported table, in any release's format."""

import json
import math
from array import array
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from roost.tables import folder as files
from roost.tables.appending.arrays import StoredArray
from roost.tables.appending.columns import Entry, Values, decode, is_present
from roost.tables.diagnostics import TableError

_BOOLEANS: Final = {"no": 0.0, "yes": 1.0}
_SCHEMA_KEYS: Final = ("name", "kind", "unit", "exact")


class StoredRows:
    """An open table. An append changes this object, but never the files that it was read from.

    Args:
        folder: The table's folder.
        label_kind: The type of the label's cells; `empty` if only the table can show it.

    Attributes:
        description: The content of ``table.json``; empty if there is no label.
        columns: The entries of all columns for analysis, by name.
        analysis: ``analysis.npy``; None if the training files hold all rows and columns.
        people: The person of each row; empty if there is no id.
    """

    def __init__(self, folder: Path, label_kind: str) -> None:
        self.folder = folder
        try:
            self._open(label_kind)
        except (ValueError, LookupError, TypeError, AttributeError, FileNotFoundError) as error:
            raise TableError(
                f"the table in {folder} is incomplete or damaged; import all rows with --replace"
            ) from error

    def _open(self, label_kind: str) -> None:
        metadata = self._read_json(files.ANALYSIS, 1)
        table = self.description = self._read_json(files.DESCRIPTION, 2)
        self.snapshot: str = metadata.get("snapshot", "")
        self.rows: int = (metadata or table)["rows"]
        self.label: str = table["output"]["name"] if table else ""
        if table:
            path = self._find(files.PLAIN_FEATURES, files.FEATURES)
            self.features = StoredArray(path, table["rows"], len(table["inputs"]))
            self.labels = StoredArray(self._find(*files.LABELS), table["rows"])
        entries = metadata.get("columns") or self._training_columns(label_kind)
        self.columns: dict[str, Entry] = {entry["name"]: entry for entry in entries}
        self.analysis, self.people = None, array("I")
        if "columns" in metadata:
            path = self.folder / files.ANALYSIS_VALUES
            self.analysis = StoredArray(path, self.rows, len(entries))
        self.modified = (self.analysis or self.features).path.stat().st_mtime
        if "people" in metadata or files.has_person_ids(self.folder):
            name = files.ANALYSIS_SUBJECTS if self.analysis else files.SUBJECTS
            self.people = StoredArray(self.folder / name, self.rows).column()

    def _find(self, preferred: str, other: str) -> Path:
        return self.folder / (preferred if (self.folder / preferred).exists() else other)

    def _read_json(self, name: str, max_version: int) -> dict[str, Any]:
        path = self.folder / name
        content: dict[str, Any] = json.loads(path.read_bytes()) if path.exists() else {}
        if content.get("v", 1) > max_version:
            raise TableError(f"a newer Roost wrote {path}; upgrade this one")
        return content

    def _training_columns(self, label_kind: str) -> list[Entry]:
        output = self.description["output"]
        kind = _find_label_kind(output) if label_kind == "empty" else label_kind
        label = output | {"kind": kind, "words": output.get("classes")}
        empty = [{"name": name, "kind": "empty"} for name in self.description.get("empty", ())]
        return [copy_schema(entry) for entry in (*self.description["inputs"], label, *empty)]

    def float32_columns(self) -> list[str]:
        """Return the numeric columns that the training files round to float32."""
        inputs = self.description["inputs"] if self.features.kind == "f" else []
        names = [entry["name"] for entry in inputs if entry["kind"] != "words"]
        return names + [self.label] * (self.labels.kind == "f")

    def classes(self) -> dict[int, Any]:
        """Return the label's value for each stored class code; empty for regression."""
        output = self.description["output"]
        values = output.get("classes", [])
        if self.columns[self.label]["kind"] != "words":
            values = [float(_BOOLEANS.get(name, name)) for name in values]
        return dict(zip(output.get("numbers", range(len(values))), values, strict=True))

    def blocks(self, names: Collection[str]) -> Iterator[dict[str, Values]]:
        """Yield the values of some columns, for consecutive rows."""
        entries = self.columns.values() if self.analysis else self.description["inputs"]
        source = self.analysis or self.features
        labels = None if self.analysis else self.labels.blocks()
        classes = {} if self.analysis else self.classes()
        for block in source.blocks():
            values = {
                entry["name"]: decode(entry, block[index :: source.width])
                for index, entry in enumerate(entries)
                if entry["name"] in names
            }
            if labels and self.label in names:
                codes = next(labels)
                values[self.label] = [classes[code] for code in codes] if classes else codes
            missing = [math.nan] * (len(block) // source.width)
            yield {name: values.get(name, missing) for name in names}

    def column(self, name: str) -> Iterator[Any]:
        """Yield a column's values."""
        for block in self.blocks([name]):
            yield from block[name]

    def labeled(self) -> bytes:
        """Return 1 for each row with a label, and 0 for the others."""
        if not self.label or self.labels.rows == self.rows:
            return bytes([bool(self.label)]) * self.rows
        return bytes(map(is_present, self.column(self.label)))


def copy_schema(entry: Entry) -> Entry:
    """Return a copy of a column's entry without its statistics."""
    words = {"words": [*entry["words"]]} if entry["kind"] == "words" else {}
    return {key: entry[key] for key in _SCHEMA_KEYS if key in entry} | words


def _find_label_kind(output: Entry) -> str:
    """Return the type of cells from which an import derives these class names."""
    names = output.get("classes")
    if not names or "numbers" in output:
        return "number"
    if _BOOLEANS.keys() >= set(names):
        return "yes/no"
    with suppress(ValueError):
        if all(f"{float(name):.15g}" == name for name in names):
            return "number"
    return "words"
