"""Means and scales for a dictionary's model, from the sums of `describe` (DICT-046)."""

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import Final, TypeVar, cast

from roost.client.errors import RoostError, UsageError
from roost.client.mqtt.connection import list_retained
from roost.client.rounds import ConnectionFactory
from roost.client.tabular.dictionary_model import MIDPOINTS_NOTICE
from roost.protocol.task.compatibility import takes_work
from roost.protocol.task.presence import Presence
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.protocol.task.topics import PRESENCE
from roost.stats.description import describe
from roost.stats.errors import AnalysisRefusedError
from roost.stats.options import Options
from roost.stats.policies import Policies, list_devices
from roost.stats.results import Result
from roost.stats.study import Study
from roost.stats.transport import open_study
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.public_columns import DataDictionary
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema, SchemaSource
from roost.wire.name_lists import quote_names
from roost.wire.notes import Note, NoteCallback, format_sentence, is_warning
from roost.wire.releases import SUPPORTED_RELEASES
from roost.wire.requester import name_of

ColumnT = TypeVar("ColumnT", InputColumn, OutputColumn)

_BINARY_LEVELS: Final = {"no": 0, "0": 0, "yes": 1, "1": 1}


class _SelectionError(UsageError):
    """A missing or mistyped dataset name, which is no reason to publish midpoints."""


def measure_scaling(
    connect: ConnectionFactory,
    schema: Schema,
    dictionary: DataDictionary,
    tell: NoteCallback,
    dataset: str | None,
    devices: Sequence[str],
) -> Schema:
    """Return a schema with the tables' means and scales, as far as the owners' terms allow them.

    Args:
        connect: Opens a connection. Each analysis needs its own, since it leaves subscriptions.
        schema: The schema with the midpoints of the dictionary's ranges.
        dictionary: The dictionary, to which the tables must conform.
        tell: Receives what is asked of the devices, and which columns keep their midpoints.
        dataset: The tables' name; None selects the dataset that was imported with the dictionary.
        devices: The devices that may be asked; empty for all.

    Raises:
        UsageError: If a device is unknown, or the dataset is ambiguous or uses another dictionary.
    """
    if not _numeric_columns(schema):
        return schema
    with connect() as wire:
        presences, user = list_retained(wire, PRESENCE, Presence), name_of(wire.requester)
    if unknown := sorted({*devices} - {presence.proplet_id for presence in presences}):
        raise UsageError(f"unknown device {quote_names(unknown)}; see `roost device list`")
    try:
        options = select_tables(
            (p for p in presences if not devices or p.proplet_id in devices),
            dictionary,
            dataset,
            user,
            tell,
            wire.releases,
        )
        with ExitStack() as stack:

            def start(names: Sequence[str]) -> Study:
                connection = stack.enter_context(connect())
                return open_study(connection, "describe", " ".join(names), options)

            return scale_schema(schema, start, tell)
    except _SelectionError:
        raise
    except RoostError as error:
        tell(
            Note.warning(
                f"{MIDPOINTS_NOTICE}. For the means of the data, build it under a new name "
                f"once {MIN_SUM_DEVICES} devices have imported their tables and allow `describe` "
                f"without a privacy budget. Reason: {error}"
            )
        )
        return schema


def select_tables(
    presences: Iterable[Presence],
    dictionary: DataDictionary,
    dataset: str | None,
    user: str | None,
    tell: NoteCallback,
    releases: Sequence[str] = SUPPORTED_RELEASES,
) -> Options:
    """Select the online, conforming tables whose terms allow `describe` without noise.

    Raises:
        RoostError: If there are too few, or several datasets conform.
    """
    holders: dict[str, list[Presence]] = {}
    name, digest = dictionary.reference.partition("@")[0], conformance_tag(dictionary).split()[-1]
    for presence in presences:
        is_available = takes_work(presence, releases)
        for mount, tag in (presence.mount_tags or {}).items() if is_available else ():
            if tag.endswith(digest) or tag.startswith(f"{name}@"):
                holders.setdefault(mount, []).append(presence)
    dataset = _choose_dataset(holders, name, dataset)
    options = Options.build(dataset)
    chosen = holders[dataset]
    while True:  # A smaller sum can break another owner's minimum number of devices.
        policies = Policies.select(chosen, options, releases)
        try:
            policies.check_requester(user)
            policies.check("describe", [], options)
        except AnalysisRefusedError as error:
            refusing = cast("list[str]", error.details["devices"])
            chosen = [p for p in chosen if p.proplet_id not in refusing]
            if len(chosen) < MIN_SUM_DEVICES:
                raise
            tell(f"the means leave out {list_devices(refusing)}: {error}")
        else:
            return replace(options, devices=policies.devices)


