"""Purposes: the names under which an owner consents to a release's own guests (GUEST-110 ff.).

A name is opaque here. The catalog that ships with a release gives it its guests and its meaning.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

DEFAULTS_IMAGE: Final = "program:roost-defaults"
"""The image of the entry that lets a dataset keep the default terms beside approvals."""
PURPOSE_PATTERN: Final = r"[a-z]{1,32}"
_PURPOSE_IMAGE: Final = re.compile(rf"program:roost-({PURPOSE_PATTERN})\.([1-9][0-9]{{0,5}})")


class PurposeLevel(NamedTuple):
    """A purpose, and the level up to which an owner consented to it."""

    name: str
    level: int


def purpose_image(name: str, level: int) -> str:
    """Return the image that stands for a purpose in an owner's rules file.

    It has the form of a program, so a release without purposes reads it as allowing nothing.
    """
    return f"program:roost-{name}.{level}"


def parse_purpose_image(image: str) -> PurposeLevel | None:
    """Return the purpose that an image stands for, or None if it is an ordinary image."""
    match = _PURPOSE_IMAGE.fullmatch(image)
    return None if match is None else PurposeLevel(match[1], int(match[2]))


def is_reserved_image(image: str) -> bool:
    """Return whether an image has a meaning in the rules file, so that no program may have it."""
    return image == DEFAULTS_IMAGE or parse_purpose_image(image) is not None


@dataclass(frozen=True, slots=True)
class Purpose:
    """One use of a dataset by a guest of the installed release.

    Attributes:
        name: The name in terms, commands and messages.
        title: The name in plain words.
        leaves: What leaves the device, in plain words.
        guest: The SHA-256 of the installed guest.
        level: The current level. A release raises it only if the guest sends something new.
        released: The level of each released guest that served the purpose, by SHA-256.
        peers: The released guests that still run for an entry that names their digest.
        admits_peers: Whether the purpose alone admits the peers, because they send no more.
        selected_by: A setting and a word that it must list before a digest means this purpose.
            None if the digest suffices.
        is_default: Whether the default terms include the purpose.
        topics: The MQTT filters that the purpose's results need.
        reports: Whether a new entry lets logs, progress and error details leave the device.
        sum_of: A new entry's minimum number of devices in a secure sum, or None for no sum.
        settings: A new entry's settings, or None if it has none.
    """

    name: str
    title: str
    leaves: str
    guest: str
    level: int
    released: Mapping[str, int] = field(default_factory=dict)
    peers: tuple[str, ...] = ()
    admits_peers: bool = False
    selected_by: tuple[str, str] | None = None
    is_default: bool = False
    topics: tuple[str, ...] = ()
    reports: bool = False
    sum_of: int | None = None
    settings: Mapping[str, Any] | None = None

    @property
    def image(self) -> str:
        """The image that stands for the purpose at its current level."""
        return purpose_image(self.name, self.level)

    def level_of(self, digest: str) -> int | None:
        """Return the level at which a guest served the purpose, or None if it never did."""
        return self.level if digest == self.guest else self.released.get(digest)


@dataclass(frozen=True, slots=True)
class PurposeCatalog:
    """The purposes of one release, in the order in which they are displayed."""

    purposes: tuple[Purpose, ...] = ()

    def __iter__(self) -> Iterator[Purpose]:
        """Iterate over the purposes."""
        return iter(self.purposes)

    def __getitem__(self, name: str) -> Purpose:
        """Return a purpose by name, or raise `KeyError`."""
        if (purpose := self.get(name)) is None:
            raise KeyError(name)
        return purpose

    def get(self, name: str) -> Purpose | None:
        """Return a purpose by name, or None if the release has no such purpose."""
        return next((purpose for purpose in self.purposes if purpose.name == name), None)

    def served_by(self, digest: str) -> tuple[Purpose, ...]:
        """Return the purposes of an installed or released guest; none for any other digest."""
        return tuple(purpose for purpose in self.purposes if purpose.level_of(digest) is not None)

    def levels_of(self, image: str, settings: Mapping[str, Any] | None = None) -> dict[str, int]:
        """Return the purposes and levels that one image of an owner's entry stands for.

        Args:
            image: A purpose's image, or a guest's SHA-256 as 64 hexadecimal digits.
            settings: The entry's settings, which can select among the purposes of a digest.
        """
        if (named := parse_purpose_image(image)) is not None:
            purpose = self.get(named.name)
            return {} if purpose is None else {named.name: min(named.level, purpose.level)}
        served, selected, is_exclusive = self.served_by(image), [], False
        for purpose in served:
            if purpose.selected_by is not None:
                key, word = purpose.selected_by
                listed = (settings or {}).get(key)
                if isinstance(listed, list) and word in listed:
                    selected.append(purpose)
                    is_exclusive |= set(listed) == {word}
        if not is_exclusive:
            selected += (purpose for purpose in served if purpose.selected_by is None)
        return {p.name: p.level_of(image) or 0 for p in served if p in selected}
