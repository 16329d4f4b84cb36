"""Parsing human-written dates into days since 1970, and times into hours."""

import datetime as dt
import re
from collections.abc import Collection
from typing import Final, Literal, NamedTuple

from roost.tables.diagnostics import AmbiguityQuestion, ImportNote

DateOrder = Literal["day", "month", "year"]
"""The first field of an ambiguous date such as 03/04/26."""
DATE_ORDERS: Final[tuple[DateOrder, ...]] = ("day", "month", "year")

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
"""Each month in English, German, French, Spanish, Italian, Portuguese and Dutch."""
_CLOCK: Final = r"(\d{1,3}):(\d{2})(?::(\d{2}(?:[.,]\d+)?))?(?:\s*([ap])\.?m\.?)?"
_TIME: Final = re.compile(rf"{_CLOCK}|(\d{{1,2}})\s*([ap])\.?m\.?", re.IGNORECASE)
_FIELD: Final = r"(\d{1,4}|[^\W\d_]{3,})(?:st|nd|rd|th)?"
_BETWEEN: Final = r"([-/.]|[.,]?\s+)"
_DATE: Final = re.compile(
    rf"(?:[^\W\d_]{{2,}}\.?,?\s+)?{_FIELD}{_BETWEEN}{_FIELD}{_BETWEEN}(\d{{1,4}})"
    rf"(?:(?:T|,?\s+|(?<=/\d{{4}}):){_CLOCK}\s*(?:[A-Z]{{1,5}})?(?:[+-]\d{{1,2}}(?::?\d{{2}})?)?)?",
    re.IGNORECASE,
)
_UNIX_DATE: Final = re.compile(
    r"[A-Z][a-z]{2} +([A-Z][a-z]{2} +\d{1,2}) +([\d:.]+)(?: +\S+)? +(\d{4})"
)
"""Matches the format that Unix and Java print: Sun Mar  1 10:00:00 CET 2026."""
_FIELDS: Final = str.maketrans({"年": "-", "月": "-", "日": " ", "년": "-", "월": "-", "일": " "})
"""Translates the date field separators of Chinese, Japanese and Korean."""
_DOTTED: Final = re.compile(r"([01]\d|2[0-3])\.([0-5]\d)\.([0-5]\d)")
"""Matches Italian times such as 10.30.00. A cell that could also be a date is read as a date."""
_DAYS: Final = re.compile(r"(\d+) days?,? +(?=\d+:)")
_SAS_DATE: Final = re.compile(r"(\d{1,2})([A-Za-z]{3})(\d{4})(?::(.+))?")
"""SAS writes 01MAR2026:10:00:00."""
_YEAR: Final = r"(?P<year>(?:1[7-9]|20)\d\d)"
_MONTH_FORMS: Final = (
    re.compile(rf"(?P<month>[^\W\d_]{{3,10}})\.?,?[-/ ]{_YEAR}"),
    re.compile(rf"(?P<month>\d\d)/{_YEAR}"),
    re.compile(rf"{_YEAR}[-/M](?P<month>\d\d|[^\W\d_]{{3,10}})"),
    re.compile(rf"{_YEAR}[年년] ?(?P<month>\d\d?)[月월]"),
)
"""Match March 2025, 03/2025, 2025-03 and 2025年3月, which are read as the month's first day."""
_DURATION: Final = re.compile(
    r"(?:PT)?(?=\d)(?:(\d+)\s*h(?:(?:ou)?rs?)?\.?)?,?\s*(?:(\d+)\s*(?:m(?:in(?:ute)?s?)?\.?|(?<=h\d\d)$))?"
    r"(?:,?\s*(\d+)\s*s(?:ec(?:ond)?s?)?\.?)?",
    re.IGNORECASE,
)
"""Matches durations such as 13h 32m, 1 h or 45 min, and LibreOffice's PT13H32M00S."""
_EPOCH: Final = dt.date(1970, 1, 1).toordinal()
_HALF_DAY: Final = 12
_FULL_YEAR_DIGITS: Final = 4
_TWO_DIGITS: Final = 2
DEFAULT_CENTURY: Final = 1969
"""The first of the 100 years that two digits stand for, as in C and POSIX."""


class _Date(NamedTuple):
    """The unparsed fields of a date, and its time of day.

    Attributes:
        fields: The year, month and day, or the fields as written if their order is ambiguous.
        is_ambiguous: Whether the field order is ambiguous.
        sign: The field separator of an ambiguous date.
        time: The time of day in hours.
    """

    fields: tuple[str, str, str]
    is_ambiguous: bool
    sign: str
    time: float


