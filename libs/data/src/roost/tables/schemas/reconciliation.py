"""Reconciling the table summaries of devices whose imports made different guesses (TABLE-090).

Reconciling uses only the summaries, and changes no device's data. Instead, the schema tells each
device's guest how to read its own table (``column_matching.c``).
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, Final, NamedTuple, TypeAlias

from roost.tables.parsing.categories import (
    YES_NO_PAIRS,
    CategoryLookup,
    canonical_spellings,
    normalized_spelling_key,
)
from roost.tables.parsing.columns import TYPE_FAMILIES
from roost.tables.parsing.numbers import parse_number
from roost.tables.schemas.schema import Schema
from roost.wire.name_lists import abbreviate_names

Summary: TypeAlias = Mapping[str, Any]
"""A table's summary, or one column of a summary."""

ZERO_ONE_TOLERANCE: Final = 1e-9
"""The rounding error per value by which the sum of zeros and ones may differ from their squares."""

_MAX_NAMES_SHOWN: Final = 5
_WORDS: Final = ("no", "yes")
_DIGITS: Final = ("0", "1")


class _BinaryEvidence(Enum):
    """The evidence in a summary that an input has only the values 0 and 1, or no and yes."""

    REFUTED = auto()
    NO_STATISTICS = auto()
    FITS_ROUNDED = auto()
    CONFIRMED = auto()


class ColumnType(NamedTuple):
    """The family and the unit that a column must have on every device that provides its values."""

    family: str
    unit: str = ""

    @classmethod
    def of(cls, column: Summary) -> "ColumnType":
        """Return the type of a summary's input."""
        family = TYPE_FAMILIES[column["kind"]]
        return cls(family, "" if family == "words" else column.get("unit", ""))

    def __str__(self) -> str:
        return f"{self.family} in {self.unit}" if self.unit else self.family


@dataclass(frozen=True)
class ColumnGap:
    """An input that some devices cannot provide.

    Attributes:
        name: The column's name.
        expected: Its type on the other devices.
        devices: Its type on each device that cannot provide it; None if the device lacks it.
    """

    name: str
    expected: ColumnType
    devices: dict[str, ColumnType | None]


@dataclass
class Reconciliation:
    """The summaries of the devices that can train together, in common terms.

    Attributes:
        tables: Each such device's summary. An input that the device cannot provide is `empty`.
        left_out: The reason and the fix for each other device.
        optional: The inputs that are empty in a table that lacks them or has another type.
        yes_no: The categories that stand for no and yes, for each column that has both kinds.
        zero_one: The inputs in which the numbers 0 and 1 stand for no and yes.
        assumed: For such an input, the devices whose summaries cannot confirm that coding.
        coded: For a categorical input, the devices that have numeric codes where others have words.
        not_binary: For a yes/no input, the devices that have numbers other than 0 and 1.
        gaps: The model's inputs that are empty on some devices.
        unused: The devices with each column that too few devices have.
        dropped: The phones and child sites that could not read each other unused column.
    """

    tables: dict[str, Summary] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    optional: set[str] = field(default_factory=set)
    yes_no: dict[str, tuple[str, str]] = field(default_factory=dict)
    zero_one: set[str] = field(default_factory=set)
    assumed: dict[str, list[str]] = field(default_factory=dict)
    coded: dict[str, list[str]] = field(default_factory=dict)
    not_binary: dict[str, list[str]] = field(default_factory=dict)
    gaps: list[ColumnGap] = field(default_factory=list)
    unused: dict[str, list[str]] = field(default_factory=dict)
    dropped: dict[str, list[str]] = field(default_factory=dict)


def reconcile_tables(tables: Mapping[str, Summary], outdated: Collection[str]) -> Reconciliation:
    """Put valid summaries into common terms. Ties go to the first device.

    Args:
        tables: The summary of each device; at least one.
        outdated: The devices that need the model's exact headings and types, such as child sites.
            A column that such a device could not read is left out everywhere.
    """
    headings = _choose_headings(tables, outdated)
    renamed = {device: _rename(table, headings) for device, table in tables.items()}
    result = Reconciliation()
    labels = _reconcile_labels(renamed, result)
    result.left_out |= _find_unrelated({device: renamed[device] for device in labels})
    fitting = {
        device: {**renamed[device], "output": label}
        for device, label in labels.items()
        if device not in result.left_out
    }
    originals = {device: tables[device] for device in fitting if device in outdated}
    misfits = [
        device
        for device, table in originals.items()
        if table["output"]["name"] != labels[device]["name"]
        or table["output"].get("classes") != labels[device].get("classes")
    ]
    if not misfits and not _reconcile_inputs(fitting, originals, result):
        misfits = sorted({device for devices in result.dropped.values() for device in devices})
    if not misfits:
        return result
    if len(misfits) == len(fitting):
        del misfits[0]
    retry = reconcile_tables({d: tables[d] for d in fitting if d not in misfits}, outdated)
    reason = (
        "has other headings or types than the others, and a phone or a child site cannot adapt to "
        "them: make the files alike and import them again"
    )
    retry.left_out |= result.left_out | dict.fromkeys(misfits, reason)
    return retry


