"""The options of a model's export."""

from dataclasses import dataclass, field

from roost.tables import ReadOptions
from roost.tables.inference.table_source import TableInput
from roost.tables.mappings.stored_mapping import TableMapping
from roost.wire.notes import NoteCallback


@dataclass(frozen=True, slots=True)
class Background:
    """A local table with a model's inputs, against which SHAP values explain a prediction.

    Attributes:
        file: The table.
        options: The user's options for reading the file.
        mapping: The site's stored mapping; empty for a table in the model's own terms.
    """

    file: TableInput
    options: ReadOptions = field(default_factory=ReadOptions)
    mapping: TableMapping = field(default_factory=TableMapping)


@dataclass(frozen=True, slots=True)
class ExportOptions:
    """How to write a file format that has restrictions. The defaults change nothing.

    Attributes:
        positive: The class whose probability a file with one output gives; None for the second.
        plain_names: Whether to replace the characters that the format forbids in column names.
        note: Receives what the user must know to use the file.
        background: The rows that give the trees' nodes their covers and gains; None for neither.
    """

    positive: str | None = None
    plain_names: bool = False
    note: NoteCallback = lambda _: None
    background: Background | None = None
