"""Dates and times as people write them: days since 1970, and hours."""

import datetime as dt
import re
from collections.abc import Collection
from typing import Final, Literal, NamedTuple

#: What comes first in 03/04/26.
Order = Literal["day", "month", "year"]
ORDERS: Final[tuple[Order, ...]] = ("day", "month", "year")

#: Each month in English, German, French, Spanish, Italian, Portuguese and Dutch.
_MONTHS: Final = (
    "january januar janvier enero gennaio janeiro januari",
    "february februar février fevrier febrero febbraio fevereiro februari",
    "march märz maerz mrz mars marzo março marco maart",
    "april avril abril aprile",
    "may mai mayo maggio maio mei",
    "june juni juin junio giugno junho",
    "july juli juillet julio luglio julho",
    "august août aout agosto augustus",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",
    "november novembre noviembre novembro",
    "december dezember décembre decembre diciembre dicembre dezembro",
)
_CLOCK: Final = r"(\d{1,3}):(\d{2})(?::(\d{2}(?:[.,]\d+)?))?(?:\s*([ap])\.?m\.?)?"
_TIME: Final = re.compile(rf"{_CLOCK}|(\d{{1,2}})\s*([ap])\.?m\.?", re.IGNORECASE)
_FIELD: Final = r"(\d{1,4}|[^\W\d_]{3,})(?:st|nd|rd|th)?"
_BETWEEN: Final = r"([-/.]|[.,]?\s+)"
_DATE: Final = re.compile(
    rf"(?:[^\W\d_]{{2,}}\.?,?\s+)?{_FIELD}{_BETWEEN}{_FIELD}{_BETWEEN}(\d{{1,4}})"
    rf"(?:(?:T|,?\s+|(?<=/\d{{4}}):){_CLOCK}\s*(?:[A-Z]{{1,5}})?(?:[+-]\d{{1,2}}(?::?\d{{2}})?)?)?",
    re.IGNORECASE,
)
#: What Unix and Java print: Sun Mar  1 10:00:00 CET 2026.
_PRINTED: Final = re.compile(
    r"[A-Z][a-z]{2} +([A-Z][a-z]{2} +\d{1,2}) +([\d:.]+)(?: +\S+)? +(\d{4})"
)
#: Between the fields of a date in Chinese, Japanese and Korean.
_FIELDS: Final = str.maketrans({"年": "-", "月": "-", "日": " ", "년": "-", "월": "-", "일": " "})
#: In Italy; where it may be a day as well, it is one.
_DOTTED: Final = re.compile(r"([01]\d|2[0-3])\.([0-5]\d)\.([0-5]\d)")
_DAYS: Final = re.compile(r"(\d+) days?,? +(?=\d+:)")
#: SAS writes 01MAR2026:10:00:00.
_JOINED: Final = re.compile(r"(\d{1,2})([A-Za-z]{3})(\d{4})(?::(.+))?")
#: Such as 13h 32m, 1 h or 45 min; or PT13H32M00S, as LibreOffice keeps it.
_LENGTH: Final = re.compile(
    r"(?:PT)?(?=\d)(?:(\d+)\s*h(?:(?:ou)?rs?)?\.?)?,?\s*(?:(\d+)\s*(?:m(?:in(?:ute)?s?)?\.?|(?<=h\d\d)$))?"
    r"(?:,?\s*(\d+)\s*s(?:ec(?:ond)?s?)?\.?)?",
    re.IGNORECASE,
)
_EPOCH: Final = dt.date(1970, 1, 1).toordinal()
_HALF_DAY: Final = 12
_WHOLE: Final = 4
_PAIR: Final = 2
#: Two digits of a year up to this one are of this century, as in C and POSIX.
_PIVOT: Final = 68


class _Date(NamedTuple):
    """A date's fields as they stand there, and its time of day in hours.

    Attributes:
        fields: Year, month and day; or as they stand there if their order is open.
        open: Whether it is.
        sign: Between the fields of an open one.
        time: Of the day.
    """

    fields: tuple[str, str, str]
    open: bool
    sign: str
    time: float


def is_date(cell: str) -> bool:
    """Tell whether a cell is a date, with a time of day or without."""
    return _DATE.fullmatch(_usual(cell)) is not None and any(
        days(cell, order) is not None for order in ORDERS
    )


def _usual(cell: str) -> str:
    """Return a date with its fields in an order and between signs that are read."""
    if not cell.isascii():
        return re.sub(r"-\s+", "-", cell.translate(_FIELDS)).strip()
    if cell[:1].isalpha() and (found := _PRINTED.fullmatch(cell)):
        return f"{found[1]} {found[3]} {found[2]}"
    if cell[:1].isdigit() and (found := _JOINED.fullmatch(cell)):
        return " ".join(filter(None, found.groups()))
    return cell


