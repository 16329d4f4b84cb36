"""Warnings about devices whose tables fit a new model, but probably do not agree (TABLE-021)."""

import math
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from statistics import median_low
from typing import Any, Final, NamedTuple, TypeAlias

from roost.protocol.round.notices import Notice, NoticeCode
from roost.tables.dictionary.units import BRACKETS, IDENTITY, find_conversion, is_known_unit
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.schemas.reconciliation import ColumnGap, ColumnType, Reconciliation
from roost.wire.name_lists import abbreviate_names, quote_names

_Tables: TypeAlias = Mapping[str, Mapping[str, Any]]

_MAX_DEVICES_SHOWN: Final = 3
_MAX_CODES: Final = 10
_MIN_VALUES: Final = 10
_MAGNITUDE_RATIO: Final = 8.0
"""A little less than the effect of a lost decimal point, or of millimeters among centimeters."""
_RECODE: Final = (
    "write the other devices' categories into the file, and import it again with --replace"
)
_LAST_WORD: Final = re.compile(r"[ _]([^ _]+)$")


class _Heading(NamedTuple):
    """A heading's quantity, in a normalized spelling, and its unit; empty if it states none."""

    quantity: str
    unit: str

    @classmethod
    def parse(cls, name: str) -> "_Heading":
        """Split a heading such as `creatinine (mg/dL)` or `weight_kg`."""
        match = BRACKETS.search(name) or _LAST_WORD.search(name)
        if match and (is_known_unit(unit := match[1].strip()) or "/" in unit):
            return cls(normalized_spelling_key(name[: match.start()].strip(" _")), unit)
        return cls(normalized_spelling_key(name), "")


def describe_disagreements(
    reconciled: Reconciliation, dataset: str, *, names_devices: bool = True
) -> Iterator[Notice]:
    """Yield notices about unused and partly empty columns, and very different magnitudes.

    Args:
        reconciled: The tables of the devices that fit.
        dataset: The name of the data.
        names_devices: False if the summaries came from a secure sum, which hides their devices.
    """

    def show(devices: Collection[str]) -> str:
        if names_devices:
            return abbreviate_names([*devices], _MAX_DEVICES_SHOWN)
        return "one device" if len(devices) == 1 else f"{len(devices)} devices"

    if unused := [f"{name!r} ({show(own)})" for name, own in sorted(reconciled.unused.items())]:
        yield Notice.info(
            "the model does not use these columns, because too few devices have them: "
            f"{abbreviate_names(unused)}. If the other devices have them under other names, "
            "convert the values to the same units, then rename the columns and import the files "
            "again with --replace. A device that collects the dataset keeps its rows with "
            f"`roost data collect --dataset {dataset} --inputs NEW_NAME=OLD_NAME,...`"
        )
    if dropped := [f"{name!r} ({show(own)})" for name, own in reconciled.dropped.items()]:
        yield Notice.warning(
            "the model does not use these columns, because they differ between devices, and a "
            f"phone or a child site cannot adapt: {abbreviate_names(dropped)}. To use them, "
            "import them alike everywhere; then train with a new --model",
            code=NoticeCode.EMPTY_COLUMN,
        )
    for gap in reconciled.gaps:
        by_cause: dict[str, list[str]] = {}
        for device, own in gap.devices.items():
            conversion = "" if own else _explain_other_unit(gap.name, device, reconciled)
            by_cause.setdefault(conversion or _explain_gap(gap, own), []).append(device)
        for cause, devices in by_cause.items():
            yield Notice.warning(
                f"{gap.name!r} counts as empty on {show(devices)}, {cause}",
                devices if names_devices else (),
                NoticeCode.EMPTY_COLUMN,
            )
    for text, devices in _describe_codings(reconciled, show):
        yield Notice.warning(text, devices if names_devices else ())
    columns = _group_columns(reconciled.tables)
    if outliers := [
        f"{name!r} ({comparison})"
        for name, by_device in sorted(columns.items())
        if (comparison := _compare_magnitudes(by_device))
    ]:
        yield Notice.warning(
            "the magnitudes of these columns differ between devices: "
            f"{abbreviate_names(outliers)}. Unless the populations differ that "
            "much, import them with the same units, decimal separators and missing-value codes"
        )


def _group_columns(tables: _Tables) -> dict[str, dict[str, Mapping[str, Any]]]:
    """Return the summary of each column and of the label, by name and then by device."""
    columns: dict[str, dict[str, Mapping[str, Any]]] = {}
    for device, table in tables.items():
        for column in (*table["inputs"], table["output"]):
            columns.setdefault(column["name"], {})[device] = column
    return columns