def restate_summary(schema: Schema, table: Summary) -> Summary:
    """Return a valid summary in the terms of an existing model, as the guest reads the table."""
    model_names = [*(column.name for column in schema.inputs), schema.output.name]
    own, known = _list_headings(table), CategoryLookup(model_names)
    keys = Counter(normalized_spelling_key(name) for name in own if name not in model_names)
    headings = {
        name: model_names[at]
        for name in own
        if keys[normalized_spelling_key(name)] == 1
        if (at := known.index_of_spelling(name)) is not None and model_names[at] not in own
    }
    table = _rename(table, headings)
    columns, empty = _columns_by_name(table), [*table.get("empty", ())]
    for wanted in schema.inputs:
        if (column := columns.get(wanted.name)) is not None and wanted.yes_no:
            if column["kind"] == "words":
                words = _respell(column["words"], wanted.words, wanted.yes_no)
                column = columns[wanted.name] = {**column, "words": words}
            elif column["kind"] == "yes/no" or (wanted.takes_zero_one and _is_unitless(column)):
                if _weigh_binary(column, table) is _BinaryEvidence.REFUTED:
                    continue  # The guest would misread the numbers, so they remain a mismatch.
                column = columns[wanted.name] = _as_categories(column, wanted.yes_no)
        expected = ColumnType(TYPE_FAMILIES[wanted.kind], wanted.unit)
        if wanted.is_optional and (column is None or ColumnType.of(column) != expected):
            columns.pop(wanted.name, None)
            empty.append(wanted.name)
    label = table["output"]
    if schema.output.yes_no and label["kind"] == "classes":
        classes = _respell(label["classes"], schema.output.classes, schema.output.yes_no)
        label = {**label, "classes": classes}
    return {**table, "inputs": [*columns.values()], "output": label, "empty": empty}


def describe_label_difference(actual: Summary, name: str, kind: str, unit: str) -> str:
    """Describe how a label differs from the expected one, or return an empty string."""
    if actual["name"] != name:
        return f"predicts {actual['name']}, others predict {name}"
    if actual["kind"] != kind:
        return f"predicts {name} as {actual['kind']}, others as {kind}"
    if (own := actual.get("unit", "")) != unit:
        return f"predicts {name} in {own or 'no unit'}, others in {unit or 'no unit'}"
    return ""


def has_other_class_coding(own: Sequence[str], others: Sequence[str]) -> bool:
    """Return whether two labels share no class, and only one of them has numeric codes."""
    same = canonical_spellings([own, others], [True, True])
    if {same[name] for name in own} & {same[name] for name in others} or not (own and others):
        return False
    return all(map(_is_number, own)) != all(map(_is_number, others))


def _is_number(name: str) -> bool:
    return parse_number(name, ".") is not None


def _columns_by_name(table: Summary) -> dict[str, Summary]:
    return {column["name"]: column for column in table["inputs"]}


def _list_inputs(table: Summary) -> list[str]:
    return [*(column["name"] for column in table["inputs"]), *table.get("empty", ())]


def _list_headings(table: Summary) -> list[str]:
    return [*dict.fromkeys([*_list_inputs(table), table["output"]["name"]])]


def _choose_headings(tables: Mapping[str, Summary], outdated: Collection[str]) -> dict[str, str]:
    """Map each heading to its most common spelling, unless one table has several spellings."""
    counts, outdated_counts = Counter[str](), Counter[str]()
    distinguished = set[str]()
    for device, table in tables.items():
        names = _list_headings(table)
        counts.update(names)
        outdated_counts.update(names if device in outdated else ())
        keys = Counter(map(normalized_spelling_key, names))
        distinguished |= {key for key, count in keys.items() if count > 1}
    chosen: dict[str, str] = {}
    for name in sorted(counts, key=lambda name: (-outdated_counts[name], -counts[name])):
        chosen.setdefault(normalized_spelling_key(name), name)
    keyed = ((name, normalized_spelling_key(name)) for name in counts)
    return {name: chosen[key] for name, key in keyed if key not in distinguished}


