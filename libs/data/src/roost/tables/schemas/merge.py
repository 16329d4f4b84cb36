"""Merging the table schemas of many devices, matching columns by name."""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from roost.tables.diagnostics import TableError
from roost.tables.parsing.categories import CategoryLookup, canonical_spellings
from roost.tables.parsing.columns import TYPE_FAMILIES
from roost.tables.schemas.reconciliation import (
    Reconciliation,
    describe_label_difference,
    reconcile_tables,
    restate_summary,
)
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema

_MAX_NAMES_SHOWN: Final = 5
_EQUAL_TOLERANCE: Final = 1e-11
"""The relative difference below which values count as equal up to rounding error."""
_RECOVERABLE_PRECISION: Final = 3e-7
"""The smallest relative difference that can be recovered from a sum of squares."""
_UNKNOWN: Final = "sent a table summary in an unknown format"


def merge_schemas(tables: Mapping[str, Mapping[str, Any]]) -> tuple[Schema, dict[str, str]]:
    """Build a schema from the devices' tables, after reconciling their differences.

    Categories and classes are the sorted union over all devices, and numbers are scaled by the
    pooled statistics.

    Args:
        tables: The content of each device's ``table.json``, by device name.

    Returns:
        The schema, and a description of the mismatch for each incompatible device.

    Raises:
        TableError: If there is no valid table.
    """
    reconciled = reconcile_summaries(tables)
    return build_schema(reconciled), reconciled.left_out


def reconcile_summaries(
    tables: Mapping[str, Mapping[str, Any]], outdated: Collection[str] = ()
) -> Reconciliation:
    """Validate untrusted summaries, and pass the valid ones to `reconcile_tables`.

    Raises:
        TableError: If there is no valid table.
    """
    invalid = {name: _UNKNOWN for name, table in tables.items() if not is_table_summary(table)}
    if len(invalid) == len(tables):
        reasons = "; ".join(f"{name} {reason}" for name, reason in invalid.items())
        raise TableError(reasons or "there is no table to train on")
    reconciled = reconcile_tables({n: t for n, t in tables.items() if n not in invalid}, outdated)
    reconciled.left_out |= invalid
    return reconciled


def build_schema(reconciled: Reconciliation) -> Schema:
    """Pool the categories and statistics of reconciled tables."""
    yes_no = reconciled.yes_no
    inputs = (
        replace(
            _input(name, columns),
            is_optional=name in reconciled.optional,
            yes_no=yes_no.get(name, ()),
            takes_zero_one=name in reconciled.zero_one,
        )
        for name, columns in _group_inputs(reconciled).items()
    )
    output = _output([table["output"] for table in reconciled.tables.values()])
    return Schema(tuple(inputs), replace(output, yes_no=yes_no.get(output.name, ())))


def _group_inputs(reconciled: Reconciliation) -> dict[str, list[Mapping[str, Any]]]:
    """Return the devices' columns for each input, sorted by name."""
    groups: dict[str, list[Mapping[str, Any]]] = {}
    for table in reconciled.tables.values():
        for column in table["inputs"]:
            groups.setdefault(column["name"], []).append(column)
    return dict(sorted(groups.items()))


