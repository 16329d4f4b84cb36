"""What is worth a look in a table that was read."""

import datetime as dt
import math
import re
from collections.abc import Collection, Iterator, Sequence
from itertools import islice
from typing import Final

from roost.tables.code_pages import PAGES
from roost.tables.columns import Column
from roost.tables.findings import Note
from roost.tables.identifiers import is_id_header, is_personal_header, may_identify
from roost.tables.numbers import why_no_number
from roost.tables.text import DAMAGED
from roost.tables.words import groups

#: What `Form.name` calls a column without a name.
_UNNAMED: Final = re.compile(r"column \d+")
_MANY_WORDS: Final = 20
_MANY_CLASSES: Final = 10
_EXACT: Final = 1e-9
#: A year, a month, a day, and perhaps the time of day.
_DAY: Final = re.compile(
    r"(?:19|20)\d\d(?:0[1-9]|1[0-2])(?:0[1-9]|[12]\d|3[01])(?:(?:[01]\d|2[0-4])(?:[0-5]\d){0,2})?"
)
_DATE_HEADER: Final = re.compile(r"(?i)(?<![a-z])(?:date|day|time|dob|fecha)(?![a-z])|datum")
#: The years 1927 to 2064 as spreadsheets store them: days since 1899-12-30.
_SERIAL_DAYS: Final = (10_000, 60_000)
#: What loggers write where they have no value.
_NO_VALUE: Final = (-99.0, -999.0, -999.9, -9999.0, -99999.0)


def notes_of(features: Sequence[Column], label: Column, encoding: str) -> Iterator[Note]:
    """Yield what may have been misread, or teaches nothing, with the option that changes it."""
    columns = (*features, label)
    if page := PAGES.get(encoding):
        texts = (text for each in columns for text in (each.name, *each.words))
        if shown := next((text for text in texts if not text.isascii()), None):
            yield Note(f"not UTF-8, so read as {page.name}, a guess: {shown!r}", "--encoding NAME")
    texts = (text for each in columns for text in (each.name, *each.words))
    if broken := next((text for text in texts if DAMAGED in text or "\0" in text), None):
        yield Note(f"a letter is damaged in {broken!r}", "--encoding NAME")
    for column in columns:
        yield from _spellings(column)
    for column in features:
        yield from _about(column)
        yield from _exposure(column, f"--leave-out {column.name!r}")
    yield from _exposure(label)
    yield from _header_doubts(columns)
    if len(label.words) > _MANY_CLASSES and (why := why_no_number(label.words)):
        yield Note(f"the label {label.name!r} is taken as classes: {why}")
    yield from _no_values(columns)


def _spellings(column: Column) -> Iterator[Note]:
    """Yield what became of words that differ in writing alone."""
    where = f"in column {column.name!r}"
    if column.same:
        word, most = next(iter(column.same.items()))
        more = f", and {len(column.same) - 1} more so" if len(column.same) > 1 else ""
        yield Note(f"{word!r} counts as {most!r} {where}{more}", "--exact-words")
    elif alike := next((group for group in groups(column.words) if len(group) > 1), None):
        yield Note(f"{alike[0]!r} and {alike[1]!r} are two words {where}")


def _about(column: Column) -> Iterator[Note]:
    name, leave_out = column.name, f"--leave-out {column.name!r}"
    if _numbers_rows(column):
        yield Note(f"column {name!r} only counts the rows", leave_out)
    elif is_id_header(name) or is_personal_header(name):
        told = f"column {name!r} looks like an identifier, of which nothing can be learned"
        yield Note(told, leave_out)
    elif _UNNAMED.match(name) and column.kind == "number" and column.whole:
        yield Note(f"{name!r} has no name in the file, and may number the rows", leave_out)
    elif _mostly_digits(column.words):
        some = ", ".join(map(repr, islice(column.words, 2)))
        yield Note(f"in column {name!r}, {some} are taken as words", leave_out)
    if column.kind == "number" and _are_days(column):
        told = f"dates such as {column.least:.0f} in column {name!r} are taken as plain numbers"
        yield Note(told, leave_out)
    if column.kind == "number" and _are_serial_dates(column):
        told = (
            f"numbers such as {column.least:.0f} in column {name!r} may be spreadsheet dates; "
            "format them as dates to match the tables of other devices"
        )
        yield Note(told)
    if column.missing:
        fill = "no word" if column.kind == "words" else "the mean of all devices"
        some, whose = ("value is", "its") if column.missing == 1 else ("values are", "their")
        told = f"{column.missing} {some} missing in column {name!r}: {fill} takes {whose} place"
        yield Note(told)


