"""Moments as people write them: `yesterday`, `2h`, `2026-12-24 03:00`."""

import re
from datetime import datetime, timedelta
from typing import Final

from roost.cli.errors import UsageProblem

_UNITS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}
_AGO: Final = re.compile(r"([0-9]+) ?(s|m|h|d|w)[a-z]*( ago)?")


def seconds_ago(text: str, now: datetime) -> float:
    """How long ago a moment was.

    Args:
        text: what somebody wrote.
        now: with this machine's time zone.

    Raises:
        UsageProblem: it is no moment, or is still to come.
    """
    wanted = text.strip().lower()
    midnight = now.replace(hour=0, minute=0, second=0, microsecond=0)
    if (ago := _AGO.fullmatch(wanted)) is not None:
        return float(ago[1]) * _UNITS[ago[2]]
    if wanted in ("today", "yesterday"):
        began = midnight if wanted == "today" else midnight - timedelta(days=1)
        return (now - began).total_seconds()
    try:
        clock = re.fullmatch(r"[0-9]{1,2}:[0-9]{2}", wanted)
        said = f"{now:%Y-%m-%d} {wanted:0>5}" if clock else wanted
        moment = datetime.fromisoformat(said)
    except ValueError:
        raise UsageProblem(
            f"{text!r} is no moment: write yesterday, 2h, 03:00 or 2026-12-24 03:00"
        ) from None
    passed = (now - moment.astimezone(moment.tzinfo or now.tzinfo)).total_seconds()
    if passed < 0:
        raise UsageProblem(f"{text!r} is still to come")
    return passed
