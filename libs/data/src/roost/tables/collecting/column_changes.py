"""Renaming and dropping inputs while the stored rows stay (TABLE-061)."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Self, TypeVar

from roost.tables.collecting.sample_declaration import (
    FutureLabel,
    MessageLabel,
    SampleDeclaration,
    TopicLabel,
)
from roost.tables.collecting.sensor_wildcards import patterns_overlap
from roost.tables.series_rows import input_of

_Value = TypeVar("_Value")


def match_inputs(old: SampleDeclaration, new: SampleDeclaration) -> dict[str, str]:
    """Return the new name of each input that an edit keeps. A renamed input keeps its source."""
    names = {name: name for name in old.inputs if name in new.inputs}
    pairs = [
        (before, after)
        for before, source in old.inputs.items()
        if before not in names
        for after, target in new.inputs.items()
        if after not in names
        and (source.path, source.type) == (target.path, target.type)
        and patterns_overlap(source.topic, target.topic)
    ]
    ends = [name for pair in pairs for name in pair]
    return names | {a: b for a, b in pairs if ends.count(a) == ends.count(b) == 1}


def _is_same_label(old: SampleDeclaration, new: SampleDeclaration, names: dict[str, str]) -> bool:
    before, after = old.label, new.label
    if isinstance(before, FutureLabel):
        return after == FutureLabel(names.get(before.input, ""), before.horizon)
    if isinstance(before, TopicLabel) and isinstance(after, TopicLabel):
        return before.path == after.path and patterns_overlap(before.topic, after.topic)
    is_in_message = isinstance(before, MessageLabel) and isinstance(after, MessageLabel)
    return is_in_message and getattr(before, "path", "") == getattr(after, "path", "")


@dataclass(frozen=True)
class ColumnChanges:
    """The effect of an edited declaration on a table's columns. Applying it twice is harmless.

    Attributes:
        names: The new name of each changed column; None if the column is dropped.
    """

    names: Mapping[str, str | None] = field(default_factory=dict)

    @classmethod
    def between(cls, old: SampleDeclaration | None, new: SampleDeclaration | None) -> Self:
        """Return the renamed and dropped columns; none if the edit also needs a new column."""
        if old is None or new is None:
            return cls()
        inputs, names = match_inputs(old, new), dict[str, str | None]()
        dropped = {(s.topic, s.path) for name, s in old.inputs.items() if name not in inputs}
        if any((new.inputs[n].topic, new.inputs[n].path) in dropped for n in inputs.values()):
            return cls()  # It is unclear which of the two columns the owner wants to keep.
        for column in old.columns:
            name = column if column in old.inputs else input_of(column)
            names[column] = inputs[name] + column[len(name) :] if name in inputs else None
        if {*names.values()} - {None} != {*new.columns}:
            return cls()
        if _is_same_label(old, new, inputs):
            names[old.label_column[0]] = new.label_column[0]
        if any(after in names and after != before for before, after in names.items()):
            return cls()  # The label and an input cannot exchange names.
        return cls({before: after for before, after in names.items() if before != after})

    def rename(self, column: str) -> str | None:
        """Return a column's new name; None if it is dropped."""
        return self.names.get(column, column)

    def apply(self, row: Mapping[str, _Value]) -> dict[str, _Value]:
        """Return values by column with the new names, and without the dropped columns."""
        return {new: value for name, value in row.items() if (new := self.rename(name))}
