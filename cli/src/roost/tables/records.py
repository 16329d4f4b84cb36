"""Rows that a program sends as objects of JSON: their types are said, so nothing is guessed."""

import math
from collections.abc import Mapping
from contextlib import suppress

from roost.tables.columns import YES_NO
from roost.tables.dates import days, hours
from roost.tables.findings import TableProblem
from roost.tables.numbers import is_missing, number, split_unit
from roost.tables.schema import Input, Schema
from roost.tables.text import composed
from roost.tables.words import Known


def encoded_record(
    record: Mapping[str, object], schema: Schema, unknown: dict[str, str] | None = None
) -> list[float]:
    """Return a network's inputs for one row.

    Args:
        record: The value of each column by its name. A number may be a text as tables have it,
            such as "$41.49" or "0,5". What is null counts as missing, and others columns as none.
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
            found = _number(wanted, value)
            inputs.append(0.0 if math.isnan(found) else (found - wanted.mean) / wanted.scale)
    return inputs


def _number(wanted: Input, value: object) -> float:
    """Return what a column's value is worth; NaN if it is missing."""
    if value is None or (isinstance(value, str) and is_missing(value)):
        return math.nan
    text = str(value).strip()
    readings = _readings(wanted, text)
    found = {each for each in readings if each is not None and math.isfinite(each)}
    if len(found) == 1:
        return found.pop()
    told = f"{wanted.name} is {text[:40]!r}"
    if found:
        plain = "as 2026-12-31" if wanted.kind == "date" else "without thousands, as 1200 or 1.2"
        raise TableProblem(f"{told}, which can be read in two ways: write it {plain}")
    unit = f" in {wanted.unit}" if wanted.unit else ""
    raise TableProblem(f"{told}, and should be a {wanted.kind}{unit}")


def _readings(wanted: Input, text: str) -> list[float | None]:
    """Return what a cell can be; a single one cannot tell its decimal sign, as a table does."""
    if wanted.kind == "yes/no":
        return [YES_NO.get(text.lower())]
    if wanted.kind == "date":
        if "-" in text and (found := days(text, "year")) is not None:
            return [found]
        return [days(text, "day"), days(text, "month"), days(text, "year")]
    if wanted.kind == "time":
        return [hours(text)]
    bare, unit = split_unit(text)
    for each in (text, bare) if unit == wanted.unit else (text,):
        with suppress(ValueError):
            return [float(each)]
    return [number(bare, "."), number(bare, ",")] if unit in ("", wanted.unit) else []