def _describe_codings(
    reconciled: Reconciliation, show: Callable[[Collection[str]], str]
) -> Iterator[tuple[str, list[str]]]:
    """Yield a warning and its devices for each column whose codes are in doubt."""
    for name, devices in reconciled.assumed.items():
        text = (
            f"{name!r} has numbers on {show(devices)}, and a private summary cannot confirm their "
            f"meaning: {describe_zero_one(reconciled.yes_no[name])}"
        )
        yield text, devices
    for name, devices in reconciled.coded.items():
        text = (
            f"{name!r} has numeric codes on {show(devices)} and words on the other devices, so the "
            f"model treats them as different categories. If they mean the same, {_RECODE}"
        )
        yield text, devices
    for name, devices in reconciled.not_binary.items():
        text = (
            f"{name!r} has numbers other than 0 and 1 on {show(devices)}, but no and yes on other "
            f"devices, which the model reads as 0 and 1. If the numbers are codes, {_RECODE}"
        )
        yield text, devices
    for name, columns in sorted(_group_columns(reconciled.tables).items()):
        is_label = any(table["output"]["name"] == name for table in reconciled.tables.values())
        if not (is_label or name in reconciled.coded) and (apart := _find_own_words(columns)):
            own = sorted({word for device in apart for word in columns[device]["words"]})
            text = (
                f"{name!r} has {quote_names(own)} on {show(apart)}, and only other categories on "
                f"the other devices. If they mean the same, {_RECODE}"
            )
            yield text, apart


def _find_own_words(columns: _Tables) -> list[str]:
    """Return the devices whose few categories all differ from the most common set of them."""
    words = {
        device: frozenset(map(normalized_spelling_key, column["words"]))
        for device, column in columns.items()
        if column["kind"] == "words"
    }
    sets = Counter(own for own in words.values() if 1 < len(own) <= _MAX_CODES)
    usual = max(sets, key=sets.__getitem__, default=frozenset[str]())
    apart = [device for device, own in words.items() if own in sets and own.isdisjoint(usual)]
    others = {word for device, own in words.items() if device not in apart for word in own}
    return [device for device in apart if words[device].isdisjoint(others)]


def describe_zero_one(yes_no: Sequence[str]) -> str:
    """Return how a device reads numbers as the categories for no and yes, and how to avoid that."""
    no, yes = yes_no
    return (
        f"the model reads 0 as {no!r}, 1 as {yes!r}, and any other number as missing. For another "
        f"coding, such as 1 and 2, {_RECODE}"
    )


def describe_mixed_input(name: str, *, is_rounded: bool) -> str:
    """Explain why a secure sum leaves an input numeric, although some devices have yes/no in it."""
    numbers = "numbers" if is_rounded else "numbers other than 0 and 1"
    doubt = ", and rounded statistics cannot confirm that coding" if is_rounded else ""
    return (
        f"{name!r} has {numbers} on some devices, but no and yes on others, which the model reads "
        f"as 0 and 1{doubt}. The served model therefore accepts only numbers for it. If the "
        f"numbers are codes, {_RECODE}"
    )


def _explain_other_unit(name: str, device: str, reconciled: Reconciliation) -> str:
    """Return how to convert a device's column whose heading has another unit, or ""."""
    wanted = _Heading.parse(name)
    if not wanted.unit:
        return ""
    used = (column["name"] for column in reconciled.tables[device]["inputs"])
    unused = (other for other, devices in reconciled.unused.items() if device in devices)
    for other in (*unused, *used):
        quantity, unit = _Heading.parse(other)
        if quantity == wanted.quantity and unit and find_conversion(unit, wanted.unit) != IDENTITY:
            return (
                f"where the table has {other!r}. To use it there, convert the values from {unit} "
                f"to {wanted.unit}, change the heading, and import the file again with --replace"
            )
    return ""


def _explain_gap(gap: ColumnGap, own: ColumnType | None) -> str:
    """Return why a device has no values for an input, and how it can provide them."""
    again = f"import the file again with --replace --words {gap.name!r}"
    if own is None:
        excluded = f"; if the import excluded it, {again}" if gap.expected.family == "words" else ""
        unit = ", after converting any other unit" if gap.expected.family == "numbers" else ""
        return f"where the table lacks it. If it has another name there, rename it{unit}{excluded}"
    retype = f"import the file again with --replace --reset-type {gap.name!r}"
    if gap.expected.family == "words":
        fix = again
    elif own.family == "words":
        fix = (
            f"correct the cells that are not {gap.expected.family}, or name them with --missing, "
            f"and {retype}"
        )
    else:
        fix = f"convert the column, and {retype}"
    return f"where it has {own} instead of {gap.expected}. To use it there, {fix}"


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
