"""The result of importing a table."""

from dataclasses import dataclass, field
from typing import Any

from roost.tables.diagnostics import ImportNote
from roost.tables.files.row_source import LineAccount
from roost.tables.importing.analysis_table import describe_for_analysis
from roost.tables.importing.label_column import LabelColumn
from roost.tables.parsing.columns import Column


@dataclass(frozen=True, slots=True)
class StoredTable:
    """The result of importing a table, with or without a label.

    Attributes:
        rows: The number of labeled rows, or of all rows if there is no label.
        features: The columns used for training, or for analysis if there is no label.
        left_out: The dropped columns, each with the reason.
        empty: The dropped columns that have no values. A model may use them on other devices.
        notes: Other findings to report.
        analysis_only: The columns that were stored only for analysis, on request.
        analysis_rows: The number of rows for analysis, including those without a label.
        people: The number of people in those rows; None if the table has no id column.
        snapshot: A random id of this import.
        lines: The use of each line of the file.
    """

    rows: int
    features: tuple[Column, ...]
    left_out: dict[str, str]
    empty: tuple[str, ...]
    notes: tuple[ImportNote, ...]
    analysis_only: tuple[Column, ...] = ()
    analysis_rows: int = 0
    people: int | None = None
    snapshot: str = field(default="", compare=False)
    lines: LineAccount | None = field(default=None, compare=False)

    def describe_features(self) -> list[dict[str, Any]]:
        """Return the type, the categories or statistics, and the counts of each feature."""
        return [
            describe_for_analysis(column)
            | ({} if column.kind == "words" else column.statistics())
            | {"count": column.count, "missing": column.missing}
            for column in self.features
        ]


@dataclass(frozen=True, slots=True)
class ImportedTable(StoredTable):
    """The result of importing a table with a label, which can be trained on.

    Attributes:
        label: The column to predict.
    """

    label: LabelColumn = field(kw_only=True)

    def description(self) -> dict[str, Any]:
        """Return the table's description, in version 1 of the format of ``table.json``."""
        return {
            "v": 1,
            "rows": self.rows,
            "inputs": self.describe_features(),
            "output": self.label.description(),
            **({"empty": self.empty} if self.empty else {}),
        }
