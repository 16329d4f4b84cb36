"""CSV output for people, in which a spreadsheet finds no formula."""

import csv
import re
from collections.abc import Iterable
from typing import Final, TextIO

_FORMULA: Final = re.compile(r"""[\s"\ufeff]*[-+=@\uff0b\uff0d\uff1d\uff20]""")
_SIGNED_NUMBER: Final = re.compile(
    r" *[-+](inf|[$€£¥]?[.,]?\d[\d.,'\s]*+([eE][-+]?\d+)?([^\W\d]|[%°/$€£¥])*)? *"
)
"""A sign alone, or with a number and its unit. Escaping would turn these values into text."""


def write_rows(
    out: TextIO, rows: Iterable[Iterable[object]], *, separator: str = ",", quote_all: bool = False
) -> None:
    """Write CSV rows, with an apostrophe before any text that would start a formula."""
    # A spreadsheet that expects another separator starts a new cell after each one.
    others = ",;\t".replace(separator, "")
    boundary = re.compile(rf"([{others}]|\r(?!\n))")

    def escape(cell: object) -> object:
        if not isinstance(cell, str) or _SIGNED_NUMBER.fullmatch(cell):
            return cell
        return "".join(map(_escape_formula, boundary.split(cell)))

    quoting: Final = csv.QUOTE_ALL if quote_all else csv.QUOTE_MINIMAL
    writer = csv.writer(out, delimiter=separator, quoting=quoting, lineterminator="\n")
    writer.writerows(map(escape, row) for row in rows)


def _escape_formula(text: str) -> str:
    return f"'{text}" if _FORMULA.match(text) and not _SIGNED_NUMBER.fullmatch(text) else text
