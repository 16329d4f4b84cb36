"""Numbers and digests as people say them."""

import math
import re
from typing import Final

_DIGEST: Final = re.compile(r"([0-9a-f]{8})[0-9a-f]{56}")
"""A SHA-256 as images' names have it; people tell images apart by its first digits."""
_UNITS: Final = ("KB", "MB", "GB", "TB")
_THOUSAND: Final = 1000
_TEN: Final = 9.95
_SPANS: Final = (
    (55, 1, 1, "second"),
    (68, 60, 1, "minute"),
    (175, 1, 10, "second"),
    (10_800, 60, 1, "minute"),
    (259_200, 3600, 1, "hour"),
    (math.inf, 86_400, 1, "day"),
)
"""Below so many seconds: the length of a unit, to how many of them it is rounded, and its name."""


def counted(number: int, what: str) -> str:
    """So many things, such as `1 day`."""
    return f"{number:,} {what}{'' if number == 1 else 's'}"


def image_text(images: str) -> str:
    """Images for people, with short digests."""
    return _DIGEST.sub(r"\1…", images)


def percent(share: float) -> str:
    """Per cent with one digit, never more than it is: 94.99 % missed a goal of 95 %."""
    return f"{math.floor(share * 1000 + 1e-9) / 10:.1f}%"


def size(count: int) -> str:
    """So many bytes, such as `3.3 MB`; 1 KB is 1,000 of them."""
    if count < _THOUSAND:
        return counted(count, "byte")
    power = min(len(_UNITS), (len(str(count)) - 1) // 3)
    scaled = count / _THOUSAND**power
    return f"{scaled:.{int(scaled < _TEN)}f} {_UNITS[power - 1]}"


def about(seconds: float) -> str:
    """How long something will take, such as `about a minute`; rounded by less than a sixth."""
    _, length, step, unit = next(span for span in _SPANS if seconds < span[0])
    count = max(1, round(seconds / length / step) * step)
    return f"about a {unit}" if count == 1 else f"about {counted(count, unit)}"
