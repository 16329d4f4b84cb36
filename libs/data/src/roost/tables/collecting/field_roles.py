"""Telling measurements from times, counters and metadata, for a proposal (TABLE-054)."""

import re
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from statistics import median
from typing import Any, Final, Literal

from roost.tables.collecting.message_values import as_number, find_unit, is_unavailable, parse_time
from roost.tables.collecting.sample_declaration import InputType
from roost.tables.parsing.columns import YES_NO
from roost.tables.parsing.dates import parse_date_as_epoch_days, parse_time_as_hours
from roost.tables.parsing.numbers import is_missing

Columns = dict[str, list[Any]]
"""The values that a topic's messages have, by path."""

TIME: Final = "a time"
COUNTER: Final = "a counter"
IDENTIFIER: Final = "an identifier"
METADATA: Final = "metadata"
FREE_TEXT: Final = "free text"
_WORD: Final = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_NAMES: Final = {
    TIME: r"(.* )?(ts|timestamp)",
    COUNTER: r"(.* )?(uptime( sec| s| sensor)?|seq|sequence|counter|f?cnt"
    r"|(boot|msg|outage) count|(counts|aenergy) .*)",
    IDENTIFIER: r"(.* )?(ids?|serial|ssid|source|address|friendly name)",
    METADATA: r"(.* )?(rssi|snr|lqi|linkquality|wifi|version|unit|heap|vbat|vcc|vdd"
    r"|(battery|batt?)(?! (current|power|temp))"
    r"|calibration|sensitivity|signal strength|loop time)( .*)?"
    r"|update( .*)?|(.* )?connected|method|dst|src",
}
"""The names of housekeeping fields whose values look like measurements or states."""
_TOTAL: Final = re.compile(r"\b(total|energy|kwh|count|time)\b")
_METER: Final = re.compile(r"(.* )?(total|energy|kwh|today|yesterday)")
_READOUT: Final = re.compile(r"[=:] ?-?\d|\s-?\d+\.\d")
_AVAILABILITY: Final = frozenset({"online", "offline"})
_UNIX_TIMES: Final = (1e9, 4e9)
_MIN_STEPS: Final = 10
_MIN_RISES: Final = 3
_MAJORITY: Final = 0.8
_MAX_CLASSES: Final = 10
_MAX_STATES: Final = 12
_MAX_STATE_CHARS: Final = 40
_MAX_STATE_WORDS: Final = 4


def present_values(values: Sequence[Any]) -> list[Any]:
    """Return the values that are not missing."""
    return [value for value in values if not (is_unavailable(value) or isinstance(value, list))]


def _is_usual(flags: Sequence[bool]) -> bool:
    return bool(flags) and sum(flags) >= _MAJORITY * len(flags)


def are_instants(values: Sequence[Any]) -> bool:
    """Return whether most values are dates with a time, as ISO 8601 or a recent Unix time."""

    def is_instant(value: Any) -> bool:
        time, (low, high) = parse_time(value), _UNIX_TIMES
        return time is not None and (":" in str(value) or low <= time <= high)

    return _is_usual([*map(is_instant, present_values(values))])


def has_varied(values: Sequence[Any]) -> bool:
    """Return whether a field has had two different values."""
    return len({*map(str, present_values(values))}) > 1


def is_free_text(text: str) -> bool:
    """Return whether a text is a sentence or a log line, and not the name of a state."""
    is_long = len(text) > _MAX_STATE_CHARS or len(text.split()) > _MAX_STATE_WORDS
    return is_long or not text.isprintable() or bool(_READOUT.search(text))


def is_availability(values: Sequence[Any]) -> bool:
    """Return whether a field only reports that its sender is online or offline."""
    return {str(value).lower() for value in present_values(values)} <= _AVAILABILITY


def is_meter(name: str, values: Sequence[Any]) -> bool:
    """Return whether a field is a running total, which may stand still or be reset once."""
    numbers = [number for number in map(as_number, values) if number is not None]
    falls = sum(later < earlier for earlier, later in pairwise(numbers))
    return bool(numbers and _METER.fullmatch(split_words(name))) and falls <= 1


