"""Warnings about possible problems in an imported table."""

import datetime as dt
import math
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

from roost.tables.diagnostics import ImportNote
from roost.tables.files.code_pages import CODE_PAGES
from roost.tables.importing.identifier_detection import (
    is_id_header,
    is_personal_header,
    may_identify_people,
)
from roost.tables.parsing.categories import group_spellings
from roost.tables.parsing.columns import Column
from roost.tables.parsing.dates import default_century_note
from roost.tables.parsing.numbers import explain_non_numeric, split_unit
from roost.tables.stored_checks import StoredSummary, ValueRange
from roost.wire.name_lists import quote_names

_UNNAMED: Final = re.compile(r"column \d+")
"""Matches the placeholder that `TableFormat.name` gives an unnamed column."""
_MANY_WORDS: Final = 20
_MANY_CLASSES: Final = 10
_MAX_COLUMNS_SHOWN: Final = 8
_EXACT: Final = 1e-9
_DAY: Final = re.compile(
    r"(?:19|20)\d\d(?:0[1-9]|1[0-2])(?:0[1-9]|[12]\d|3[01])(?:(?:[01]\d|2[0-4])(?:[0-5]\d){0,2})?"
)
"""Matches a compact date such as 20260301, optionally followed by the time of day."""
_DATE_HEADER: Final = re.compile(r"(?i)(?<![a-z])(?:date|day|time|dob|fecha)(?![a-z])|datum")
_POSTCODE_HEADER: Final = re.compile(
    r"(?i)(?<![a-z])(?:zip|plz|(?:zip|post|postal)[ _-]?code|postleitzahl)$"
)
_PERIOD: Final = re.compile(
    r"(?i)(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec|q[1-4])[a-z]{0,6}[-/ ']+\d\d(?:\d\d)?"
)
"""Matches Mar-25, which is a day or a month, and quarters."""
_SERIAL_DAYS: Final = (10_000, 60_000)
"""The years 1927 to 2064 as spreadsheets store them: days since 1899-12-30."""
_COMMON_SENTINELS: Final = (-99.0, -999.0, -999.9, -9999.0, -99999.0)
"""Sentinels that data loggers write for a missing value."""


def quality_notes(
    features: Sequence[Column], label: Column | None, encoding: str, others: Sequence[Column] = ()
) -> Iterator[ImportNote]:
    """Yield notes on possibly misread or useless columns, each with any option that fixes it.

    Args:
        features: The columns for training, or for analysis if there is no label.
        label: The column to predict, if any.
        encoding: The file's encoding if it was guessed, else empty.
        others: The columns that are stored only for analysis.
    """
    columns = (*features, *others, *filter(None, [label]))
    if page := CODE_PAGES.get(encoding):
        texts = (text for column in columns for text in (column.name, *column.words))
        if example := next((text for text in texts if not text.isascii()), None):
            yield ImportNote(
                f"the file is not UTF-8; its encoding was guessed as {page.name}: {example!r}",
                "--encoding NAME",
            )
    yield from stored_notes(columns)
    for column in columns:
        yield from _spelling_notes(column)
        if column is not label or column.kind != "number":
            yield from _ambiguous_type_notes(column)
    for column in features:
        yield from _feature_notes(column)
        yield from _privacy_notes(column, f"--leave-out {column.name!r}")
    yield from _unparsed_notes(features)
    yield from _imputation_notes(features if label else ())
    for column in others:
        yield from _privacy_notes(column, f"--leave-out {column.name!r}")
    if label is not None:
        yield from _privacy_notes(label)
    yield from _header_notes(columns)
    if label and len(label.words) > _MANY_CLASSES and (why := explain_non_numeric(label.words)):
        yield ImportNote(f"the label {label.name!r} is treated as classes: {why}")
    yield from sentinel_notes(columns)


def stored_notes(columns: Sequence[Column], ignored: Collection[str] = ()) -> Iterator[ImportNote]:
    """Return the warnings of implausible numbers and garbled text, except the `ignored` codes."""
    summary = StoredSummary(
        [ValueRange(c.name, c.minimum, c.maximum, c.count) for c in columns if c.kind == "number"]
    )
    for column in columns:
        for text in (column.name, *column.words):
            summary.add_text(text)
    return (ImportNote.warning(f.text) for f in summary.check() if f.code not in ignored)


