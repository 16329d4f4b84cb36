"""The stored mapping of a table that is imported as text or as a time series."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from roost.tables.diagnostics import ImportNote
from roost.tables.inference.reader import ReadOptions, TableFormat, detect_layout
from roost.tables.inference.table_source import TableSource
from roost.tables.mappings.changes import change_notes, inherited_notes
from roost.tables.mappings.stored_mapping import TableMapping, load_for_import, save_mapping
from roost.tables.mappings.stored_options import is_same_table, record_mapping

_TABLE_OPTIONS: Final = ("label", "analysis_only", "missing_ids")
"""The options that are not stored. Whether a label applies depends on the model."""


@dataclass
class MappingUpdate:
    """The mapping that an import follows, and the one that it will store.

    Attributes:
        kind: `series` or `text`.
        stored: The mapping to follow.
        recorded: The mapping of the last table that was read; None if there was none.
        folder: The dataset's folder; None if no mapping was loaded.
    """

    kind: str
    stored: TableMapping = field(default_factory=TableMapping)
    recorded: TableMapping | None = None
    folder: Path | None = None

    @classmethod
    def load(cls, folder: Path, kind: str, *, reset: bool) -> Self:
        """Start from a dataset's mapping or, with `reset`, from an empty one."""
        return cls(kind, load_for_import(folder, kind, reset=reset)[0], folder=folder)

    def column(self, option: str, source: TableSource) -> str | None:
        """Return the stored value of an option that names a column, if it applies to a table."""
        name: str | None = self.stored.options.get(option)
        if name is None:
            return None
        names = detect_layout(source.path, source.options).names
        is_keyword = name not in self.stored.types and is_same_table(self.stored, names)
        return name if name in names or is_keyword else None

    def record(
        self, source: TableSource, form: TableFormat, given: ReadOptions, **columns: str | None
    ) -> list[ImportNote]:
        """Record how a table was read, and return notes on stored answers and on changes."""
        mapping = self.recorded = record_mapping(source, form, **columns)
        mapping.kind = self.kind
        mapping.options = {k: v for k, v in mapping.options.items() if k not in _TABLE_OPTIONS}
        if source.options.label in mapping.types:  # It was read as words, whatever it holds.
            mapping.types[source.options.label] = "empty"
        changes = change_notes(self.stored, mapping, form, source.options.leave_out)
        inherited = inherited_notes(given, source.options, self.folder) if self.folder else ()
        return [*inherited, *changes]

    def save(self, folder: Path) -> None:
        """Store the recorded mapping, if there is one."""
        if self.recorded:
            save_mapping(self.recorded, folder)