def _rename(table: Summary, headings: Mapping[str, str]) -> Summary:
    def rename(column: Summary) -> Summary:
        return {**column, "name": headings.get(column["name"], column["name"])}

    return {
        **table,
        "inputs": [*map(rename, table["inputs"])],
        "output": rename(table["output"]),
        "empty": [headings.get(name, name) for name in table.get("empty", ())],
    }


def _find_yes_no(words: Iterable[str]) -> tuple[str, str] | None:
    """Return the categories for no and yes among some words, completing a pair that lacks one."""
    spelled = {word.lower(): word for word in sorted(words, reverse=True)}
    for pair in sorted(YES_NO_PAIRS, key=lambda pair: -len(spelled.keys() & pair)):
        found = [spelled[word] for word in pair if word in spelled]
        if pair == ("f", "t") and len(found) < min(len(spelled), len(pair)):
            continue  # F is more often a sex or a grade.
        if pair == _DIGITS and any(_is_number(word) for word in spelled.keys() - pair):
            continue
        if found:
            no, yes = (spelled.get(w, w.upper() if found[0].isupper() else w) for w in pair)
            return no, yes
    return None


def _respell(words: Iterable[str], known: Sequence[str], yes_no: Sequence[str]) -> list[str]:
    lookup = CategoryLookup(known, yes_no, YES_NO_PAIRS)  # The guest knows no others as words.
    return [word if (at := lookup.index_of(word)) is None else known[at] for word in words]


def _as_categories(column: Summary, yes_no: Sequence[str]) -> Summary:
    return {"name": column["name"], "kind": "words", "words": yes_no}


def _is_unitless(column: Summary) -> bool:
    return column["kind"] == "number" and not column.get("unit")


def _weigh_binary(column: Summary, table: Summary) -> _BinaryEvidence:
    """Return the evidence that a table's input is yes/no, or has only the numbers 0 and 1."""
    if column["kind"] == "yes/no":
        return _BinaryEvidence.CONFIRMED
    if not _is_unitless(column):
        return _BinaryEvidence.REFUTED
    if not column["count"]:
        return _BinaryEvidence.NO_STATISTICS
    if "zero_one" in column:
        return _BinaryEvidence.CONFIRMED if column["zero_one"] is True else _BinaryEvidence.REFUTED
    if "rows" not in table:  # Only a file's own description has a row count and exact statistics.
        fits = _fits_rounded_binary(column)
        return _BinaryEvidence.FITS_ROUNDED if fits else _BinaryEvidence.REFUTED
    tolerance = ZERO_ONE_TOLERANCE * column["count"]
    fits = math.isclose(column["sum"], column["squares"], abs_tol=tolerance)
    return _BinaryEvidence.CONFIRMED if fits else _BinaryEvidence.REFUTED


def _fits_rounded_binary(column: Summary) -> bool:
    """Return whether some share of ones among zeros has these rounded statistics.

    The guest rounds the standard deviation to a power of two, which changes the variance by a
    factor of up to 2, and the mean to half of that power (``table_summary.c``).
    """
    mean: float = column["sum"] / column["count"]
    variance: float = max(0.0, column["squares"] / column["count"] - mean * mean)
    margin = math.sqrt(variance) / 4
    low, high = max(0.0, mean - margin), min(1.0, mean + margin)
    variances = [share * (1 - share) for share in (low, high, min(max(low, 0.5), high))]
    return low <= high and min(variances) <= 2 * variance and max(variances) >= variance / 2


def _reconcile_labels(tables: Mapping[str, Summary], result: Reconciliation) -> dict[str, Summary]:
    """Return the labels of the devices that predict the same thing as most devices."""
    labels: dict[str, Summary] = {device: table["output"] for device, table in tables.items()}
    targets = Counter((c["name"], c["kind"], c.get("unit", "")) for c in labels.values())
    [((name, kind, unit), _)] = targets.most_common(1)
    for device, label in [*labels.items()]:
        if difference := describe_label_difference(label, name, kind, unit):
            if label["name"] != name:
                fix = f"import it with --replace --label {name!r}, after renaming it if needed"
            elif label["kind"] != kind:
                fix = f"import it again with --replace --predict {kind}"
            else:
                fix = "convert the column, and import it again"
            result.left_out[device] = f"{difference}: {fix}"
            del labels[device]
    if kind != "classes":
        return labels
    labels |= _respell_boolean_labels(labels, result)
    codings = Counter(tuple(label["classes"]) for label in labels.values())
    usual = max(
        codings,
        key=lambda own: sum(n for c, n in codings.items() if not has_other_class_coding(own, c)),
    )
    for device, label in [*labels.items()]:
        if has_other_class_coding(label["classes"], usual):
            own, shown = (abbreviate_names(c, _MAX_NAMES_SHOWN) for c in (label["classes"], usual))
            result.left_out[device] = (
                f"has {name} = {own}, others have {shown}: use the same class names"
            )
            del labels[device]
    return labels