def _ambiguous_type_notes(column: Column) -> Iterator[ImportNote]:
    """Yield a note if a column's cells do not settle its type."""
    name, cell, as_words = column.name, column.ambiguous_cell, f"--words {column.name!r}"
    if column.kind == "number" and column.is_integer and (cell or _POSTCODE_HEADER.search(name)):
        code = cell or f"{column.minimum:.0f}"
        yield ImportNote(f"codes such as {code} in column {name!r} are read as numbers", as_words)
    elif cell and column.kind == "date":
        yield default_century_note(name)
    elif cell.isalpha() and column.kind == "yes/no" and column.minimum == column.maximum:
        yield ImportNote(f"column {name!r} holds only {cell!r}, and is read as yes/no", as_words)
    elif cell.isalpha() and len(column.words) == 1:
        yield ImportNote(
            f"column {name!r} holds only {cell!r}, and is read as a category; if it is boolean, "
            "write true or false"
        )


def marker_notes(columns: Iterable[Column]) -> Iterator[ImportNote]:
    """Yield a note for each marker that was read as missing, but may be a category."""
    names_by_marker: dict[str, list[str]] = {}
    for column in columns:
        for marker in column.seen_markers.values():
            names_by_marker.setdefault(marker, []).append(column.name)
    for marker, names in names_by_marker.items():
        shown = names[:_MAX_COLUMNS_SHOWN]
        where = f"column{'s' if len(names) > 1 else ''} {', '.join(map(repr, shown))}"
        if more := len(names) - len(shown):
            where += f" and {more} more"
        options = " ".join(f"--not-missing {f'{name}={marker}'!r}" for name in shown)
        yield ImportNote(f"{marker!r} in {where} is read as a missing value", options)


def _spelling_notes(column: Column) -> Iterator[ImportNote]:
    """Yield a note on how a column's spelling variants were treated."""
    where = f"in column {column.name!r}"
    if column.canonical_spellings:
        word, canonical = next(iter(column.canonical_spellings.items()))
        more = (
            f", and {len(column.canonical_spellings) - 1} more spelling variants are merged"
            if len(column.canonical_spellings) > 1
            else ""
        )
        yield ImportNote(f"{word!r} is treated as {canonical!r} {where}{more}", "--exact-words")
    elif alike := next((group for group in group_spellings(column.words) if len(group) > 1), None):
        yield ImportNote(f"{alike[0]!r} and {alike[1]!r} are separate categories {where}")


def _feature_notes(column: Column) -> Iterator[ImportNote]:
    name, leave_out = column.name, f"--leave-out {column.name!r}"
    if _is_row_counter(column):
        yield ImportNote(f"column {name!r} only counts the rows", leave_out)
    elif is_id_header(name) or is_personal_header(name):
        message = f"column {name!r} looks like an identifier, but is kept as a feature"
        yield ImportNote(message, leave_out)
    elif _UNNAMED.match(name) and column.kind == "number" and column.is_integer:
        yield ImportNote(f"{name!r} has no name in the file, and may be a row index", leave_out)
    if column.kind == "number" and _are_days(column):
        message = f"dates such as {column.minimum:.0f} in column {name!r} are read as plain numbers"
        yield ImportNote(message, leave_out)
    if column.kind == "number" and _are_serial_dates(column):
        message = (
            f"numbers such as {column.minimum:.0f} in column {name!r} may be spreadsheet dates; "
            "format them as dates to match the tables of other devices"
        )
        yield ImportNote(message)


def _unparsed_notes(columns: Sequence[Column]) -> Iterator[ImportNote]:
    """Yield one note for the columns that may hold numbers or dates in an unknown format."""
    if unparsed := [c for c in columns if not c.is_declared and _mostly_digits(c.words)]:
        first, *others = unparsed
        examples = ", ".join(map(repr, islice(first.words, 2)))
        more = f", as are the values in {quote_names([c.name for c in others])}" if others else ""
        yield ImportNote(f"in column {first.name!r}, {examples} are treated as categories{more}")


