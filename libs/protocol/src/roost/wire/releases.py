"""The releases of Roost that a server works with: its own, and the previous one (WIRE-130 ff.).

A *series* is a release without its patch number, such as `0.7`. Patch releases change no protocol.
"""

import re
from collections.abc import Sequence
from enum import StrEnum
from typing import Annotated, Final

from pydantic import StringConstraints

SUPPORTED_RELEASES: Final = ("0.6", "0.7")
"""The series of this server's devices and clients, oldest first. `set_version.py` moves them."""
RELEASE_PROPERTY: Final = "roost-release"
"""The MQTT 5 user property in which Roost's own clients state their release."""
_SERIES: Final = r"([0-9]{1,6})\.([0-9]{1,6})"

Series = Annotated[str, StringConstraints(pattern=f"^{_SERIES}$")]


class Skew(StrEnum):
    """The side on which a peer lies outside what a server supports."""

    TOO_OLD = "too_old"
    TOO_NEW = "too_new"


def find_skew(release: str | None, supported: Sequence[str] = SUPPORTED_RELEASES) -> Skew | None:
    """Return on which side a release lies outside a server's series, or None if it is inside.

    A peer that states no Roost release, such as a phone or a hand-written client, is inside.
    """
    if (series := _parse_series(release or "")) < _parse_series(supported[0]):
        return Skew.TOO_OLD if series else None
    return Skew.TOO_NEW if series > _parse_series(supported[-1]) else None


def describe_skew(release: str, supported: Sequence[str] = SUPPORTED_RELEASES) -> str:
    """Name an unsupported release and the supported ones, in a phrase that follows a subject."""
    number = release.partition("+")[0]
    return f"runs Roost {number}, but the server supports only {' and '.join(supported)}"


def _parse_series(release: str) -> tuple[int, ...]:
    """Return a release's major and minor number, or nothing if it does not begin with them."""
    match = re.match(_SERIES, release)
    return tuple(map(int, match.groups())) if match else ()
