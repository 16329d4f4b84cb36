"""Encoding single rows that arrive as JSON objects, using the schema's types without inference."""

import math
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from roost.tables.diagnostics import TableError
from roost.tables.parsing.categories import CategoryLookup, normalize_nfc
from roost.tables.parsing.columns import YES_NO
from roost.tables.parsing.dates import parse_date_as_epoch_days, parse_time_as_hours
from roost.tables.parsing.numbers import is_missing, parse_number, split_unit
from roost.tables.schemas.schema import InputColumn, Schema
from roost.wire.name_lists import abbreviate_names

_INTEGER: Final = re.compile(r"(-?\d+)[.,]0{1,2}")


def encode_record(
    record: Mapping[str, object], schema: Schema, unknown: dict[str, str] | None = None
) -> list[float]:
    """Encode one row as network inputs.

    Args:
        record: The values by column name. A number may be text in table notation, such as
            "$41.49" or "0,5". Null counts as missing, and extra columns are ignored.
        schema: The model's schema.
        unknown: Receives the row's categories that the model does not know, by column.

    Raises:
        TableError: If a column is absent, has an invalid value, or is required and has none.
    """
    lacking = [column.name for column in schema.inputs if column.name not in record]
    if lacking:
        raise TableError(f"the row is missing {', '.join(lacking)}")
    inputs: list[float] = []
    for feature in schema.inputs:
        value = record[feature.name]
        if feature.kind == "words":
            code = (
                None
                if value is None
                else find_category(
                    feature, CategoryLookup(feature.words, feature.yes_no), str(value)
                )
            )
            if code is None and feature.required:
                raise TableError(
                    f"{feature.name} must be one of the model's categories: "
                    + abbreviate_names(list(feature.words))
                )
            if code is None and unknown is not None and not is_missing(str(value)):
                unknown[feature.name] = str(value)
            if feature.is_raw:
                inputs.append(math.nan if code is None else float(code))
            else:
                inputs += [float(code == index) for index in range(len(feature.words))]
        else:
            parsed = _number(feature, value)
            if feature.required and math.isnan(parsed):
                raise TableError(f"{feature.name} is missing, but the model needs a value")
            if feature.is_exposure and parsed < 0:
                raise TableError(f"{feature.name} is the exposure, so it must not be negative")
            scaled = 0.0 if math.isnan(parsed) else (parsed - feature.mean) / feature.scale
            inputs.append(parsed if feature.is_raw else scaled)
    return inputs


def find_category(column: InputColumn, known: CategoryLookup, cell: str) -> int | None:
    """Return a cell's index among a column's categories, which `known` holds; None if unknown.

    A required input may be a factor of a numeric column, so there `2.0` also matches `2`.
    """
    text = normalize_nfc(cell.strip())
    index = known.index_of(text)
    if index is None and column.required and (integer := _INTEGER.fullmatch(text)):
        return known.index_of(integer[1])
    return index


def _number(wanted: InputColumn, value: object) -> float:
    """Convert a column's value to a number; NaN if it is missing."""
    if value is None or (isinstance(value, str) and is_missing(value)):
        return math.nan
    text = str(value).strip()
    readings = _readings(wanted, text)
    values = {reading for reading in readings if reading is not None and math.isfinite(reading)}
    if len(values) == 1:
        return values.pop()
    prefix = f"{wanted.name} is {text[:40]!r}"
    if values:
        plain = (
            "as 2026-12-31"
            if wanted.kind == "date"
            else "without a thousands separator, as 1200 or 1.2"
        )
        raise TableError(f"{prefix}, which is ambiguous: write it {plain}")
    unit = f" in {wanted.unit}" if wanted.unit else ""
    raise TableError(f"{prefix}, but must be a {wanted.kind}{unit}")


def _readings(wanted: InputColumn, text: str) -> list[float | None]:
    """Return every possible numeric reading of a cell, as one record may not show its notation."""
    if wanted.kind == "yes/no":
        number = parse_number(text, ".")
        return [YES_NO.get(text.lower(), number if number in (0, 1) else None)]
    if wanted.kind == "date":
        if "-" in text and (value := parse_date_as_epoch_days(text, "year")) is not None:
            return [value]
        return [
            parse_date_as_epoch_days(text, "day"),
            parse_date_as_epoch_days(text, "month"),
            parse_date_as_epoch_days(text, "year"),
        ]
    if wanted.kind == "time":
        return [parse_time_as_hours(text)]
    bare, unit = split_unit(text)
    for candidate in (text, bare) if unit == wanted.unit else (text,):
        with suppress(ValueError):
            return [float(candidate)]
    return [parse_number(bare, "."), parse_number(bare, ",")] if unit in ("", wanted.unit) else []
