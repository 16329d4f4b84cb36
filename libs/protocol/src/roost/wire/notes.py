"""Notes and warnings for the user, which keep their level as a field until they are displayed."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, Self, TypeAlias

INFO: Final = "info"
WARNING: Final = "warning"


def format_note(level: str, text: str) -> str:
    """Return the text for display, after its level unless it is a plain note."""
    return text if level == INFO else f"{level}: {text}"


@dataclass(frozen=True, slots=True)
class Note:
    """A message for the user. `str` gives the line to display.

    Attributes:
        text: The message, without its level.
        level: `INFO` or `WARNING`.
    """

    text: str
    level: str = field(default=INFO, kw_only=True)

    @classmethod
    def warning(cls, text: str) -> Self:
        """Create a warning."""
        return cls(text, level=WARNING)

    def __str__(self) -> str:
        return format_note(self.level, self.text)


NoteLike: TypeAlias = Note | str
"""A note, or only the text of a plain note."""
NoteCallback: TypeAlias = Callable[[NoteLike], None]
"""A receiver of notes, which displays or collects them."""


def is_warning(note: NoteLike) -> bool:
    """Return whether a note has the level `WARNING`."""
    return isinstance(note, Note) and note.level == WARNING


def format_sentence(note: NoteLike) -> str:
    """Return a note for display among whole sentences, where a warning's level is capitalized."""
    line = str(note)
    return line[:1].upper() + line[1:] if is_warning(note) else line
