"""Parsing of human-readable times such as `yesterday`, `2h` and `2026-12-24 03:00`."""

import re
from datetime import datetime, timedelta
from typing import Final

from roost.client.errors import UsageError

_UNITS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}
_AGO: Final = re.compile(r"([0-9]+) ?(s|m|h|d|w)[a-z]*( ago)?")


def seconds_ago(text: str, now: datetime) -> float:
    """Return the number of seconds since the time that `text` describes.

    Args:
        text: The user's input.
        now: The current time, in the local time zone.

    Raises:
        UsageError: If the text is not a time, or is in the future.
    """
    normalized = text.strip().lower()
    midnight = now.replace(hour=0, minute=0, second=0, microsecond=0)
    if (ago := _AGO.fullmatch(normalized)) is not None:
        return float(ago[1]) * _UNITS[ago[2]]
    if normalized in ("today", "yesterday"):
        start = midnight if normalized == "today" else midnight - timedelta(days=1)
        return (now - start).total_seconds()
    try:
        clock = re.fullmatch(r"[0-9]{1,2}:[0-9]{2}", normalized)
        iso_text = f"{now:%Y-%m-%d} {normalized:0>5}" if clock else normalized
        moment = datetime.fromisoformat(iso_text)
    except ValueError:
        raise UsageError(
            f"cannot parse the time {text!r}: use a form such as yesterday, 2h, 03:00 or "
            "2026-12-24 03:00"
        ) from None
    elapsed_s = (now - moment.astimezone(moment.tzinfo or now.tzinfo)).total_seconds()
    if elapsed_s < 0:
        raise UsageError(f"the time {text!r} is in the future; specify a past time")
    return elapsed_s
