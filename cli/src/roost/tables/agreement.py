"""What the tables of many devices have in common, by the names of their columns."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from roost.tables.columns import FAMILIES
from roost.tables.findings import TableProblem
from roost.tables.numbers import number
from roost.tables.schema import Input, Output, Schema
from roost.tables.words import Known, united

_SHOWN: Final = 5
#: Of the mean: values that differ less are the same but for what computing lost.
_SAME: Final = 1e-11
#: Of the mean: smaller differences cannot be told from sums of squares.
_LOST: Final = 3e-7
_UNKNOWN: Final = "is described in a form that is not known"


def agree(tables: Mapping[str, Mapping[str, Any]]) -> tuple[Schema, dict[str, str]]:
    """Find the schema that devices have in common.

    The columns are those that most devices have; among equally many, those of the first device.
    What is in fewer than half of the tables is not learned from. A column in which a device has no
    value lacks there, as any missing value. Words and classes are those of all devices, sorted;
    numbers are scaled by the sums over all.

    Args:
        tables: What ``table.json`` says, by the device's name.

    Returns:
        The schema, and for each device that does not fit the difference in words.

    Raises:
        TableProblem: there is no table.
    """
    left_out = {name: _UNKNOWN for name, table in tables.items() if not _is_table(table)}
    tables = {name: table for name, table in tables.items() if name not in left_out}
    if not tables:
        told = "; ".join(f"{name} {why}" for name, why in left_out.items())
        raise TableProblem(told or "there is no table to learn from")
    shapes = {name: _shape(table) for name, table in tables.items()}
    shape = Counter(shapes.values()).most_common(1)[0][0]
    first = next(table for name, table in tables.items() if shapes[name] == shape)
    common = _common(first, list(tables.values()))
    columns = {name: FAMILIES[each["kind"]] for name, each in common.items()}
    units = {name: each.get("unit", "") for name, each in common.items()}
    output = (*shape[1], first["output"].get("unit", ""))
    for name, table in tables.items():
        if why := _difference(table, columns, units, output) or _coded(table, first):
            left_out[name] = why
    fitting = [table for name, table in tables.items() if name not in left_out]
    found = {
        name: [_named(table)[name] for table in fitting if name in _named(table)]
        for name in columns
    }
    inputs = [_input(name, found[name]) for name in sorted(columns) if found[name]]
    return Schema(tuple(inputs), _output([table["output"] for table in fitting])), left_out


def _coded(table: Mapping[str, Any], other: Mapping[str, Any]) -> str:
    """Return how a table names its classes if it has numbers for the words of another, or words."""
    own, others = (each["output"].get("classes", ()) for each in (table, other))
    same = united([own, others], [True, True])
    if {same[name] for name in own} & {same[name] for name in others} or not (own and others):
        return ""
    if all(map(_is_number, own)) == all(map(_is_number, others)):
        return ""
    name = table["output"]["name"]
    shown = (", ".join(each[:_SHOWN]) for each in (own, others))
    return f"has {name} = {next(shown)}, others have {next(shown)}: write them alike"


def _is_number(name: str) -> bool:
    return number(name, ".") is not None


def as_one(tables: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Describe the tables of several devices as if one device had all their rows.

    Args:
        tables: What ``table.json`` says, by the device's name. Those that do not fit the others
            are left out.

    Returns:
        What a ``table.json`` of them all would say.

    Raises:
        TableProblem: there is no table.
    """
    schema, left_out = agree(tables)
    fitting = [table for name, table in tables.items() if name not in left_out]
    found = [_named(table) for table in fitting]
    inputs = [
        _summed([named[each.name] for named in found if each.name in named])
        for each in schema.inputs
    ]
    empty = {name for table in fitting for name in _empty(table)} - {
        name for table in found for name in table
    }
    return {
        "v": 1,
        "inputs": inputs,
        "output": _summed([table["output"] for table in fitting]),
        **({"empty": sorted(empty)} if empty else {}),
    }


