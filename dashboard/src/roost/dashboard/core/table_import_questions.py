"""Present the ambiguities in an uploaded table as questions with clickable answers."""

from collections.abc import Mapping, Sequence
from typing import Final

from pydantic import BaseModel, Field

Options = Sequence[tuple[str, str | None]]
"""Options of `roost data import`, as pairs of name and value."""

_ANSWER_TEXTS: Final[Mapping[str | tuple[str, str], str]] = {
    "header": "It is a header row",
    "no-header": "It is a data row",
    ("decimal", "."): "Decimal point, as in 0.5",
    ("decimal", ","): "Decimal comma, as in 0,5",
    "dates": "The {} comes first",
    ("predict", "number"): "It is a quantity, like a price (regression)",
    ("predict", "classes"): "Each value is a class (classification)",
    ("limits", "value"): "Use the limit as the value",
    ("limits", "missing"): "Treat it as missing",
    ("limits", "words"): "Treat the column as categorical",
    ("missing-ids", "separate"): "Count each of these rows as a separate person",
    ("missing-ids", "drop"): "Drop these rows",
    "century": "The earliest year is {}",
    ("footnotes", "skip"): "Skip these rows",
    ("footnotes", "keep"): "Keep these rows",
    "sheet": "Use sheet {}",
    "missing": "Treat as missing: {}",
    "others-missing": "Treat all of these as missing",
    "drop-marks": "Keep the numbers and drop the flags",
    "words": "Treat as categorical: {}",
    "leave-out": "Exclude: {}",
}


class Answer(BaseModel):
    """One way to resolve an ambiguity."""

    text: str
    query: str = Field(description="append this to the query string and upload the file again")


class Question(BaseModel):
    """An ambiguity in a table, with its possible answers."""

    text: str
    answers: list[Answer]


def describe_answer_options(options: Options) -> str:
    """Describe in plain language the table import options that one answer to a question sets."""
    name, first = options[0]
    words = _ANSWER_TEXTS.get((name, first or "")) or _ANSWER_TEXTS.get(name, f"{name} {{}}")
    return words.format(", ".join(value or "" for _, value in options))


def options_to_query_params(options: Options) -> list[tuple[str, str]]:
    """Convert table import options to URL query parameters."""
    return [
        ("header", "false") if name == "no-header" else (name.replace("-", "_"), value or "true")
        for name, value in options
    ]
