"""Reading typed values and times from JSON and plain-text messages (TABLE-051)."""

import json
import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple, cast

from roost.tables.collecting.sample_declaration import Scalar
from roost.tables.collecting.time_zones import find_zone
from roost.tables.diagnostics import TableError
from roost.tables.parsing.columns import YES_NO
from roost.tables.parsing.numbers import is_missing, split_unit

MAX_MESSAGE_BYTES: Final = 65_536
NUMBER: Final = re.compile(r"[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?", re.ASCII)
ARRAY: Final = ["array"]
"""The value of a path that holds a JSON array. An object's is the empty list."""
_UNAVAILABLE: Final = frozenset({"", "unavailable", "unknown", "null", "nan"})
_SWITCH: Final = dict.fromkeys(("on", "open", "1"), 1.0) | dict.fromkeys(
    ("off", "closed", "close", "0"), 0.0
)
_MAX_TEXT: Final = 200
_MAX_NUMBER: Final = 1e38
_MAX_UNIX_S: Final = 1e11
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class Message(NamedTuple):
    """An MQTT message, with its arrival as a Unix time on the device's clock.

    With `is_queued`, it may have waited at the broker, so its arrival is only a bound on its time.
    """

    topic: str
    payload: bytes
    at: float = 0.0
    is_retained: bool = False
    is_queued: bool = False


def parse_fields(payload: bytes) -> dict[str, Any]:
    """Return a message's values by path. A single value has the empty path.

    Raises:
        TableError: If the message is too large, not UTF-8, or malformed JSON.
    """
    if len(payload) > MAX_MESSAGE_BYTES:
        raise TableError(f"the message exceeds {MAX_MESSAGE_BYTES} bytes")
    try:
        text = payload.decode("utf-8-sig").strip()
        if not text.startswith(("{", "[", '"')) and text not in ("true", "false"):
            return {"": text}
        values = dict(_flatten(json.loads(text, parse_constant=lambda _: None), ""))
        json.dumps(values, ensure_ascii=False).encode()
    except (ValueError, RecursionError):
        raise TableError("the message is neither JSON nor plain text in UTF-8") from None
    return values


def _flatten(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict | list):
        if path:  # A declared path that holds several values is invalid, not absent.
            yield path, ARRAY if isinstance(value, list) else []
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _flatten(inner, f"{path}.{key}" if path else str(key))
    else:
        yield path, value


def is_unavailable(value: object) -> bool:
    """Return whether a sensor reports that it has no value."""
    return value is None or (isinstance(value, str) and value.strip().lower() in _UNAVAILABLE)


def as_number(value: object, unit: str = "") -> float | None:
    """Return a number, or the number in a text that may end with `unit`; None for anything else."""
    text = str(value).strip().removesuffix(unit).strip()
    return float(text) if NUMBER.fullmatch(text) and abs(float(text)) < _MAX_NUMBER else None


def find_unit(values: Iterable[object]) -> str:
    """Return the unit that most values end with, such as `C` in `21.5 C`; empty for none."""
    texts = [
        str(value) for value in values if not (is_unavailable(value) or is_missing(str(value)))
    ]
    units = Counter(
        unit
        for text in texts
        if (unit := split_unit(text)[1])
        and as_number(text) is None
        and as_number(text, unit) is not None
    )
    return next((unit for unit, count in units.items() if 2 * count > len(texts)), "")


def as_switch(value: object) -> float | None:
    """Return 1 or 0 for a value such as `true`, `ON` or `closed`; None for anything else."""
    word = str(value).strip().lower()
    return _SWITCH.get(word, YES_NO.get(word))


def convert(value: object, kind: str, name: str, unit: str = "") -> Scalar | None:
    """Return a value as an input's type or as a label's `classes`; None if it is missing.

    Raises:
        TableError: If it has another type.
    """
    if is_unavailable(value):
        return None
    if kind in ("words", "classes"):
        if kind == "classes" and (isinstance(value, bool) or as_number(value) is not None):
            return cast("Scalar", value)
        if isinstance(value, Scalar | int) and len(text := str(value).strip()) <= _MAX_TEXT:
            return text.lower() if isinstance(value, bool) else text
    elif kind == "number" and (number := as_number(value, unit)) is not None:
        return number
    elif (switch := as_switch(value)) is not None:
        return switch if kind == "number" else bool(switch)
    elif isinstance(value, str) and is_missing(value):
        return None
    shown = "several values" if isinstance(value, list) else f"{value!r:.40}"
    raise TableError(f"{name!r} must have the type {kind}, got {shown}")


def parse_time(value: object, zone: str = "", near: float = 0.0) -> float | None:
    """Return the Unix time of ISO 8601 text, or of seconds to nanoseconds since 1970; else None.

    Args:
        value: The text or number.
        zone: The zone of a time that states none; empty for UTC.
        near: A Unix time that selects the nearer reading of an hour that the zone repeats.
    """
    if (number := as_number(value)) is not None:
        while number >= _MAX_UNIX_S:
            number /= 1000
        return number if number >= 0 else None
    with suppress(ValueError, OverflowError):
        moment = datetime.fromisoformat(str(value).strip())
        moment = moment.replace(tzinfo=moment.tzinfo or find_zone(zone))
        readings = ((moment.replace(fold=fold) - _EPOCH).total_seconds() for fold in (0, 1))
        seconds = min(readings, key=lambda time: abs(time - near))
        return seconds if 0 <= seconds < _MAX_UNIX_S else None
    return None


def stated_offset(value: object) -> float | None:
    """Return the seconds by which a valid time is ahead of UTC; None if it states no zone."""
    if as_number(value) is not None:
        return 0.0
    offset = datetime.fromisoformat(str(value).strip()).utcoffset()
    return None if offset is None else offset.total_seconds()


def format_time(seconds: float) -> str:
    """Return a Unix time as ISO 8601 in UTC, with milliseconds if it has any."""
    moment = _EPOCH + timedelta(milliseconds=math.floor(seconds * 1000 + 0.5))
    precision = "milliseconds" if moment.microsecond else "seconds"
    return moment.isoformat(timespec=precision).replace("+00:00", "Z")