def _summed(columns: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    kinds = {each["kind"] for each in columns}
    told = {"name": columns[0]["name"], "kind": kinds.pop() if len(kinds) == 1 else "number"}
    if unit := _unit(columns):
        told["unit"] = unit
    if (key := told["kind"]) in ("words", "classes"):
        flags = {flag: True for flag in ("exact", "withheld") if any(c.get(flag) for c in columns)}
        return {**told, key: _all_words(columns, key), **flags}
    told |= {key: sum(each[key] for each in columns) for key in ("sum", "squares", "count")}
    if any("spread" in each for each in columns):
        told["spread"] = _spread(columns)[1]
    return told


def _common(
    first: Mapping[str, Any], tables: Sequence[Mapping[str, Any]]
) -> dict[str, Mapping[str, Any]]:
    """Return the columns of a table that at least half of all have, or all if there are none.

    Those that are empty in it are among them if most others have them.
    """
    have, own = {}, _named(first)
    for name in (*own, *_empty(first)):
        there = [_named(table)[name] for table in tables if name in _named(table)]
        voters = sum(1 for table in tables if name not in _empty(table))
        if 2 * len(there) >= voters + (name not in own) and there:
            have[name] = own.get(name, there[0])
    return have if have.keys() & own.keys() else own


def knowing_classes(schema: Schema, table: Mapping[str, Any]) -> Schema:
    """Return a schema that has the classes of one more table too, and nothing else of it."""
    classes = table["output"].get("classes", ()) if _is_table(table) else ()
    if not schema.output.classes or table["output"]["name"] != schema.output.name:
        return schema
    known = _sorted({*schema.output.classes, *classes})
    return replace(schema, output=replace(schema.output, classes=known))


def misfit(schema: Schema, table: Mapping[str, Any]) -> str:
    """Return why a device's table does not fit a model, in words; empty if it fits.

    Args:
        schema: The model's.
        table: What ``table.json`` says.
    """
    if not _is_table(table):
        return _UNKNOWN
    output, found = schema.output, table["output"]
    columns = {each.name: FAMILIES[each.kind] for each in schema.inputs}
    units = {each.name: each.unit for each in schema.inputs if each.unit}
    kind = "classes" if output.classes else "number"
    unit = output.unit or found.get("unit", "")
    if why := _difference(table, columns, units, (output.name, kind, unit)):
        return why
    known = Known(output.classes)
    new = [name for name in found.get("classes", ()) if known.place(name) is None]
    return f"has {output.name} = {new[0]}, a class that the model does not know" if new else ""


def _is_table(table: Mapping[str, Any]) -> bool:
    """Tell whether a device's answer has all that is needed here; anybody may have written it."""
    try:
        inputs, output = table["inputs"], table["output"]
        known = output["kind"] in ("classes", "number") and all(
            each["kind"] in FAMILIES for each in inputs
        )
        empty = all(isinstance(name, str) for name in _empty(table))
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
        frozenset((each["name"], FAMILIES[each["kind"]]) for each in table["inputs"]),
        (output["name"], output["kind"]),
    )


def _named(table: Mapping[str, Any]) -> dict[str, Mapping[str, Any]]:
    return {each["name"]: each for each in table["inputs"]}


def _empty(table: Mapping[str, Any]) -> Sequence[str]:
    """Return the names of the columns in which no row of a table has a value."""
    return tuple(table.get("empty", ()))


