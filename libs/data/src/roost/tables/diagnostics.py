"""Findings about a table: notes on automatic decisions, and questions for the data's owner."""

import re
from ast import literal_eval
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Self

from roost.wire.notes import WARNING, Note, format_note

_OPTION = re.compile(r"""--([a-z-]+)(?: (?:('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")|(?!--)(\S+)))?""")
"""Matches a command-line option and its value, either Python-quoted or a single word."""


class TableError(Exception):
    """A file cannot be used as a table. The message gives the location and the fix."""


@dataclass(frozen=True, slots=True)
class ImportNote(Note):
    """A note about an automatic decision, or about something worth checking.

    Attributes:
        option: The command-line option that overrides the decision; empty if there is none.
    """

    option: str = ""

    @classmethod
    def warning(cls, text: str, option: str = "") -> Self:
        """Create a warning."""
        return cls(text, option, level=WARNING)

    def __str__(self) -> str:
        line = format_note(self.level, self.text)
        return f"{line} (override with {self.option})" if self.option else line


@dataclass(frozen=True, slots=True)
class AmbiguityQuestion:
    """An ambiguity in a table that the user must resolve.

    Attributes:
        text: A description of the ambiguity, with the values that cause it.
        options: The possible answers, each written as command-line options.
        is_about_cells: Whether it concerns only single cells that do not fit their column's type.
    """

    text: str
    options: tuple[str, ...]
    is_about_cells: bool = field(default=False, compare=False, repr=False)

    def __str__(self) -> str:
        return f"{self.text}; answer with {' or '.join(self.options)}"

    def answers(self) -> list[list[tuple[str, str | None]]]:
        """Parse each answer into (option name, value) pairs. A flag's value is None."""
        return [
            [
                (name, literal_eval(quoted) if quoted else word or None)
                for name, quoted, word in _OPTION.findall(option)
            ]
            for option in self.options
        ]


class AmbiguousTableError(TableError):
    """A table was not imported because part of it is ambiguous."""

    def __init__(self, file: str, questions: Sequence[AmbiguityQuestion]) -> None:
        self.questions = tuple(questions)
        super().__init__(f"{file}: " + "\n".join(str(question) for question in questions))