def _choose_dataset(holders: Collection[str], name: str, dataset: str | None) -> str:
    """Return the requested dataset, or else the only conforming one or that with the name."""
    if dataset is None and len(holders) > 1 and name not in holders:
        raise _SelectionError(
            f"several datasets use this dictionary; select one of {quote_names(sorted(holders))} "
            "with --dataset, or use --midpoints"
        )
    if dataset is not None and holders and dataset not in holders:
        raise _SelectionError(
            f"no online device has a dataset {dataset!r} that uses this dictionary; select one of "
            f"{quote_names(sorted(holders))}, or use --midpoints"
        )
    dataset = dataset or (name if name in holders else next(iter(holders), ""))
    if dataset not in holders:
        raise RoostError("no online device has a table that was imported with this dictionary")
    return dataset


def scale_schema(
    schema: Schema, start: Callable[[Sequence[str]], Study], tell: NoteCallback
) -> Schema:
    """Describe a schema's numbers, given a function that starts the analysis of some columns.

    Raises:
        RoostError: If the devices refuse, or a sum fails.
    """
    columns = {column.name: column for column in _numeric_columns(schema)}
    study = start([*columns])
    allowed = study.policies.allowed_columns()
    names = [name for name in columns if allowed is None or name in allowed]
    if not names:
        raise RoostError(f"the owners' terms do not allow {quote_names([*columns])}")
    tell(
        f"computing means and scales with `describe`, in secure sums over {study.options.data!r} "
        f"on {list_devices(study.policies.devices)}; they become part of the model, without noise "
        "(--midpoints asks no device)"
    )
    scales: dict[str, tuple[float, float]] = {}
    for analysis, result in _describe(names, columns, start):
        for warning in filter(is_warning, analysis.notes):
            tell(format_sentence(warning))
        scales |= _read_scales(analysis, result, columns, tell)
    if unmeasured := [name for name in columns if name not in scales]:
        tell(
            Note.warning(
                f"there is no mean for {quote_names(unmeasured)}, because it has too few values or "
                "the owners' terms withhold it. A blank there counts as the middle of the allowed "
                "range; consider --leave-out"
            )
        )

    def scaled(column: ColumnT) -> ColumnT:
        mean, scale = scales.get(column.name, (column.mean, column.scale))
        return replace(column, mean=mean, scale=scale or column.scale)

    source = SchemaSource.SECURE_SUM if scales else schema.source
    return Schema(tuple(map(scaled, schema.inputs)), scaled(schema.output), source)


def _numeric_columns(schema: Schema) -> list[InputColumn]:
    label = schema.output
    outputs = [] if label.classes else [InputColumn(label.name, unit=label.unit)]
    return [column for column in (*schema.inputs, *outputs) if column.kind != "words"]


def _describe(
    names: Sequence[str], columns: dict[str, InputColumn], start: Callable[[Sequence[str]], Study]
) -> Iterator[tuple[Study, Result]]:
    """Describe yes/no columns separately, because one small count makes a device refuse all."""
    flags = [name for name in names if columns[name].kind == "yes/no"]
    if numbers := [name for name in names if name not in flags]:
        study = start(numbers)
        yield study, describe(study, numbers, ())
    if flags:
        with suppress(AnalysisRefusedError):
            study = start(flags)
            yield study, describe(study, flags, ())


def _read_scales(
    study: Study, result: Result, columns: dict[str, InputColumn], tell: NoteCallback
) -> dict[str, tuple[float, float]]:
    """Return the published mean and standard deviation of each column that has them."""
    scales = {
        row["column"]: (row["mean"], row["std"] or 0.0)
        for row in result.tables["numeric"]
        if row["mean"] is not None and row["unit"] in ("", columns[row["column"]].unit)
    }
    counts: dict[str, list[tuple[int, int | None]]] = {}
    for row in result.tables["categories"]:
        if row["level"] in _BINARY_LEVELS:
            counts.setdefault(row["column"], []).append(
                (_BINARY_LEVELS[row["level"]], row["count"])
            )
    for name, cells in counts.items():
        if all(n is not None for _, n in cells) and (total := sum(n or 0 for _, n in cells)):
            share = sum(value * (n or 0) for value, n in cells) / total
            scales[name] = (share, math.sqrt(share * (1 - share)))
    devices = len(study.policies.devices)
    for name, column in study.columns.items():
        if blank := column.empty + column.absent:
            tell(Note.warning(f"{name!r} is blank in every row on {blank} of {devices} devices"))
        if name in scales and devices - blank < MIN_SUM_DEVICES:
            scales[name] = _round(*scales[name])
    return scales


def _round(mean: float, deviation: float) -> tuple[float, float]:
    """Coarsen the statistics of a few devices, since every device receives the model."""
    scale = 2.0 ** round(math.log2(deviation or abs(mean) or 1))
    return round(2 * mean / scale) * scale / 2, scale