def _respell_boolean_labels(
    labels: Mapping[str, Summary], result: Reconciliation
) -> dict[str, Summary]:
    """Return the yes/no and 0/1 labels with the words that the other labels have for no and yes."""
    boolean = {d: c for d, c in labels.items() if {*c["classes"]} <= {*_WORDS, *_DIGITS}}
    others = {word for d, c in labels.items() if d not in boolean for word in c["classes"]}
    if (pair := _find_yes_no(others)) is None:
        return {}
    respelled: dict[str, Summary] = {}
    for device, label in boolean.items():
        classes = _respell(label["classes"], pair, pair)
        # A lone N among other classes, as for "normal", does not explain the codes 0 and 1.
        is_clear = others.issuperset(pair) or {*label["classes"]} <= {*_WORDS}
        if is_clear and classes != [*label["classes"]]:
            respelled[device], result.yes_no[label["name"]] = {**label, "classes": classes}, pair
    return respelled


def _find_unrelated(tables: Mapping[str, Summary]) -> dict[str, str]:
    """Return the reason for each device that has none of the most typical table's inputs."""
    inputs = {device: _list_inputs(table) for device, table in tables.items()}
    counts = Counter(name for names in inputs.values() for name in names)
    typical = max(inputs.values(), key=lambda names: sum(counts[name] - 1 for name in names))
    return {
        device: f"has no column {abbreviate_names(sorted(typical), _MAX_NAMES_SHOWN)}; it has "
        f"{abbreviate_names(sorted(names), _MAX_NAMES_SHOWN)}: rename the columns, convert "
        "any other units, and import it again. If the device collects it, keep the rows with "
        "`roost data collect --dataset NAME --inputs NEW_NAME=OLD_NAME,...`"
        for device, names in inputs.items()
        if typical and {*typical}.isdisjoint(names)
    }


def _reconcile_inputs(
    tables: Mapping[str, Summary], outdated: Mapping[str, Summary], result: Reconciliation
) -> bool:
    """Fill in the result's tables and findings, and return whether any input is used.

    `outdated` has the summaries of the phones and child sites, as they were sent.
    """
    columns = {device: _columns_by_name(table) for device, table in tables.items()}
    holders: dict[str, dict[str, Summary]] = {}
    for device, own in columns.items():
        for name, column in own.items():
            holders.setdefault(name, {})[device] = column
    empty = {device: {*table["empty"]} for device, table in tables.items()}
    blank = Counter(name for names in empty.values() for name in names)
    common = [
        name for name, own in holders.items() if _is_common(len(own), len(tables) - blank[name])
    ]
    used = {*(common or holders)}
    result.unused = {name: [*own] for name, own in holders.items() if name not in used}
    headings = {device: {*_list_inputs(table)} for device, table in outdated.items()}
    inputs: dict[str, list[Summary]] = {device: [] for device in tables}
    for name in sorted(used):
        own = holders[name]
        evidence = {device: _weigh_binary(column, tables[device]) for device, column in own.items()}
        expected, pair, fitting = _merge_digit_words(_choose_type(own, evidence), outdated)
        gaps = {
            device: ColumnType.of(own[device]) if device in own else None
            for device in tables
            if device not in fitting and name not in empty[device]
        }
        converted = [device for device, column in fitting.items() if column is not own[device]]
        if unable := [
            d for d in outdated if d in gaps or d in converted or name not in headings[d]
        ]:
            result.dropped[name] = unable
            continue
        for device, column in _merge_flags(name, fitting, evidence, result).items():
            inputs[device].append(column)
        if gaps:
            result.gaps.append(ColumnGap(name, expected, gaps))
            result.optional.add(name)
        if pair and converted:
            result.yes_no[name] = pair
        numeric = {d: evidence[d] for d in converted if own[d]["kind"] == "number"}
        _record_codings(name, numeric, fitting, result)
        for device in gaps:
            empty[device].add(name)
    result.tables = {
        device: {**table, "inputs": inputs[device], "empty": sorted(empty[device])}
        for device, table in tables.items()
    }
    return any(inputs.values())