def _imputation_notes(columns: Sequence[Column]) -> Iterator[ImportNote]:
    if incomplete := sorted((c for c in columns if c.missing), key=lambda c: -c.missing):
        counts = ", ".join(f"{c.missing} in {c.name!r}" for c in incomplete[:_MAX_COLUMNS_SHOWN])
        counts += ", …" * (len(incomplete) > _MAX_COLUMNS_SHOWN)
        fills = {
            "treated as no category"
            if c.kind == "words"
            else "imputed with the mean over all devices"
            for c in incomplete
        }
        yield ImportNote(f"missing values are {' or '.join(sorted(fills))}: {counts}")


def _header_notes(columns: Sequence[Column]) -> Iterator[ImportNote]:
    """Yield signs that a row of data was read as part of the header, or the reverse."""
    if column := next(
        (candidate for candidate in columns if candidate.words and candidate.unit), None
    ):
        yield ImportNote(
            f"the line below the header is read as units, but has {column.unit!r} in column "
            f"{column.name!r}, which holds categories; if it is data, move it further down"
        )
    if all(candidate.words.get(candidate.name) for candidate in columns):
        name = columns[-1].name
        yield ImportNote(
            f"the header seems to be repeated among the rows: column {name!r} holds {name!r}",
            f"--missing {f'{name}={name}'!r}",
        )


def _privacy_notes(column: Column, option: str = "") -> Iterator[ImportNote]:
    """Yield a warning if the categories of a column may identify people."""
    if not column.is_public and may_identify_people(column):
        text = (
            f"column {column.name!r} may identify people: its values, such as "
            f"{next(iter(column.words))!r}, can leave the device and become part of the model"
        )
        yield ImportNote(text, option)


def sentinel_notes(columns: Collection[Column]) -> Iterator[ImportNote]:
    """Yield a note for each likely missing-value sentinel, listing all columns that have it."""
    columns_by_value: dict[tuple[float, str], list[Column]] = {}
    for column in columns:
        is_measured = column.kind in ("number", "date")
        sentinels = (
            column.extremes.find_sentinels(column.total, column.spread) if is_measured else []
        )
        if (
            column.kind == "number"
            and column.minimum in _COMMON_SENTINELS
            and column.minimum not in sentinels
        ):
            sentinels.append(column.minimum)
        for value in sentinels:
            columns_by_value.setdefault((value, _format_value(column, value)), []).append(column)
    for (value, text), affected in columns_by_value.items():
        names = [column.name for column in affected]
        where = f"column{'s' if len(names) > 1 else ''} {', '.join(map(repr, names))}"
        message = f"{text} in {where} is read as data, but may mark a missing value"
        others = (other for other in columns if other.name not in names and other.kind != "words")
        if any(
            other.minimum <= value <= other.maximum for other in others
        ):  # It is valid elsewhere.
            yield ImportNote(message, " ".join(f"--missing {f'{name}={text}'!r}" for name in names))
        else:
            yield ImportNote(message, f"--missing {text}")


def _format_value(column: Column, value: float) -> str:
    if column.kind == "date":
        return str(dt.date(1970, 1, 1) + dt.timedelta(value))
    return f"{value:.15g}"


def _is_row_counter(column: Column) -> bool:
    """Return whether a column holds consecutive integers from 0 or 1, like a row number."""
    if column.kind != "number" or not column.is_integer or column.count < _MANY_WORDS:
        return False
    expected = (column.count**3 - column.count) / 12  # The spread of consecutive integers.
    is_counted = math.isclose(column.spread, expected, rel_tol=_EXACT)
    return is_counted and (column.minimum, column.maximum - column.count) in ((0, -1), (1, 0))


def _are_days(column: Column) -> bool:
    """Return whether a column's numbers look like dates without separators, such as 20260301."""
    values = column.extremes.counts
    return len(values) > 1 and all(map(_DAY.fullmatch, (f"{value:.15g}" for value in values)))


def _are_serial_dates(column: Column) -> bool:
    """Return whether a column is named like a date and holds a spreadsheet's day numbers."""
    first, last = _SERIAL_DAYS
    return (
        bool(_DATE_HEADER.search(column.name)) and first <= column.minimum <= column.maximum <= last
    )


def _mostly_digits(words: Collection[str]) -> bool:
    """Return whether most categories look like numbers, times or dates in an unknown format."""
    numbers = (split_unit(word)[0].lstrip("(<>~=\"'") for word in words)
    return sum(1 for n in numbers if n[:1].isdigit() or _PERIOD.fullmatch(n)) * 2 > len(words)
