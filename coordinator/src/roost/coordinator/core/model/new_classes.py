"""The classes that a table model gained most recently (TABLE-070)."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class NewClasses:
    """The classes that one extension added. Its descendants inherit them.

    Attributes:
        indexes: The index of each class, by name. Empty if the model never gained a class.
        parent: The version that it extended, or None if that is unknown.
    """

    indexes: Mapping[str, int] = field(default_factory=dict)
    parent: int | None = None