def is_date(cell: str) -> bool:
    """Return whether a cell is a date, with or without a time of day."""
    return _DATE.fullmatch(_normalize(cell)) is not None and any(
        parse_date_as_epoch_days(cell, order) is not None for order in DATE_ORDERS
    )


def is_month(cell: str) -> bool:
    """Return whether a cell is written like a month and a year, without a day."""
    return any(form.fullmatch(cell) for form in _MONTH_FORMS)


def _normalize(cell: str) -> str:
    """Normalize months, and East Asian, Unix and SAS dates to a form that `_DATE` matches."""
    for form in _MONTH_FORMS if ":" not in cell else ():
        if match := form.fullmatch(cell):
            return f"{match['year']}-{match['month']}-01"
    if not cell.isascii():
        return re.sub(r"-\s+", "-", cell.translate(_FIELDS)).strip()
    if cell[:1].isalpha() and (match := _UNIX_DATE.fullmatch(cell)):
        return f"{match[1]} {match[3]} {match[2]}"
    if cell[:1].isdigit() and (match := _SAS_DATE.fullmatch(cell)):
        return " ".join(filter(None, match.groups()))
    return cell


def is_duration(cell: str) -> bool:
    """Return whether a cell is a duration in hours, minutes or seconds."""
    return parse_time_as_hours(cell) is not None and not is_time(cell)


def is_time(cell: str) -> bool:
    """Return whether a cell is a time without a date, such as 08:15 or 8 pm."""
    return _TIME.fullmatch(cell) is not None


def parse_time_as_hours(cell: str) -> float | None:
    """Parse a time or a duration into hours; return None if the cell is neither."""
    match = _TIME.fullmatch(cell)
    if match is None:
        if day_prefix := _DAYS.match(cell):  # as pandas and Python write it
            rest = parse_time_as_hours(cell[day_prefix.end() :])
            return None if rest is None else 24 * int(day_prefix[1]) + rest
        length = _DOTTED.fullmatch(cell) or _DURATION.fullmatch(cell)
        return length and _hours(length[1] or "0", length[2], length[3], None)
    return _hours(match[1] or match[5], match[2], match[3], match[4] or match[6])


def parse_date_as_epoch_days(
    cell: str, order: DateOrder | None, century: int | None = None
) -> float | None:
    """Parse a date into days since 1970, with the time of day as a fraction.

    Args:
        cell: The text of the cell.
        order: The first field of an ambiguous date; None rejects ambiguous dates.
        century: The first of the 100 years that two digits stand for; None is `DEFAULT_CENTURY`.

    Returns:
        The number of days, or None if the cell is not a valid date in this field order.
    """
    parsed = _parse_date(cell)
    if parsed is None or (parsed.is_ambiguous and order is None):
        return None
    year, month, day = parsed.fields
    if parsed.is_ambiguous and order == "day":
        year, day = day, year
    elif parsed.is_ambiguous and order == "month":
        year, month, day = day, year, month
    if len(year) not in (_TWO_DIGITS, _FULL_YEAR_DIGITS) or max(len(month), len(day)) > _TWO_DIGITS:
        return None
    full_year = int(year)
    if len(year) == _TWO_DIGITS:
        first = century or DEFAULT_CENTURY
        full_year = first + (full_year - first) % 100
    try:
        date = dt.date(full_year, int(month), int(day))
    except ValueError:
        return None
    return date.toordinal() - _EPOCH + parsed.time / 24


def date_part_if_ambiguous(cell: str) -> str | None:
    """Return a cell's date part if its day/month/year order is ambiguous, otherwise None."""
    parsed = _parse_date(cell)
    return parsed.sign.join(parsed.fields) if parsed and parsed.is_ambiguous else None


def date_part_if_short_year(cell: str) -> str | None:
    """Return a cell's date part if its year has two digits, otherwise None."""
    parsed = None if cell[:_FULL_YEAR_DIGITS].isdigit() else _parse_date(cell)
    if parsed is None or max(map(len, parsed.fields)) > _TWO_DIGITS:
        return None
    if parsed.is_ambiguous:
        return parsed.sign.join(parsed.fields)
    year, month, day = parsed.fields
    return f"{day}-{_MONTHS[int(month) - 1][:3].title()}-{year}"


