"""Human-readable formatting of counts, sizes, durations and digests."""

import math
import re
from typing import Final

from roost.wire.quantities import format_count

_DIGEST: Final = re.compile(r"(?=[0-9a-f]{64})((?<=program:).{12}|.{8})[0-9a-f]{52,56}")
"""Matches a SHA-256 digest in an image reference, capturing the prefix that is displayed."""
_SPANS: Final = (
    (55, 1, 1, "second"),
    (68, 60, 1, "minute"),
    (175, 1, 10, "second"),
    (10_800, 60, 1, "minute"),
    (259_200, 3600, 1, "hour"),
    (math.inf, 86_400, 1, "day"),
)
"""Rows of (upper bound in seconds, unit length, rounding step in units, unit name)."""


def shorten_digests(images: str) -> str:
    """Abbreviate the digests in image references for display."""
    return _DIGEST.sub(r"\1…", images)


def format_percent(share: float) -> str:
    """Format a percentage to one decimal, rounding down: 94.99% must not look like 95%."""
    return f"{math.floor(share * 1000 + 1e-9) / 10:.1f}%"


def format_rough_duration(seconds: float) -> str:
    """Format an approximate duration, such as `about a minute`, rounded by less than a sixth."""
    _, length, step, unit = next(span for span in _SPANS if seconds < span[0])
    count = max(1, round(seconds / length / step) * step)
    return f"about a {unit}" if count == 1 else f"about {format_count(count, unit)}"
