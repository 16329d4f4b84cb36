"""Fitting a new model's schema to what the five-person rule lets devices report (TABLE-095)."""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from roost.client.errors import RoostError
from roost.client.formatting.reporter import NoticeReporter
from roost.tables import Schema
from roost.tables.schemas.merge import pool_moments
from roost.tables.schemas.schema import MIN_CATEGORY_ROWS
from roost.wire.name_lists import abbreviate_names

_Summary = Mapping[str, Any]
_Tell = Callable[[str], object]
_FEW_PEOPLE: Final = f"fewer than {MIN_CATEGORY_ROWS} people"


def drop_rare_categories(
    schema: Schema, tables: Sequence[_Summary], tell: _Tell, remedy: str, *, min_classes: int
) -> Schema:
    """Drop the inputs whose categories were all withheld, and report what is missing.

    Raises:
        RoostError: If no input is left, or a classifier would have fewer than `min_classes`.
    """
    rule = f"categories of {_FEW_PEOPLE} stay on their device. To include them, {remedy}"
    if tables[0]["output"]["kind"] == "classes" and len(schema.output.classes) < min_classes:
        raise RoostError(f"{schema.output.name} has too few common classes to train on: {rule}")
    schema = _drop_inputs(schema, {c.name for c in schema.inputs if not c.width}, tell, rule)
    withheld = {c["name"] for table in tables for c in table["inputs"] if c.get("withheld")}
    if partial := [c.name for c in schema.inputs if c.words and c.name in withheld]:
        tell(f"some values of {', '.join(partial)} may count as missing: {rule}")
    return schema


def drop_unscaled_inputs(
    schema: Schema, names: Collection[str], tell: _Tell, remedy: str
) -> Schema:
    """Drop the numeric inputs of which no device reported statistics, and report them.

    Raises:
        RoostError: If no input is left, or `names` includes the label.
    """
    rule = f"statistics of {_FEW_PEOPLE} stay on their device. To do without them, {remedy}"
    if schema.output.name in names:
        raise RoostError(f"{schema.output.name} has too few values to train on: {rule}")
    return _drop_inputs(schema, names, tell, rule)


def find_unreported_columns(tables: Sequence[_Summary]) -> set[str]:
    """Return the numeric columns of which no summary has statistics."""
    return {name for name, columns in _group_numbers(tables).items() if not columns}


def reserve_unit_scale(schema: Schema, tables: Sequence[_Summary]) -> Schema:
    """Leave the scale 1, which marks a constant (TABLE-083), to the inputs that are constant.

    A deviation that was rounded to a power of two is often exactly 1.
    """
    varying = {n for n, own in _group_numbers(tables).items() if own and pool_moments(own)[1] == 1}
    inputs = (
        replace(column, scale=math.nextafter(1, 2)) if column.name in varying else column
        for column in schema.inputs
    )
    return replace(schema, inputs=tuple(inputs))


def warn_of_skipped_rows(tell: _Tell, label: str, devices: Sequence[str]) -> None:
    """Warn that some devices have a class that the model lacks because it is too rare to name."""
    NoticeReporter.of(tell).warn(
        f"a class of {label} is left out of the model, because it is too rare to be named "
        f"({_FEW_PEOPLE} on a device), so training skips its rows on {abbreviate_names(devices)}. "
        "If you know the class, add it with `roost model extend`",
        devices,
    )


def _drop_inputs(schema: Schema, names: Collection[str], tell: _Tell, rule: str) -> Schema:
    if not (dropped := [column.name for column in schema.inputs if column.name in names]):
        return schema
    if len(dropped) == len(schema.inputs):
        raise RoostError(f"no column is left to train on: {rule}")
    tell(f"the model does not use {', '.join(dropped)}: {rule}")
    return replace(schema, inputs=tuple(c for c in schema.inputs if c.name not in names))


def _group_numbers(tables: Sequence[_Summary]) -> dict[str, list[_Summary]]:
    """Return the summaries that have statistics, for each numeric column."""
    groups: dict[str, list[_Summary]] = {}
    for column in (c for table in tables for c in (*table["inputs"], table["output"])):
        if column["kind"] not in ("words", "classes"):
            groups.setdefault(column["name"], []).extend([column] if column["count"] else [])
    return groups
