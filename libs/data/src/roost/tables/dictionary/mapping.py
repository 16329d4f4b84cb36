"""The owner's answers that map a site's export to a dictionary."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.tables.mappings.stored_mapping import ColumnMapping, TableMapping, mapping_file

__all__ = ["ColumnMapping", "MappingAnswers", "TableMapping", "mapping_file"]


@dataclass(frozen=True)
class MappingAnswers:
    """The owner's explicit answers, each by the name of a dictionary column.

    Attributes:
        sources: The column's name in the file.
        recodes: The dictionary's value for each value in the file; empty means missing.
        units: The unit of numbers for which the file states none.
        factors: The factor that converts numbers whose unit Roost cannot convert.
        forms: `once` or `repeated`, by the name of a REDCap form.
        skip_unknown: Whether a category that the dictionary lacks fails only its row.
        lines: The only lines whose rows are converted; None converts all.
    """

    sources: Mapping[str, str] = field(default_factory=dict)
    recodes: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    units: Mapping[str, str] = field(default_factory=dict)
    factors: Mapping[str, float] = field(default_factory=dict)
    forms: Mapping[str, str] = field(default_factory=dict)
    skip_unknown: bool = False
    lines: frozenset[int] | None = None