def _merge_flags(
    name: str,
    columns: Mapping[str, Summary],
    evidence: Mapping[str, _BinaryEvidence],
    result: Reconciliation,
) -> Mapping[str, Summary]:
    """Make an input yes/no if some devices have that type and the others have only 0 and 1."""
    if not any(column["kind"] == "yes/no" for column in columns.values()):
        return columns
    if others := [device for device in columns if evidence[device] is _BinaryEvidence.REFUTED]:
        result.not_binary[name] = others
    if others or any(evidence[device] is _BinaryEvidence.NO_STATISTICS for device in columns):
        return columns
    return {device: {**column, "kind": "yes/no"} for device, column in columns.items()}


def _record_codings(
    name: str,
    numeric: Mapping[str, _BinaryEvidence],
    columns: Mapping[str, Summary],
    result: Reconciliation,
) -> None:
    """Record the devices whose `numeric` column becomes no and yes, and codes that stay apart."""
    if numeric:
        result.zero_one.add(name)
    if unsure := [
        d for d, evidence in numeric.items() if evidence is not _BinaryEvidence.CONFIRMED
    ]:
        result.assumed[name] = unsure
    if coded := _find_coded(columns):
        result.coded[name] = coded


def _is_common(holders: int, tables: int) -> bool:
    """Return whether at least half of the tables have a column, and not just one of several."""
    return 2 * holders >= tables and (holders > 1 or tables == 1)


class _TypeChoice(NamedTuple):
    """A type for an input, its categories for no and yes, and the columns that have the type."""

    type: ColumnType
    yes_no: tuple[str, str] | None
    columns: dict[str, Summary]


def _choose_type(
    columns: Mapping[str, Summary], evidence: Mapping[str, _BinaryEvidence]
) -> _TypeChoice:
    """Choose the type that keeps the values of the most devices.

    Numbers without statistics may be counts, so they follow categories but do not vote for them.
    Categories win a tie only if they keep more devices, and some device's column is yes/no.
    """
    choices = []
    for candidate in dict.fromkeys(map(ColumnType.of, columns.values())):
        fitting = {d: c for d, c in columns.items() if ColumnType.of(c) == candidate}
        pair = None
        if candidate.family == "words" and len(fitting) < len(columns):
            words = {word for column in fitting.values() for word in column["words"]}
            pair = _find_yes_no(words) or _WORDS
            # One schema serves all devices, so it converts the numbers of all of them or of none.
            found = {evidence[d] for d, column in columns.items() if _is_unitless(column)}
            takes_zero_one = (
                words >= {*pair}
                and _BinaryEvidence.REFUTED not in found
                and not (pair == _DIGITS and _BinaryEvidence.NO_STATISTICS in found)
            )
            fitting |= {
                device: _as_categories(column, pair)
                for device, column in columns.items()
                if column["kind"] == "yes/no" or (takes_zero_one and _is_unitless(column))
            }
        choices.append(_TypeChoice(candidate, pair, fitting))

    has_yes_no = any(column["kind"] == "yes/no" for column in columns.values())

    def rank(choice: _TypeChoice) -> tuple[int, int, bool]:
        kept = len(choice.columns)
        if choice.type.family != "words":
            return kept, kept, True
        votes = sum(evidence[d] is not _BinaryEvidence.NO_STATISTICS for d in choice.columns)
        return votes, kept if has_yes_no else votes, False

    return max(choices, key=rank)


def _find_coded(columns: Mapping[str, Summary]) -> list[str]:
    """Return the devices whose categories are all numbers, if the others have no such category."""
    words = {device: c["words"] for device, c in columns.items() if c["kind"] == "words"}
    coded = [device for device, own in words.items() if own and all(map(_is_number, own))]
    others = {word for device, own in words.items() if device not in coded for word in own}
    return coded if others and not any(map(_is_number, others)) else []


def _merge_digit_words(choice: _TypeChoice, outdated: Collection[str]) -> _TypeChoice:
    """Merge the categories 0 and 1 with the other devices' no and yes, if that is unambiguous."""
    columns = choice.columns
    if not (coded := _find_coded(columns)):
        return choice
    others = {word for d, column in columns.items() if d not in coded for word in column["words"]}
    pair = choice.yes_no or _find_yes_no(others)
    # A lone 1 may belong to a coding with 1 and 2.
    are_digits = all({*columns[d]["words"]} in ({"0"}, {*_DIGITS}) for d in coded)
    if not (are_digits and pair and others >= {*pair}) or {*coded} & {*outdated}:
        return choice
    merged = {device: _as_categories(columns[device], pair) for device in coded}
    return _TypeChoice(choice.type, pair, {**columns, **merged})
