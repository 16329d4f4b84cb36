"""Warnings about devices whose tables fit a new model, but probably do not agree (TABLE-021)."""

import math
from collections.abc import Iterator, Mapping
from statistics import median_low
from typing import Any, Final, TypeAlias

from roost.protocol.round.notices import Notice
from roost.tables import Schema
from roost.wire.name_lists import abbreviate_names

_Tables: TypeAlias = Mapping[str, Mapping[str, Any]]

_MAX_DEVICES_SHOWN: Final = 3
_MIN_VALUES: Final = 10
_MAGNITUDE_RATIO: Final = 8.0
"""A little less than the effect of a lost decimal point, or of millimeters among centimeters."""


def describe_disagreements(schema: Schema, tables: _Tables) -> Iterator[Notice]:
    """Yield warnings about unused columns, and about values of very different magnitudes.

    Args:
        schema: The result of `merge_schemas`.
        tables: The content of each fitting device's ``table.json``, by device name.
    """
    columns: dict[str, dict[str, Mapping[str, Any]]] = {}
    for device, table in tables.items():
        for column in (*table["inputs"], table["output"]):
            columns.setdefault(column["name"], {})[device] = column
    used = {schema.output.name, *(column.name for column in schema.inputs)}
    if unused := [
        f"{name!r} ({abbreviate_names([*by_device], _MAX_DEVICES_SHOWN)})"
        for name, by_device in sorted(columns.items())
        if name not in used
    ]:
        yield Notice.info(
            "the model does not use these columns, because too few devices have them: "
            f"{abbreviate_names(unused)}. If the names differ between devices, "
            "rename the columns and import the files again"
        )
    if outliers := [
        f"{name!r} ({comparison})"
        for name, by_device in sorted(columns.items())
        if name in used and (comparison := _compare_magnitudes(by_device))
    ]:
        yield Notice.warning(
            "the magnitudes of these columns differ between devices: "
            f"{abbreviate_names(outliers)}. Unless the populations differ that "
            "much, import them with the same units, decimal separators and missing-value codes"
        )


def _compare_magnitudes(columns: _Tables) -> str:
    """Describe the device whose root mean square is far from the median, or return ""."""
    magnitudes = {
        device: math.sqrt(column["squares"] / column["count"])
        for device, column in columns.items()
        if column["kind"] == "number" and column["count"] >= _MIN_VALUES and column["squares"] > 0
    }
    if not magnitudes or not (typical := median_low(magnitudes.values())):
        return ""
    device = max(magnitudes, key=lambda name: _ratio(magnitudes[name], typical))
    if _ratio(magnitudes[device], typical) < _MAGNITUDE_RATIO:
        return ""
    other = next(name for name, magnitude in magnitudes.items() if magnitude == typical)
    return f"about {magnitudes[device]:.3g} on {device}, {typical:.3g} on {other}"


def _ratio(first: float, second: float) -> float:
    """Return the larger number divided by the smaller one."""
    low, high = sorted((first, second))
    return high / low if low else math.inf
