"""Rows that a program sends as objects of JSON: their types are said, so nothing is guessed."""

import math
from collections.abc import Mapping

from roost.tables.columns import YES_NO
from roost.tables.dates import days, hours
from roost.tables.findings import TableProblem
from roost.tables.numbers import is_missing
from roost.tables.schema import Input, Schema
from roost.tables.text import composed
from roost.tables.words import Known


def encoded_record(
    record: Mapping[str, object], schema: Schema, unknown: dict[str, str] | None = None
) -> list[float]:
    """Return a network's inputs for one row.

    Args:
        record: The value of each column by its name. A number may be a text such as "0.5"; dates
            begin with the year. What is null counts as missing, and others columns as none.
        schema: The model's.
        unknown: Gets the word of each column that the model does not know.

    Raises:
        TableProblem: a column is not there, or holds something else.
    """
    lacking = [each.name for each in schema.inputs if each.name not in record]
    if lacking:
        raise TableProblem(f"it has no {', '.join(lacking)}")
    inputs: list[float] = []
    for wanted in schema.inputs:
        value = record[wanted.name]
        if wanted.kind == "words":
            place = (
                None if value is None else Known(wanted.words).place(composed(str(value).strip()))
            )
            if place is None and unknown is not None and not is_missing(str(value)):
                unknown[wanted.name] = str(value)
            inputs += [float(place == each) for each in range(len(wanted.words))]
        else:
            number = _number(wanted, value)
            inputs.append(0.0 if math.isnan(number) else (number - wanted.mean) / wanted.scale)
    return inputs


def _number(wanted: Input, value: object) -> float:
    """Return what a column's value is worth; NaN if it is missing."""
    if value is None or (isinstance(value, str) and is_missing(value)):
        return math.nan
    text, found = str(value).strip(), None
    if wanted.kind == "yes/no":
        found = YES_NO.get(text.lower())
    elif wanted.kind == "date":
        found = days(text, "year")
    elif wanted.kind == "time":
        found = hours(text)
    elif not isinstance(value, bool):
        try:
            found = float(text)
        except ValueError:
            found = None
    if found is None or not math.isfinite(found):
        raise TableProblem(f"{wanted.name} is {text[:40]!r}, and should be a {wanted.kind}")
    return found