def century_question(
    column: str, dates: Collection[str], order: DateOrder | None
) -> AmbiguityQuestion | None:
    """Ask for the century of two-digit years, if the default would put one in the future."""
    parsed = ((parse_date_as_epoch_days(date, order) or 0, date) for date in dates)
    days, latest = max(parsed, default=(0, ""))
    year, this_year = dt.date.fromordinal(_EPOCH + int(days)).year, dt.datetime.now(dt.UTC).year
    if year <= this_year:
        return None
    return AmbiguityQuestion(
        f"{latest} in column {column!r} could be in {year - 100} or {year}, depending on the "
        "earliest possible year",
        tuple(f"--century {f'{column}={first}'!r}" for first in (this_year - 99, DEFAULT_CENTURY)),
    )


def default_century_note(column: str) -> ImportNote:
    """Return the note for a column whose two-digit years are read with the default century."""
    text = f"two-digit years in column {column!r} are read as {DEFAULT_CENTURY} or later"
    return ImportNote(text, f"--century {f'{column}=1900'!r}")


def is_date_order_uncertain(cells: Collection[str]) -> bool:
    """Return whether year-first order is only a guess, as for dates such as 26-04-03."""
    return bool(cells) and all(parse_date_as_epoch_days(cell, "year") is not None for cell in cells)


def possible_date_field_orders(cells: Collection[str]) -> tuple[DateOrder, ...]:
    """Return the day/month/year orders that fit a column's dates; empty if they conflict.

    Year-first is considered only if the data supports it: a table has
    fewer distinct years than days.
    """
    ambiguous = [date for cell in cells if (date := _parse_date(cell)) and date.is_ambiguous]
    if not ambiguous:
        return ("day",)
    fits = [
        order
        for order in DATE_ORDERS
        if all(
            parse_date_as_epoch_days("-".join(date.fields), order) is not None for date in ambiguous
        )
    ]
    if any(date.sign == "." for date in ambiguous):  # nobody writes 12.31.2026
        fits = ["day", "year"] if "year" in fits else ["day"]
    first, _, last = (
        len(set(values)) for values in zip(*(date.fields for date in ambiguous), strict=True)
    )
    if len(fits) > 1 and "year" in fits and first > last:
        fits.remove("year")
    return tuple(fits)


def _parse_date(cell: str) -> _Date | None:
    match = _DATE.fullmatch(_normalize(cell))
    if match is None:
        return None
    one, sign, two, other, three, *clock = match.groups()
    time = _hours(*clock) if clock[0] else 0.0
    if not one.isdigit():
        return _date_with_month_name(one, two, three, time)
    if not two.isdigit():
        year, day = (one, three) if len(one) == _FULL_YEAR_DIGITS else (three, one)
        return _date_with_month_name(two, day, year, time)
    # 1.2.10 is a version, 01.02.10 a date.
    version = sign == "." and len(three) == _TWO_DIGITS and len(one) + len(two) < _FULL_YEAR_DIGITS
    if sign != other or sign not in "-/." or version:
        return None
    return _Date(
        (one, two, three), is_ambiguous=len(one) != _FULL_YEAR_DIGITS, sign=sign, time=time
    )


def month_number(name: str) -> int | None:
    """Return the month, from 1, for a full name or an unambiguous prefix; otherwise None."""
    name = name.lower()
    months = [
        month
        for month, names in enumerate(_MONTHS, 1)
        if any(m.startswith(name) for m in names.split())
    ]
    return months[0] if len(months) == 1 else None


def _date_with_month_name(name: str, day: str, year: str, time: float) -> _Date | None:
    """Build a date whose month is a name, either in full or as an unambiguous prefix."""
    if (month := month_number(name)) is None or not day.isdigit():
        return None
    return _Date((year, str(month), day), is_ambiguous=False, sign="", time=time)


def _hours(hour: str, minute: str | None, second: str | None, half: str | None) -> float:
    whole = int(hour)
    if half:
        whole = whole % _HALF_DAY + _HALF_DAY * (half.lower() == "p")
    return whole + int(minute or 0) / 60 + float((second or "0").replace(",", ".")) / 3600


def find_dominant_date_order(dates: Collection[str]) -> DateOrder | None:
    """Return the field order of dates with one typing error, or None if it is in doubt.

    Two errors may come from rows in another order, whose remaining dates would be misread. A date
    that no order accepts, such as 31/02/2026, is no evidence.
    """
    rejected = {
        order: {text for text in dates if parse_date_as_epoch_days(text, order) is None}
        for order in DATE_ORDERS
    }
    impossible = set.intersection(*rejected.values())
    errors = {order: len(texts - impossible) for order, texts in rejected.items()}
    best, second, *_ = sorted(errors, key=errors.__getitem__)
    is_dominant = errors[best] <= 1 and errors[second] > 4 * errors[best]
    return best if is_dominant or impossible >= {*dates} else None