def combine_table_summaries(tables: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Combine the table summaries of several devices as if one device had all their rows.

    Args:
        tables: The content of each device's ``table.json``, by device name. Incompatible tables
            are left out. So are columns on which the tables differ, because a model that is built
            from the result would not tell the devices how to read them.

    Returns:
        The ``table.json`` content of the combined table.

    Raises:
        TableError: If there is no valid table.
    """
    reconciled = reconcile_summaries(tables, outdated=tables)
    fitting, inputs = reconciled.tables.values(), _group_inputs(reconciled)
    empty = {name for table in fitting for name in _empty_columns(table)}
    empty -= {*inputs, *reconciled.dropped, *reconciled.unused}
    return {
        "v": 1,
        "inputs": [*map(_merge_columns, inputs.values())],
        "output": _merge_columns([table["output"] for table in fitting]),
        **({"empty": sorted(empty)} if empty else {}),
    }


def _merge_columns(columns: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    kinds = {column["kind"] for column in columns}
    merged = {"name": columns[0]["name"], "kind": kinds.pop() if len(kinds) == 1 else "number"}
    if unit := _unit(columns):
        merged["unit"] = unit
    if (key := merged["kind"]) in ("words", "classes"):
        flags = {flag: True for flag in ("exact", "withheld") if any(c.get(flag) for c in columns)}
        return {**merged, key: _all_words(columns, key), **flags}
    merged |= {key: sum(column[key] for column in columns) for key in ("sum", "squares", "count")}
    if any("spread" in column for column in columns):
        merged["spread"] = _spread(columns)[1]
    evidence = [column.get("zero_one") for column in columns if column["count"]]
    if evidence and None not in evidence:
        merged["zero_one"] = all(evidence)
    return merged


def add_label_classes(schema: Schema, table: Mapping[str, Any]) -> Schema:
    """Return the schema with another table's classes added, ignoring the rest of that table."""
    if not (schema.output.classes and is_table_summary(table)):
        return schema
    label = restate_summary(schema, table)["output"]
    if label["name"] != schema.output.name:
        return schema
    known = sort_categories({*schema.output.classes, *label.get("classes", ())})
    return replace(schema, output=replace(schema.output, classes=known))


def describe_schema_mismatch(schema: Schema, table: Mapping[str, Any]) -> str:
    """Describe why a device's table does not fit a model; return an empty string if it fits.

    Args:
        schema: The model's schema.
        table: The content of the device's ``table.json``.
    """
    if not is_table_summary(table):
        return _UNKNOWN
    table = restate_summary(schema, table)
    output, label = schema.output, table["output"]
    columns = {column.name: TYPE_FAMILIES[column.kind] for column in schema.inputs}
    units = {column.name: column.unit for column in schema.inputs if column.unit}
    kind = "classes" if output.classes else "number"
    unit = output.unit or label.get("unit", "")
    if reason := _difference(table, columns, units, (output.name, kind, unit)):
        return reason
    known = CategoryLookup(output.classes)
    new = [name for name in label.get("classes", ()) if known.index_of(name) is None]
    return f"has {output.name} = {new[0]}, a class that the model does not know" if new else ""


def is_table_summary(table: Mapping[str, Any]) -> bool:
    """Return whether an untrusted table summary has all the required fields, with valid types."""
    try:
        inputs, output = table["inputs"], table["output"]
        known = output["kind"] in ("classes", "number") and all(
            column["kind"] in TYPE_FAMILIES for column in inputs
        )
        empty = all(isinstance(name, str) for name in _empty_columns(table))
        return known and empty and all(map(_is_column, [*inputs, output]))
    except (KeyError, TypeError, AttributeError, OverflowError):
        return False


def _is_column(column: Mapping[str, Any]) -> bool:
    words = {"words": "words", "classes": "classes"}.get(column["kind"])
    texts = [column["name"], column.get("unit", ""), *(column[words] if words else ())]
    sums = [] if words else [column["sum"], column["squares"], column["count"]]
    sizes = [*sums[2:], column.get("spread", 0.0)]
    return (
        all(isinstance(text, str) for text in texts)
        and all(map(math.isfinite, [*sums, *sizes]))
        and min(sizes) >= 0
    )


def _columns_by_name(table: Mapping[str, Any]) -> dict[str, Mapping[str, Any]]:
    return {column["name"]: column for column in table["inputs"]}


def _empty_columns(table: Mapping[str, Any]) -> Sequence[str]:
    """Return the names of the columns in which no row of a table has a value."""
    return tuple(table.get("empty", ()))


def _difference(
    table: Mapping[str, Any],
    columns: Mapping[str, str],
    units: Mapping[str, str],
    output: tuple[str, str, str],
) -> str:
    """Describe how a table differs from the expected columns, ignoring extra ones, or return ""."""
    named = _columns_by_name(table)
    families = {name: TYPE_FAMILIES[column["kind"]] for name, column in named.items()}
    if lacking := sorted(columns.keys() - families.keys() - set(_empty_columns(table))):
        others = sorted(families.keys() - columns.keys()) or sorted(families)
        more = ", …" if len(others) > _MAX_NAMES_SHOWN else ""
        # Stored: 0.2.0
        # Earlier releases kept a heading's comment mark.
        marked = next((name for name in lacking if name.removeprefix("# ") in others), None)
        fix = f': write "{marked}" with these quotes in the header, and import it again'
        return (
            f"has no column {', '.join(lacking)}; it has "
            f"{', '.join(others[:_MAX_NAMES_SHOWN])}{more}{fix if marked else ''}"
        )
    for name, family in columns.items():
        if name not in families:
            continue
        if families[name] != family:
            fix = _describe_retyping(named[name], family)
            return f"has {families[name]} in column {name}, others have {family}{fix}"
        unit = named[name].get("unit", "")
        if units.get(name, unit) != unit:
            return f"has column {name} in {unit or 'no unit'}, others in {units[name] or 'no unit'}"
    return describe_label_difference(table["output"], *output)


def _describe_retyping(column: Mapping[str, Any], expected: str) -> str:
    """Return how to give a column the type that an existing model expects, or ""."""
    again = "import it again with --replace"
    if expected == "words":
        return f": {again} --words {column['name']!r}"
    if {word.lower() for word in column.get("words", ())} in ({"f"}, {"t"}):
        retype = f"{again} --reset-type {column['name']!r}"
        return f": write true or false if it is boolean, and {retype}"
    return ""


def _input(name: str, columns: Sequence[Mapping[str, Any]]) -> InputColumn:
    if columns[0]["kind"] == "words":
        return InputColumn(name, "words", words=_all_words(columns, "words"))
    kinds = {column["kind"] for column in columns}
    mean, scale = mean_and_scale(columns)
    return InputColumn(
        name, kinds.pop() if len(kinds) == 1 else "number", _unit(columns), mean, scale
    )


def _output(columns: Sequence[Mapping[str, Any]]) -> OutputColumn:
    name = columns[0]["name"]
    if columns[0]["kind"] == "classes":
        return OutputColumn(name, _all_words(columns, "classes"), _unit(columns))
    return OutputColumn(name, (), _unit(columns), *mean_and_scale(columns))


def _unit(columns: Sequence[Mapping[str, Any]]) -> str:
    units = {column.get("unit", "") for column in columns}
    return units.pop() if len(units) == 1 else ""


def mean_and_scale(columns: Sequence[Mapping[str, Any]]) -> tuple[float, float]:
    """Return the pooled mean and standard deviation; the scale of a constant column is 1."""
    count = sum(column["count"] for column in columns)
    if not count:
        return 0.0, 1.0
    mean, spread = _spread(columns)
    if spread > (_EQUAL_TOLERANCE * mean) ** 2 * count:
        return mean, math.sqrt(spread / count)
    has_spreads = all("spread" in column for column in columns)
    return mean, 1.0 if has_spreads else max(1.0, _RECOVERABLE_PRECISION * abs(mean))


def pool_moments(columns: Sequence[Mapping[str, Any]]) -> tuple[float, float]:
    """Return the pooled mean and standard deviation of columns that have values."""
    mean, spread = _spread(columns)
    return mean, math.sqrt(spread / sum(column["count"] for column in columns))


def _spread(columns: Sequence[Mapping[str, Any]]) -> tuple[float, float]:
    """Return the pooled mean and the sum of squared deviations from it."""
    nonempty = [column for column in columns if column["count"]]
    mean = math.fsum(column["sum"] for column in nonempty) / (
        sum(column["count"] for column in nonempty) or 1
    )
    terms = (
        (_own_spread(column), column["sum"] / column["count"] - mean, column) for column in nonempty
    )
    return mean, math.fsum(own + column["count"] * offset * offset for own, offset, column in terms)


# Stored: 0.1.0
def _own_spread(column: Mapping[str, Any]) -> float:
    """Return a device's sum of squared deviations; older releases report only raw squares."""
    if "spread" in column:
        return float(column["spread"])
    around_zero = column["sum"] ** 2 / column["count"]
    spread = column["squares"] - around_zero
    return float(spread) if spread > _RECOVERABLE_PRECISION**2 * around_zero else 0.0


def _all_words(columns: Sequence[Mapping[str, Any]], key: str) -> tuple[str, ...]:
    """Return the sorted categories or classes of all tables, with one spelling for each."""
    exact = [bool(column.get("exact")) for column in columns]
    return sort_categories(
        {*canonical_spellings([column[key] for column in columns], exact).values()}
    )


def sort_categories(words: set[str]) -> tuple[str, ...]:
    """Sort numbers by value, followed by other words in alphabetical order."""

    def order(word: str) -> tuple[float, str]:
        try:
            return float(word), word
        except ValueError:
            return math.inf, word

    return tuple(sorted(words, key=order))