def _header_doubts(columns: Sequence[Column]) -> Iterator[Note]:
    """Yield signs that a row of data was read as part of the header, or the reverse."""
    if column := next((each for each in columns if each.words and each.unit), None):
        yield Note(
            f"the line below the header is read as units, but has {column.unit!r} in column "
            f"{column.name!r}, which holds categories; if it is data, move it further down"
        )
    if all(each.words.get(each.name) for each in columns):
        name = columns[-1].name
        yield Note(
            f"the header seems to be repeated among the rows: column {name!r} holds {name!r}",
            f"--missing {f'{name}={name}'!r}",
        )


def _exposure(column: Column, option: str = "") -> Iterator[Note]:
    """Yield a warning if the categories of a column may identify people."""
    if may_identify(column):
        text = (
            f"column {column.name!r} may identify people: its values, such as "
            f"{next(iter(column.words))!r}, can leave the device and become part of the model"
        )
        yield Note(text, option)


def _no_values(columns: Collection[Column]) -> Iterator[Note]:
    """Yield each number or date that may stand for a missing value, with all its columns."""
    found: dict[tuple[float, str], list[Column]] = {}
    for column in columns:
        is_measured = column.kind in ("number", "date")
        apart = column.edges.apart(column.total, column.spread) if is_measured else []
        if column.kind == "number" and column.least in _NO_VALUE and column.least not in apart:
            apart.append(column.least)
        for value in apart:
            found.setdefault((value, _written(column, value)), []).append(column)
    for (value, text), there in found.items():
        names = [each.name for each in there]
        where = f"column{'s' if len(names) > 1 else ''} {', '.join(map(repr, names))}"
        told = f"say so if {text} in {where} stands for a missing value"
        others = (each for each in columns if each.name not in names and each.kind != "words")
        if any(each.least <= value <= each.most for each in others):  # where it is a number
            yield Note(told, " ".join(f"--missing {f'{name}={text}'!r}" for name in names))
        else:
            yield Note(told, f"--missing {text}")


def _written(column: Column, value: float) -> str:
    if column.kind == "date":
        return str(dt.date(1970, 1, 1) + dt.timedelta(value))
    return f"{value:.15g}"


def _numbers_rows(column: Column) -> bool:
    """Tell whether a column has each number from 0 or 1 on, as a row number does."""
    if column.kind != "number" or not column.whole or column.count < _MANY_WORDS:
        return False
    counted = (column.count**3 - column.count) / 12  # the spread of numbers that follow each other
    is_counted = math.isclose(column.spread, counted, rel_tol=_EXACT)
    return is_counted and (column.least, column.most - column.count) in ((0, -1), (1, 0))


def _are_days(column: Column) -> bool:
    """Tell whether numbers are days without signs between their fields."""
    values = column.edges.counts
    return len(values) > 1 and all(map(_DAY.fullmatch, (f"{value:.15g}" for value in values)))


def _are_serial_dates(column: Column) -> bool:
    """Return whether a column is named like a date and holds a spreadsheet's day numbers."""
    first, last = _SERIAL_DAYS
    return bool(_DATE_HEADER.search(column.name)) and first <= column.least <= column.most <= last


def _mostly_digits(words: Collection[str]) -> bool:
    """Tell whether words look like numbers, times or dates in a form that is not recognised."""
    return sum(1 for word in words if word.lstrip("(<>~=\"'")[:1].isdigit()) * 2 > len(words)
