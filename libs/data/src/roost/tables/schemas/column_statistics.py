"""Means and standard deviations of table columns, from a secure sum over the devices.

For each numeric column the training guest contributes the count, the sum and the sum of squares.
The last two are fixed-point numbers, split into digits that a secure sum adds exactly
(``table_summary.c``).
"""

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from typing import Final, NamedTuple, TypeVar

from roost.tables.diagnostics import TableError
from roost.tables.schemas.merge import mean_and_scale
from roost.tables.schemas.reconciliation import ZERO_ONE_TOLERANCE
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema

_DIGITS: Final = 16
_DIGIT_BITS: Final = 32
_LOWEST_EXPONENT: Final = -192
_WIDTH: Final = 1 + 2 * _DIGITS
_Column = TypeVar("_Column", InputColumn, OutputColumn)


class _Moments(NamedTuple):
    """The number of a column's values on all devices, their sum and their sum of squares."""

    rows: int
    total: Fraction
    squares: Fraction


def numeric_columns(schema: Schema) -> list[str]:
    """Return the names of the columns that a model scales, with a numeric label last."""
    names = [column.name for column in schema.inputs if column.kind != "words"]
    return names if schema.output.classes else [*names, schema.output.name]


def schema_for_devices(schema: Schema, rounded: Collection[str] = ()) -> str:
    """Return the schema as devices receive it for a fit check or a secure sum.

    Args:
        schema: The model's schema. Neither task needs the categories of its inputs.
        rounded: The columns whose statistics each device rounds before the sum.
    """
    inputs = tuple(replace(column, words=()) for column in schema.inputs)
    request = json.loads(replace(schema, inputs=inputs).to_json())
    for column in (*request["inputs"], request["output"]):
        if column["name"] in rounded:
            column["rounded"] = True
    return json.dumps(request, ensure_ascii=False, separators=(",", ":"))


def apply_summed_statistics(schema: Schema, total: str) -> Schema:
    """Return a copy of a schema with the column means and scales from a secure sum's total.

    Raises:
        TableError: If the total is not the sum of the guest's output for this schema.
    """
    scales = {name: _scale(moments) for name, moments in _read_moments(schema, total).items()}
    inputs = tuple(_scaled(column, scales) for column in schema.inputs)
    return replace(schema, inputs=inputs, output=_scaled(schema.output, scales))


def find_empty_columns(schema: Schema, total: str) -> set[str]:
    """Return the numeric columns to which no device contributed statistics.

    Raises:
        TableError: If the total is not the sum of the guest's output for this schema.
    """
    return {name for name, moments in _read_moments(schema, total).items() if moments.rows <= 0}


def find_zero_one_columns(schema: Schema, total: str) -> set[str]:
    """Return the columns whose sum equals their sum of squares, as it does for only 0 and 1.

    The result is meaningless for a column whose statistics the devices rounded.

    Raises:
        TableError: If the total is not the sum of the guest's output for this schema.
    """
    return {
        name
        for name, moments in _read_moments(schema, total).items()
        if abs(moments.squares - moments.total) < ZERO_ONE_TOLERANCE * moments.rows
    }


def _scaled(column: _Column, scales: Mapping[str, tuple[float, float]]) -> _Column:
    mean, scale = scales.get(column.name, (column.mean, column.scale))
    return replace(column, mean=mean, scale=scale)


def _read_moments(schema: Schema, total: str) -> dict[str, _Moments]:
    names = numeric_columns(schema)
    try:
        numbers = [int(number) for number in total.split()]
    except ValueError:
        numbers = []
    if len(numbers) != len(names) * _WIDTH:
        raise TableError(f"the secure sum does not hold statistics of {len(names)} columns")
    moments = {}
    for index, name in enumerate(names):
        count, *digits = numbers[index * _WIDTH : (index + 1) * _WIDTH]
        moments[name] = _Moments(count, _decode(digits[:_DIGITS]), _decode(digits[_DIGITS:]))
    return moments


def _scale(moments: _Moments) -> tuple[float, float]:
    count, total, squares = moments
    spread = max(0.0, float(squares - total * total / (count or 1)))
    return mean_and_scale([{"count": max(0, count), "sum": float(total), "spread": spread}])


def _decode(digits: Sequence[int]) -> Fraction:
    value = sum(digit << (_DIGIT_BITS * index) for index, digit in enumerate(digits))
    return Fraction(value, 1 << -_LOWEST_EXPONENT)