def split_words(name: str) -> str:
    """Return the words of a key or topic in lower case, such as `load avg` for `LoadAvg`."""
    return " ".join(_WORD.findall(name)).lower()


def _match_name(name: str, patterns: dict[str, str]) -> str:
    words = split_words(name)
    return next((role for role, pattern in patterns.items() if re.fullmatch(pattern, words)), "")


def reason_to_leave_out(name: str, values: Sequence[Any]) -> str:
    """Return what a field is if it is not a measurement, such as `a counter`; otherwise nothing."""
    words, values, unit = split_words(name), present_values(values), find_unit(values)
    numbers = [number for value in values if (number := as_number(value, unit)) is not None]
    steps = [later - earlier for earlier, later in pairwise(numbers)]
    is_rising = _is_usual([step >= 0 for step in steps]) and numbers[-1] >= numbers[0]
    if infer_type(values) == "words":
        texts = [*map(str, values)]
        is_date = [parse_date_as_epoch_days(text, None) is not None for text in texts]
        is_clock = [parse_time_as_hours(text) is not None for text in texts]
        if are_instants(values) or _is_usual(is_date) or _is_usual(is_clock):
            return TIME
        is_unique = len(texts) > _MIN_STEPS and len({*texts}) >= _MAJORITY * len(texts)
        has_many = is_unique or len({*texts}) > max(_MAX_STATES, len(texts) / 5)
        if has_many or any(map(is_free_text, texts)):
            return IDENTIFIER if _match_name(name, _NAMES) == IDENTIFIER else FREE_TEXT
    elif are_instants(values) and (is_rising or re.search(r"\b(ts|time|at)\b", words)):
        return TIME
    reason = _match_name(name, _NAMES)
    if reason or not values:
        return reason or "no value yet"
    if is_availability(values) or words == "online":
        return METADATA
    return COUNTER if _is_counter(words, numbers, steps) else ""


def _is_counter(words: str, numbers: Sequence[float], steps: Sequence[float]) -> bool:
    rises = sum(step > 0 for step in steps)
    if len(steps) >= _MIN_STEPS and min(steps) >= 0 and rises >= _MIN_RISES:
        usual = median(steps)
        is_steady = usual > 0 and _is_usual([abs(step - usual) <= usual / 10 for step in steps])
        return bool(_TOTAL.search(words)) or (is_steady and all(n.is_integer() for n in numbers))
    return False


def infer_type(values: Sequence[Any]) -> InputType:
    """Return the type that most values have."""

    def type_of(value: Any) -> InputType:
        if isinstance(value, bool):
            return "yes/no"
        return "words" if as_number(value, unit) is None else "number"

    values = [value for value in present_values(values) if not is_missing(str(value))] or values
    unit, spellings = find_unit(values), {str(value).strip().lower() for value in values}
    # A single letter, such as N, can also be a category.
    if spellings <= YES_NO.keys() and len("".join(spellings)) > 1:
        return "yes/no"
    votes = Counter(map(type_of, present_values(values)))
    return max(votes, key=votes.__getitem__, default="number")


def infer_prediction(labels: Sequence[Any]) -> Literal["classes", "number"]:
    """Return `classes` for words, for the digits, and for a few integer codes far apart."""
    if infer_type(labels) != "number":
        return "classes"
    if find_unit(labels):
        return "number"
    numbers = [number for number in map(as_number, labels) if number is not None]
    distinct = sorted({*numbers})
    are_digits = _is_usual([number in range(-1, _MAX_CLASSES) for number in numbers])
    are_codes = (
        1 < len(distinct) <= len(numbers) / 5
        and all(number.is_integer() for number in distinct)
        and distinct[-1] - distinct[0] >= _MAX_CLASSES * (len(distinct) - 1)
    )
    return "classes" if are_digits or are_codes else "number"
