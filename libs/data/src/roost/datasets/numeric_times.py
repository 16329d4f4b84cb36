"""Recognizing times that are written as plain numbers (rule DATASET-038)."""

from __future__ import annotations

import datetime as dt
import math
import re
from array import array
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Final

_COMPACT: Final = re.compile(r"((?:1[89]|20)\d\d)(\d\d)(\d\d)?([01]\d|2[0-4])?([0-5]\d)?([0-5]\d)?")
_UNIX: Final = re.compile(r"1\d{9}(?:\d{3}){0,3}(?:[.,]\d+)?")
_YEAR: Final = re.compile(r"(?:1[5-9]|20)\d\d")
_TIME_WORD: Final = re.compile(
    r"time|date|datum|zeit|stamp|epoch|month|day|year|period|yyyy|created|updated|changed"
    r"|(?:^|_)(?:at|ts|dt|t)$",
    re.IGNORECASE,
)
_EPOCH: Final = dt.date(1970, 1, 1).toordinal()
_PERIOD: Final = re.compile(r"(?:(\d{4})[-/ ]?)?([WQ])(\d\d?)(?:[-/ ](\d{4}))?")


def parse_compact_dates(numbers: Iterable[float]) -> array[float] | None:
    """Convert numbers such as 202603 or 202603020050 to days since 1970; None unless all fit."""
    days = array("d")
    for number in numbers:
        if math.isnan(number):
            days.append(number)
            continue
        if not (match := _COMPACT.fullmatch(f"{number:.15g}")):
            return None
        try:
            date = dt.date(int(match[1]), int(match[2]), int(match[3] or 1))
        except ValueError:
            return None
        hour, minute, second = (int(part or 0) for part in match.groups()[3:])
        days.append(date.toordinal() - _EPOCH + (hour * 3600 + minute * 60 + second) / 86_400)
    return days


def changes_with_most_rows(cells: Sequence[str]) -> bool:
    """Return whether a column is fine enough to order rows, unlike the month of daily readings."""
    return 2 * sum(a != b for a, b in pairwise(cells)) > len(cells)


def holds_numeric_times(name: str, cells: Sequence[str]) -> bool:
    """Return whether a column's name and first cells suggest Unix times, years or compact dates."""
    if not _TIME_WORD.search(name) or not changes_with_most_rows(cells):
        return False
    if name.lower() == "year" and all(map(_YEAR.fullmatch, cells)):
        return len(set(cells)) == len(cells)
    if all(map(_UNIX.fullmatch, cells)):
        return True
    return all(map(str.isdecimal, cells)) and parse_compact_dates(map(float, cells)) is not None


def parse_period(cell: str) -> float | None:
    """Number an ISO week (2025-W52) or a quarter (2025-Q4) consecutively; None for other text."""
    match = _PERIOD.fullmatch(cell.strip().upper())
    if match is None or bool(match[1]) == bool(match[4]):
        return None
    year, number = int(match[1] or match[4]), int(match[3])
    try:
        if match[2] == "W":
            return dt.date.fromisocalendar(year, number, 1).toordinal() // 7
        return 4 * year + dt.date(year, 3 * number, 1).month // 3
    except ValueError:
        return None
