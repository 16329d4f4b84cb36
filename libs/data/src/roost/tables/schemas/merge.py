"""Merging the table schemas of many devices, matching columns by name."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from roost.tables.diagnostics import TableError
from roost.tables.parsing.categories import CategoryLookup, canonical_spellings
from roost.tables.parsing.columns import TYPE_FAMILIES
from roost.tables.parsing.numbers import parse_number
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema
from roost.wire.name_lists import abbreviate_names

_MAX_NAMES_SHOWN: Final = 5
_EQUAL_TOLERANCE: Final = 1e-11
"""The relative difference below which values count as equal up to rounding error."""
_RECOVERABLE_PRECISION: Final = 3e-7
"""The smallest relative difference that can be recovered from a sum of squares."""
_UNKNOWN: Final = "sent a table summary in an unknown format"


def merge_schemas(tables: Mapping[str, Mapping[str, Any]]) -> tuple[Schema, dict[str, str]]:
    """Find the schema that the devices' tables have in common.

    The most common set of columns wins; ties go to the first device. Columns in fewer than half of
    the tables are not used. A column that is empty on a device counts as missing values there.
    Categories and classes are the sorted union over all devices, and numbers are scaled by the
    pooled statistics.

    Args:
        tables: The content of each device's ``table.json``, by device name.

    Returns:
        The schema, and a description of the mismatch for each incompatible device.

    Raises:
        TableError: If there is no valid table.
    """
    left_out = {name: _UNKNOWN for name, table in tables.items() if not is_table_summary(table)}
    tables = {name: table for name, table in tables.items() if name not in left_out}
    if not tables:
        reasons = "; ".join(f"{name} {reason}" for name, reason in left_out.items())
        raise TableError(reasons or "there is no table to train on")
    shapes = {name: _shape(table) for name, table in tables.items()}
    votes, misread = Counter(shapes.values()), _devices_with_lone_letters(tables)
    winner = max(tables, key=lambda name: (votes[shapes[name]], name not in misread))
    first, shape = tables[winner], shapes[winner]
    common = _common_columns(first, list(tables.values()))
    columns = {name: TYPE_FAMILIES[column["kind"]] for name, column in common.items()}
    units = {name: column.get("unit", "") for name, column in common.items()}
    output = (*shape[1], first["output"].get("unit", ""))
    for name, table in tables.items():
        if reason := _difference(table, columns, units, output) or _class_coding_mismatch(
            table, first
        ):
            left_out[name] = reason
    left_out |= _boolean_label_mismatches({n: t for n, t in tables.items() if n not in left_out})
    fitting = [table for name, table in tables.items() if name not in left_out]
    device_columns = {
        name: [
            _columns_by_name(table)[name] for table in fitting if name in _columns_by_name(table)
        ]
        for name in columns
    }
    inputs = [
        _input(name, device_columns[name]) for name in sorted(columns) if device_columns[name]
    ]
    return Schema(tuple(inputs), _output([table["output"] for table in fitting])), left_out


def _devices_with_lone_letters(tables: Mapping[str, Mapping[str, Any]]) -> set[str]:
    """Return the devices with a constant yes/no input whose letter is a category elsewhere."""
    inputs = [(device, column) for device, table in tables.items() for column in table["inputs"]]
    words = {(c["name"], w.lower()) for _, c in inputs if c["kind"] == "words" for w in c["words"]}
    return {
        device
        for device, column in inputs
        if column["kind"] == "yes/no" and column["sum"] in (0, column["count"])
        if (column["name"], "y" if column["sum"] else "n") in words
    }


def has_other_class_coding(own: Sequence[str], others: Sequence[str]) -> bool:
    """Return whether two labels share no class, and only one of them has numeric codes."""
    same = canonical_spellings([own, others], [True, True])
    if {same[name] for name in own} & {same[name] for name in others} or not (own and others):
        return False
    return all(map(_is_number, own)) != all(map(_is_number, others))


def _class_coding_mismatch(table: Mapping[str, Any], other: Mapping[str, Any]) -> str:
    """Describe the mismatch if one table has numeric class codes and the other has words."""
    own, others = (summary["output"].get("classes", ()) for summary in (table, other))
    if not has_other_class_coding(own, others):
        return ""
    name = table["output"]["name"]
    shown = (abbreviate_names(classes, _MAX_NAMES_SHOWN) for classes in (own, others))
    return f"has {name} = {next(shown)}, others have {next(shown)}: use the same class names"


def _boolean_label_mismatches(tables: Mapping[str, Mapping[str, Any]]) -> dict[str, str]:
    """Describe, by device, the labels whose letters are yes/no on only some devices."""
    classes = {
        device: {name.lower() for name in table["output"].get("classes", ())}
        for device, table in tables.items()
    }
    boolean = [device for device, own in classes.items() if own and own <= {"no", "yes"}]
    others = {name for device, own in classes.items() if device not in boolean for name in own}
    if not boolean or others & {"no", "yes"}:
        return {}
    label = tables[boolean[0]]["output"]["name"]
    if others <= {"f", "t"}:
        return {
            device: f"has only {label} = {', '.join(sorted(own))}, others have yes/no: write true "
            "or false, and import it again with --reset-mapping"
            for device, own in classes.items()
            if own and device not in boolean
        }
    return {
        device: f"has {label} as yes/no, others have the class {min(letters)}: use the same class "
        f"names, and import it again with --words {label!r}"
        for device in boolean
        if (letters := others & {name[0] for name in classes[device]})
    }


def _is_number(name: str) -> bool:
    return parse_number(name, ".") is not None


def combine_table_summaries(tables: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Combine the table summaries of several devices as if one device had all their rows.

    Args:
        tables: The content of each device's ``table.json``, by device name. Incompatible tables
            are left out.

    Returns:
        The ``table.json`` content of the combined table.

    Raises:
        TableError: If there is no valid table.
    """
    schema, left_out = merge_schemas(tables)
    fitting = [table for name, table in tables.items() if name not in left_out]
    columns_by_table = [_columns_by_name(table) for table in fitting]
    inputs = [
        _merge_columns([named[column.name] for named in columns_by_table if column.name in named])
        for column in schema.inputs
    ]
    empty = {name for table in fitting for name in _empty_columns(table)} - {
        name for table in columns_by_table for name in table
    }
    return {
        "v": 1,
        "inputs": inputs,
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
    return merged


def _common_columns(
    first: Mapping[str, Any], tables: Sequence[Mapping[str, Any]]
) -> dict[str, Mapping[str, Any]]:
    """Return the first table's columns that at least half of the tables have, or else all of them.

    A column that is empty in `first` is included if most other tables have it.
    """
    common, own = {}, _columns_by_name(first)
    for name in (*own, *_empty_columns(first)):
        occurrences = [
            _columns_by_name(table)[name] for table in tables if name in _columns_by_name(table)
        ]
        voters = sum(1 for table in tables if name not in _empty_columns(table))
        if 2 * len(occurrences) >= voters + (name not in own) and occurrences:
            common[name] = own.get(name, occurrences[0])
    return common if common.keys() & own.keys() else own


def add_label_classes(schema: Schema, table: Mapping[str, Any]) -> Schema:
    """Return the schema with another table's classes added, ignoring the rest of that table."""
    classes = table["output"].get("classes", ()) if is_table_summary(table) else ()
    if not schema.output.classes or table["output"]["name"] != schema.output.name:
        return schema
    known = sort_categories({*schema.output.classes, *classes})
    return replace(schema, output=replace(schema.output, classes=known))


def describe_schema_mismatch(schema: Schema, table: Mapping[str, Any]) -> str:
    """Describe why a device's table does not fit a model; return an empty string if it fits.

    Args:
        schema: The model's schema.
        table: The content of the device's ``table.json``.
    """
    if not is_table_summary(table):
        return _UNKNOWN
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


_Shape = tuple[frozenset[tuple[str, str]], tuple[str, str]]


def _shape(table: Mapping[str, Any]) -> _Shape:
    output = table["output"]
    return (
        frozenset((column["name"], TYPE_FAMILIES[column["kind"]]) for column in table["inputs"]),
        (output["name"], output["kind"]),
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
        return (
            f"has no column {', '.join(lacking)}; it has "
            f"{', '.join(others[:_MAX_NAMES_SHOWN])}{more}{_comment_mark_fix(lacking, others)}"
        )
    for name, family in columns.items():
        if name not in families:
            continue
        if families[name] != family:
            fix = _type_fix(named[name], family)
            return f"has {families[name]} in column {name}, others have {family}{fix}"
        unit = named[name].get("unit", "")
        if units.get(name, unit) != unit:
            return f"has column {name} in {unit or 'no unit'}, others in {units[name] or 'no unit'}"
    return _output_difference(table["output"], *output)


def _comment_mark_fix(expected: Sequence[str], actual: Sequence[str]) -> str:
    """Return the fix for names that differ by the # that earlier releases kept, or ""."""
    for name in actual:
        if f"# {name}" in expected:
            return f': write "# {name}" with these quotes in the header, and import it again'
        if name.removeprefix("# ") in expected:
            return ": remove the # from the header, and import it again"
    return ""


def _type_fix(column: Mapping[str, Any], expected: str) -> str:
    """Return the fix for a column that is categorical on only one side, or ""."""
    if expected == "words":
        return f": import it again with --words {column['name']!r}"
    if column["kind"] != "words":
        return ""
    if {word.lower() for word in column["words"]} in ({"f"}, {"t"}):
        return ": write true or false if it is boolean, and import it again with --reset-mapping"
    if {word.lower() for word in column["words"]} & {"n", "y"}:
        return f": if they have only y or n, import theirs again with --words {column['name']!r}"
    return ": import it again with the latest Roost and --reset-mapping, and without --words"


def _output_difference(actual: Mapping[str, Any], name: str, kind: str, unit: str) -> str:
    if actual["name"] != name:
        fix = _comment_mark_fix([name], [actual["name"]])
        return f"predicts {actual['name']}, others predict {name}{fix}"
    if actual["kind"] != kind:
        return f"predicts {name} as {actual['kind']}, others as {kind}"
    if (own := actual.get("unit", "")) != unit:
        return f"predicts {name} in {own or 'no unit'}, others in {unit or 'no unit'}"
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
