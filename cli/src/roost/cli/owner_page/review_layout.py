"""The division of a project's review into the parts that the page lays out."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, Self

_SECTION_START: Final = "=== "


@dataclass
class ReviewLayout:
    """Every line of a review after its title, as the terminal shows it.

    Attributes:
        facts: The title and the value of each line of the header.
        sections: The title and the diff of each file or list of packages.
    """

    facts: list[tuple[str, str]] = field(default_factory=list)
    sections: list[tuple[str, list[str]]] = field(default_factory=list)

    @classmethod
    def of(cls, lines: Sequence[str]) -> Self:
        """Divide a review. Code cannot start a section, because each diff line has a prefix."""
        layout = cls()
        for line in filter(None, lines[1:]):
            if line.startswith(_SECTION_START):
                layout.sections.append((line.removeprefix(_SECTION_START), []))
            elif layout.sections:
                layout.sections[-1][1].append(line)
            else:
                title, _, value = line.partition(":")
                layout.facts.append((title.strip(), value.strip()))
        return layout