def _difference(
    table: Mapping[str, Any],
    columns: Mapping[str, str],
    units: Mapping[str, str],
    output: tuple[str, str, str],
) -> str:
    """Return what a table lacks, or an empty text. What it has beyond that is not learned from."""
    named = _named(table)
    have = {name: FAMILIES[each["kind"]] for name, each in named.items()}
    if lacking := sorted(columns.keys() - have.keys() - set(_empty(table))):
        others = sorted(have.keys() - columns.keys()) or sorted(have)
        more = ", …" if len(others) > _SHOWN else ""
        return f"has no column {', '.join(lacking)}; it has {', '.join(others[:_SHOWN])}{more}"
    for name, family in columns.items():
        if name not in have:
            continue
        if have[name] != family:
            return f"has {have[name]} in column {name}, others have {family}"
        unit = named[name].get("unit", "")
        if units.get(name, unit) != unit:
            return f"has column {name} in {unit or 'no unit'}, others in {units[name] or 'no unit'}"
    return _output_difference(table["output"], *output)


def _output_difference(found: Mapping[str, Any], name: str, kind: str, unit: str) -> str:
    if found["name"] != name:
        return f"predicts {found['name']}, others predict {name}"
    if found["kind"] != kind:
        return f"predicts {name} as {found['kind']}, others as {kind}"
    if (own := found.get("unit", "")) != unit:
        return f"predicts {name} in {own or 'no unit'}, others in {unit or 'no unit'}"
    return ""


def _input(name: str, columns: Sequence[Mapping[str, Any]]) -> Input:
    if columns[0]["kind"] == "words":
        return Input(name, "words", words=_all_words(columns, "words"))
    kinds = {each["kind"] for each in columns}
    mean, scale = mean_and_scale(columns)
    return Input(name, kinds.pop() if len(kinds) == 1 else "number", _unit(columns), mean, scale)


def _output(columns: Sequence[Mapping[str, Any]]) -> Output:
    name = columns[0]["name"]
    if columns[0]["kind"] == "classes":
        return Output(name, _all_words(columns, "classes"), _unit(columns))
    return Output(name, (), _unit(columns), *mean_and_scale(columns))


def _unit(columns: Sequence[Mapping[str, Any]]) -> str:
    units = {each.get("unit", "") for each in columns}
    return units.pop() if len(units) == 1 else ""


def mean_and_scale(columns: Sequence[Mapping[str, Any]]) -> tuple[float, float]:
    """Return mean and standard deviation over all devices; 1 where all values are the same."""
    count = sum(each["count"] for each in columns)
    if not count:
        return 0.0, 1.0
    mean, spread = _spread(columns)
    if spread > (_SAME * mean) ** 2 * count:
        return mean, math.sqrt(spread / count)
    told = all("spread" in each for each in columns)
    return mean, 1.0 if told else max(1.0, _LOST * abs(mean))


def _spread(columns: Sequence[Mapping[str, Any]]) -> tuple[float, float]:
    """Return the mean over all devices, and the sum of the squared distances from it."""
    there = [each for each in columns if each["count"]]
    mean = math.fsum(each["sum"] for each in there) / (sum(each["count"] for each in there) or 1)
    apart = ((_own_spread(each), each["sum"] / each["count"] - mean, each) for each in there)
    return mean, math.fsum(own + each["count"] * far * far for own, far, each in apart)


def _own_spread(column: Mapping[str, Any]) -> float:
    """Return a device's own sum; one with an older release told only the sum of the squares."""
    if "spread" in column:
        return float(column["spread"])
    around_zero = column["sum"] ** 2 / column["count"]
    spread = column["squares"] - around_zero
    return float(spread) if spread > _LOST**2 * around_zero else 0.0


def _all_words(columns: Sequence[Mapping[str, Any]], key: str) -> tuple[str, ...]:
    """Return the words or classes of all tables, each in one spelling."""
    exact = [bool(each.get("exact")) for each in columns]
    return _sorted({*united([each[key] for each in columns], exact).values()})


def _sorted(words: set[str]) -> tuple[str, ...]:
    """Sort numbers by size and other words by letter."""

    def order(word: str) -> tuple[float, str]:
        try:
            return float(word), word
        except ValueError:
            return math.inf, word

    return tuple(sorted(words, key=order))
