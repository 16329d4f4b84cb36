"""The zones of times that state none: reading their names, and inferring them (TABLE-059)."""

import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import cache
from statistics import median
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

ZONE_STEP_S: Final = 900
"""Every zone's offset from UTC is a multiple of this."""
MAX_CLOCK_ERROR_S: Final = 240.0
"""The largest drift and delay of a message that still counts as live."""
_MAX_OFFSET_S: Final = 14 * 3600
_OFFSET: Final = re.compile(r"([-+])(0\d|1[0-4]):([0-5]\d)", re.ASCII)
_LIVE_SHARE: Final = 0.8


@cache
def find_zone(name: str) -> tzinfo | None:
    """Return the zone with an IANA name or an offset such as `+02:00`; None if there is none."""
    if name in ("", "UTC"):
        return UTC
    if offset := _OFFSET.fullmatch(name):
        size = timedelta(hours=int(offset[2]), minutes=int(offset[3]))
        return timezone(-size if offset[1] == "-" else size)
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return None


def offset_of(zone: str, at: float) -> float:
    """Return the seconds by which a zone is ahead of UTC at the Unix time `at`."""
    offset = datetime.fromtimestamp(at, find_zone(zone) or UTC).utcoffset()
    return offset.total_seconds() if offset else 0.0


def round_offset(seconds: float) -> int:
    """Return the nearest offset that a zone can have."""
    return max(-_MAX_OFFSET_S, min(_MAX_OFFSET_S, round(seconds / ZONE_STEP_S) * ZONE_STEP_S))


def name_zone(offset_s: float, at: float, device_zone: str) -> str:
    """Return the device's zone if it has this offset at the Unix time `at`; else a fixed offset."""
    if offset_of(device_zone, at) == (offset_s := round_offset(offset_s)):
        return device_zone
    hours, minutes = divmod(abs(offset_s) // 60, 60)
    return f"{'-' if offset_s < 0 else '+'}{hours:02}:{minutes:02}" if offset_s else "UTC"


def infer_live_zone(times: Sequence[tuple[float, float]], device_zone: str) -> str:
    """Return the zone in which messages were sent as they arrived; empty for none, as in a replay.

    Args:
        times: Each message's time, read as UTC, and its arrival.
        device_zone: The zone to prefer, because it also has the rules for daylight saving time.
    """
    if not times:
        return ""
    fixed = name_zone(median(time - at for time, at in times), times[-1][1], "UTC")
    for zone in (device_zone, fixed):
        errors = [abs(time - offset_of(zone, at) - at) for time, at in times]
        if sum(error <= MAX_CLOCK_ERROR_S for error in errors) >= _LIVE_SHARE * len(times):
            return zone
    return ""