def is_length(cell: str) -> bool:
    """Tell whether a cell says how long something took, in hours, minutes or seconds."""
    return hours(cell) is not None and not is_time(cell)


def is_time(cell: str) -> bool:
    """Tell whether a cell is a time alone, such as 08:15 or 8 pm."""
    return _TIME.fullmatch(cell) is not None


def hours(cell: str) -> float | None:
    """Return a time or a length of time in hours, or None if the cell is none."""
    match = _TIME.fullmatch(cell)
    if match is None:
        if found := _DAYS.match(cell):  # as pandas and Python write it
            rest = hours(cell[found.end() :])
            return None if rest is None else 24 * int(found[1]) + rest
        length = _DOTTED.fullmatch(cell) or _LENGTH.fullmatch(cell)
        return length and _hours(length[1] or "0", length[2], length[3], None)
    return _hours(match[1] or match[5], match[2], match[3], match[4] or match[6])


def days(cell: str, order: Order | None) -> float | None:
    """Return a date as days since 1970, with the time of day as a fraction.

    Args:
        cell: What stands there.
        order: What comes first where three numbers leave it open; None rejects such dates.

    Returns:
        None if the cell is no date, or no day of the calendar in this order.
    """
    found = _read(cell)
    if found is None or (found.open and order is None):
        return None
    year, month, day = found.fields
    if found.open and order == "day":
        year, day = day, year
    elif found.open and order == "month":
        year, month, day = day, year, month
    if len(year) not in (_PAIR, _WHOLE) or max(len(month), len(day)) > _PAIR:
        return None
    whole = int(year)
    if len(year) == _PAIR:
        whole += 2000 if whole <= _PIVOT else 1900
    try:
        date = dt.date(whole, int(month), int(day))
    except ValueError:
        return None
    return date.toordinal() - _EPOCH + found.time / 24


def ambiguous_day(cell: str) -> str | None:
    """Return a date without its time of day, or None if its meaning needs no field order."""
    found = _read(cell)
    return found.sign.join(found.fields) if found and found.open else None


def is_order_guessed(cells: Collection[str]) -> bool:
    """Return whether dates such as 26-04-03 all fit year first, so more rows may tip the choice."""
    return bool(cells) and all("-" in cell and days(cell, "year") is not None for cell in cells)


def date_orders(cells: Collection[str]) -> tuple[Order, ...]:
    """Return what may come first in a column's dates; one if that is sure, none if they differ.

    The year comes first in 26-04-03 alone, and only where nothing speaks against it: the years of a
    table differ less than its days.
    """
    found = [date for cell in cells if (date := _read(cell)) and date.open]
    if not found or any(date.sign == "." for date in found):  # nobody writes 12.31.2026
        return ("day",)
    fits = [
        order
        for order in ORDERS
        if all(days("-".join(date.fields), order) is not None for date in found)
    ]
    first, _, last = (len(set(each)) for each in zip(*(date.fields for date in found), strict=True))
    if len(fits) > 1 and "year" in fits and (first > last or found[0].sign == "/"):
        fits.remove("year")
    return tuple(fits)


def _read(cell: str) -> _Date | None:
    match = _DATE.fullmatch(_usual(cell))
    if match is None:
        return None
    one, sign, two, other, three, *clock = match.groups()
    time = _hours(*clock) if clock[0] else 0.0
    if not one.isdigit():
        return _named(one, two, three, time)
    if not two.isdigit():
        year, day = (one, three) if len(one) == _WHOLE else (three, one)
        return _named(two, day, year, time)
    # 1.2.10 is a version, 01.02.10 a date.
    version = sign == "." and len(three) == _PAIR and len(one) + len(two) < _WHOLE
    if sign != other or sign not in "-/." or version:
        return None
    return _Date((one, two, three), open=len(one) != _WHOLE, sign=sign, time=time)


def _named(name: str, day: str, year: str, time: float) -> _Date | None:
    """Return a date whose month is a word: in full, or its first letters."""
    name = name.lower()
    months = [
        at for at, names in enumerate(_MONTHS, 1) if any(m.startswith(name) for m in names.split())
    ]
    if len(months) != 1 or not day.isdigit():
        return None
    return _Date((year, str(months[0]), day), open=False, sign="", time=time)


def _hours(hour: str, minute: str | None, second: str | None, half: str | None) -> float:
    whole = int(hour)
    if half:
        whole = whole % _HALF_DAY + _HALF_DAY * (half.lower() == "p")
    return whole + int(minute or 0) / 60 + float((second or "0").replace(",", ".")) / 3600
