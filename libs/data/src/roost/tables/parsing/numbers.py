"""Parsing numbers in the notations that tables use.

A table uses either a decimal point or a decimal comma throughout. The thousands separator is then
the other of the two, an apostrophe or a space.
"""

import math
import re
from collections.abc import Collection, Iterable, Sequence
from itertools import filterfalse
from typing import Final

MISSING_MARKERS: Final = frozenset(
    (
        *("", "?", "-", "--", ".", "na", "n/a", "#n/a", "#na", "nan", "-nan", "null", "none"),
        *("nil", "missing", "inf", "-inf", "+inf", "infinity", "-infinity", "#nv", "#n/d"),
        *("k.a.", "k. a.", "n.a.", "n. a.", "n.v.", "n.d.", "n/d"),
    )
)
"""Common markers for a missing value, in lower case."""
KEEPABLE_MARKERS: Final = MISSING_MARKERS - {"", "."}
"""The markers that can be categories. A point cannot, since it would match empty cells."""
NONE: Final = "none"
"""The marker that a first import reads as a category among other categories."""
_SPREADSHEET_ERROR: Final = re.compile(r"#[^#\s]{1,12}[!?]")
"""Matches a spreadsheet error in any language: #VALUE!, #WERT!, #NAME?."""
_SPACES: Final = "'\u2019\u00a0\u202f\u2009 "
_GROUP: Final = rf"[{_SPACES}]"
_ADDRESS: Final = r"[12]?\d{1,2}(?:\.[12]\d\d){3}"
"""Matches an IP address, which must not be read as a number with points between thousands."""
_SIGN: Final = "[-+\u2212]"
_EXPONENT: Final = r"(?:[eE][+-]?\d+)?"
_LAKHS: Final = r"[1-9]\d?(?:,\d{2})+,\d{3}"
"""Matches Indian digit grouping, such as 2,11,000 and 1,00,00,000."""
_FORMS: Final = {
    ".": re.compile(
        rf"{_SIGN}?(?:\d+|[1-9]\d{{0,2}}(?:,\d{{3}})+|{_LAKHS}|\d{{1,3}}(?:{_GROUP}\d{{3}})+)?(?:\.\d*)?{_EXPONENT}"
    ),
    ",": re.compile(
        rf"(?!{_ADDRESS}$){_SIGN}?(?:\d+|[1-9]\d{{0,2}}(?:\.\d{{3}})+|\d{{1,3}}(?:{_GROUP}\d{{3}})+)?(?:,\d*)?{_EXPONENT}"
    ),
}
_PLAIN: Final = {
    ".": str.maketrans("\u2212", "-", "," + _SPACES),
    ",": str.maketrans(",\u2212", ".-", "." + _SPACES),
}
_ACCOUNTING: Final = re.compile(
    rf"(?P<late>\d[\d.,{_SPACES}]*[.,]\d+)[-\u2212]|\((?P<within>\d[\d.,{_SPACES}]*[.,]\d\d)\)"
    rf"|(?P<whole>{_SIGN}?\d[\d.,{_SPACES}]*)[.,](?:--?|[\u2013\u2014])"
)
"""Matches accounting notation: 12.50- and (12.50) for -12.50, and 12,- for 12.00."""
_WIDE: Final = str.maketrans("\uff0e\uff0c\uff0d\uff0b\uff05\u066b\u066c", ".,-+%.,")
"""Translates full-width and Arabic number punctuation to ASCII."""
_DASHES: Final = ("\u2010", "\u2011", "\u2012", "\u2013", "\u2014")
"""Dashes that people type in place of a minus sign."""
_LAST: Final = ("-", ")", "\u2212", "\u2013", "\u2014")
_SYMBOLS: Final = "$€£¥₹₽₩₺₪₫₴₦฿"
_MONEY: Final = (
    rf"(?:US|[ACRS]|HK|NT)?\$|[{_SYMBOLS}]|Rs\.?|EUR|USD|GBP|CHF|JPY|CNY|INR|SEK|NOK|DKK|PLN|CZK|HUF"
    "|CAD|AUD|BRL"  # not SKU1001
)
_LIMIT: Final = re.compile(r"\s*[<>\u2264\u2265]=?\s*(?=[-+.,]?\d)")
"""Matches the operator of a bound, such as a laboratory's <0.01 or a sensor's >500."""
_LIKE_A_NUMBER: Final = re.compile(
    rf"[(<>~=\u2264\u2265\u2248\"' ]*(?:{_MONEY})?\s*{_SIGN}?[.,]?\d"
)
_MARK: Final = re.compile(
    r"\s*(?:[^\W\d_]{1,3}|[*!?#\u2020\u2021\u2191\u2193]{1,3}|\([^\W\d_]{1,3}\))\s*$"
)
"""Matches a flag after a number, such as a laboratory's H or a statistical office's asterisk."""
_END: Final = r"(?:[.,](?:--?|[\u2013\u2014])|[-\u2212](?!\w))?"
"""Matches an accounting suffix: a trailing minus, or a dash for zero cents."""
_WITH_UNIT: Final = re.compile(
    rf"({_SIGN}?)({_MONEY})?\s*({_SIGN}?[.,]?\d(?:[\d.,{_SPACES}]*\d)?{_END})\s*([^\W\d_²³][^\d]{{0,15}}\d?|[%‰°{_SYMBOLS}][^\d]{{0,8}})?"
)
"""Matches a number with a unit, such as 12.5 kg, 3 m/s², 40%, $1,200 or -€5."""


def is_missing(cell: str, kept: Collection[str] = ()) -> bool:
    """Return whether a cell is empty or marks a missing value.

    Args:
        cell: The cell.
        kept: The markers that are ordinary values in the cell's column, in lower case.
    """
    text = cell.strip().lower()
    if text in MISSING_MARKERS:
        return text not in kept
    return text.startswith("#") and bool(_SPREADSHEET_ERROR.fullmatch(text))


def parse_number(cell: str, decimal: str) -> float | None:
    """Return the number that a cell holds, or None if it holds something else."""
    cell = _normalize(cell.strip())
    if not cell or not _FORMS[decimal].fullmatch(cell):
        return None
    try:
        value = float(cell.translate(_PLAIN[decimal]))
    except ValueError:  # a sign or a point alone
        return None
    return value if math.isfinite(value) else None


def strip_inequality_sign(cell: str) -> str:
    """Strip the operator from a bound such as ``<0.01``; return other cells unchanged."""
    return _if_number(_LIMIT.sub("", cell, count=1), cell) if _LIMIT.match(cell) else cell


def strip_trailing_flag(cell: str) -> str:
    """Strip the flag from a cell such as ``5.1 H`` or ``5.1*``; return other cells unchanged."""
    return _if_number(_MARK.sub("", cell), cell)


def _if_number(bare: str, cell: str) -> str:
    return (
        bare if parse_number(bare, ".") is not None or parse_number(bare, ",") is not None else cell
    )


def _normalize(text: str) -> str:
    """Normalize accounting notation, non-ASCII punctuation and spreadsheet escapes in a number."""
    if not text.isascii():
        text = text.translate(_WIDE)
        text = f"-{text[1:]}" if text[:1] in _DASHES else text
    if text[:1] in ("'", "="):  # Escapes that stop a spreadsheet's conversion: '0012, ="0012".
        text = text[2:-1] if text[:2] == '="' else text[1:]
    match = _ACCOUNTING.fullmatch(text) if text[-1:] in _LAST else None
    if match is None:
        return text
    return match["whole"] or f"-{match['late'] or match['within']}"


def is_currency(unit: str) -> bool:
    """Return whether a unit is a currency's sign or code."""
    return re.fullmatch(_MONEY, unit) is not None


def split_unit(cell: str) -> tuple[str, str]:
    """Split a cell into its number text and its unit; return (cell, "") if it has no unit."""
    match = _WITH_UNIT.fullmatch(cell.strip())
    if match is None or bool(match[2]) == bool(match[4]):
        return cell, ""
    return match[1] + match[3], (match[2] or match[4]).strip()


def parse_numbers(cells: Sequence[str], decimal: str) -> list[float] | None:
    """Parse a column's cells, with NaN for missing values; return None if one is not a number.

    Args:
        cells: The column.
        decimal: The decimal separator. If empty, it is still unknown, and a number with a point or
            a comma makes the result None.
    """
    text = "".join(cells)
    if not decimal and ("." in text or "," in text):
        punctuated = (cell for cell in cells if "." in cell or "," in cell)
        if not all(is_missing(cell) or not decimal_separators(cell) for cell in punctuated):
            return None
    # Fast path: float() handles most large tables, and rejects thousands separators.
    if not ("_" in text or "n" in text or "N" in text or (decimal == "," and "." in text)):
        points = [cell.replace(",", ".") for cell in cells] if decimal == "," else cells
        try:
            quick = list(map(float, points))
        except ValueError:
            quick = [math.inf]
        if math.isfinite(sum(quick)):
            return quick
    if "" in cells:  # The non-empty cells may still qualify for the fast path.
        present = parse_numbers([cell for cell in cells if cell], decimal)
        values = iter(present or ())
        return (
            present if present is None else [next(values) if cell else math.nan for cell in cells]
        )
    parsed: list[float] = []
    for cell in cells:
        value = parse_number(cell, decimal or ".")
        if value is None:
            if not is_missing(cell):
                return None
            value = math.nan
        parsed.append(value)
    return parsed


def decimal_separators(cell: str) -> str:
    """Return the decimal separators with which a cell is a number: both for ``1,234``.

    The result is empty if the cell is not a number, or has neither a point nor a comma.
    """
    text = _normalize(cell.strip())
    if "." not in text and "," not in text:
        return ""
    return "".join(sign for sign, form in _FORMS.items() if form.fullmatch(text))


def explain_non_numeric(cells: Iterable[str]) -> str:
    """Explain, with an example, why cells that look numeric are not a numeric column.

    Return an empty string unless most cells start with a digit, optionally after a sign or a
    currency symbol.
    """
    units: dict[str, list[str]] = {}
    unread: list[str] = []
    others: list[str] = []
    for cell in filterfalse(is_missing, map(str.strip, cells)):
        bare, unit = split_unit(cell)
        if parse_number(bare, ".") is not None or parse_number(bare, ",") is not None:
            units.setdefault(unit, []).append(cell)
        elif _LIKE_A_NUMBER.match(cell):
            unread.append(cell)
        else:
            others.append(cell)
    if len(unread) + sum(map(len, units.values())) <= len(others):
        return ""
    if len(units) > 1:
        top_units = sorted(units, key=lambda unit: -len(units[unit]))[:2]
        examples = (f"{units[unit][0]!r} is in {unit or 'no unit'}" for unit in top_units)
        return f"{' and '.join(examples)}: use the same unit for all values"
    odd = [*unread, *others]
    return f"{odd[0]!r} is in an unrecognized format" if odd else ""
