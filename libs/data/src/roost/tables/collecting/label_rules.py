"""Proposing how a label in a separate message finds its samples (TABLE-054)."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from statistics import median
from typing import Any, Final, NamedTuple

from roost.tables.collecting.feed_timing import (
    REGULAR_SHARE,
    STATE_HOLD_S,
    add_zones,
    align_replay,
    find_period,
    guess_zone,
    infer_zone,
    read_clock,
    read_time,
)
from roost.tables.collecting.field_roles import (
    METADATA,
    Columns,
    are_instants,
    present_values,
    reason_to_leave_out,
)
from roost.tables.collecting.first_messages import MAX_PER_TOPIC, ParsedMessage
from roost.tables.collecting.message_values import Message, as_switch, parse_fields
from roost.tables.collecting.proposal_request import ProposalRequest
from roost.tables.collecting.sample_declaration import DEFAULT_HOLD_S, SampleDeclaration, TopicLabel
from roost.tables.diagnostics import TableError

_MAX_EARLY_S: Final = 1500.0
_ID_KEYS: Final = ("sample_id", "sample", "id")
_BURST_SHARE: Final = 0.05
_MIN_READINGS: Final = 3
_MAX_READINGS_PER_STATE: Final = 300
_ONE_EACH: Final = (0.75, 1.34)
_MIN_LATE_S: Final = 60.0


class LabelHistory(NamedTuple):
    """The labels among a feed's first messages.

    Attributes:
        values: The live labels, in order.
        arrivals: Their Unix times of arrival.
        lags_s: The seconds by which the time in each label precedes the newest reading.
        readings: The number of readings since the first live label.
        is_in_step: Whether most labels follow exactly one new reading.
        precedes_readings: Whether most labels arrive just before a reading, in its burst.
        is_retained: Whether the broker had retained a label.
        is_from_sensor: Whether the label's messages also have measurements or a sensor's metadata.
    """

    values: Sequence[Any]
    arrivals: Sequence[float]
    lags_s: Sequence[float]
    readings: int
    is_in_step: bool
    precedes_readings: bool
    is_retained: bool
    is_from_sensor: bool


def join_label(
    declaration: SampleDeclaration,
    topics: dict[str, Columns],
    seen: Sequence[ParsedMessage],
    messages: Sequence[Message],
    request: ProposalRequest,
) -> SampleDeclaration | None:
    """Add how a `TopicLabel` finds its samples; return None if that is not known yet."""
    label, trigger = declaration.label, str(declaration.trigger)
    assert isinstance(label, TopicLabel)
    columns = topics[label.topic]
    if path := _find_id_path(columns, topics[trigger]["id"] if declaration.id else ()):
        return replace(declaration, label=replace(label, id=path))
    live = [entry for entry in seen if not entry.message.is_retained]
    is_from_sensor = any(
        source.topic == label.topic for source in declaration.inputs.values()
    ) or any(reason_to_leave_out(other, values) == METADATA for other, values in columns.items())
    time = _find_time_path(columns, label.path, declaration.time)
    if zone := infer_zone(label.topic, time, live, request.device_zone):
        # A label's delay looks like an offset, so only a sensor's times show their zone.
        assumed = add_zones(
            declaration,
            {trigger: guess_zone(live, request.device_zone)} if not declaration.zone else {},
        )
        lags_s = _trace_labels(assumed, time, seen, messages).lags_s
        is_early = median(lags_s or [0.0]) < -_MAX_EARLY_S
        # Prompt labels by the device's clock are likelier than a delay of exactly that offset. So
        # are those in UTC, unless a sensor uses local time, which the labels may repeat.
        is_usual = not declaration.zone if zone == "UTC" else zone == request.device_zone
        is_prompt = is_from_sensor or is_early or is_usual
        declaration = add_zones(declaration, {label.topic: zone}) if is_prompt else assumed
    elif time:
        declaration = align_replay(declaration, live, columns[time][0], request.device_zone)
    history = _trace_labels(declaration, time, seen, messages)
    period_s = find_period(read_clock(declaration, live), trigger)
    joined = _add_join_rule(label, time, history._replace(is_from_sensor=is_from_sensor), period_s)
    return replace(declaration, label=joined) if joined else None


def _trace_labels(
    declaration: SampleDeclaration,
    time: str,
    seen: Sequence[ParsedMessage],
    messages: Sequence[Message],
) -> LabelHistory:
    """Return the first labels, and their position among all readings, of which `seen` has few."""
    label = declaration.label
    assert isinstance(label, TopicLabel)
    entries = {
        id(e.message): e for e in seen if e.message.topic == label.topic and label.path in e.fields
    }
    is_retained = any(entry.message.is_retained for entry in entries.values())
    values, arrivals, lags_s = list[Any](), list[float](), list[float]()
    readings, newest, positions = 0, None, list[int]()
    waits_s, leads_s = list[float](), list[float]()
    for message in (message for message in messages if not message.is_retained):
        if entry := entries.get(id(message)):
            values.append(entry.fields[label.path])
            arrivals.append(message.at)
            positions.append(readings)
            waits_s += [message.at - newest.at] if newest else []
            with suppress(TableError):
                named = read_time(declaration, entry, time) if time else None
                now = newest and read_time(
                    declaration, ParsedMessage(newest, parse_fields(newest.payload))
                )
                lags_s += [now - named] if named and now else []
            if len(values) >= MAX_PER_TOPIC - 1:
                break
        elif message.topic == declaration.trigger:
            if positions and positions[-1] == readings:
                leads_s.append(message.at - arrivals[-1])
            readings, newest = readings + bool(values), message
    steps = [later - earlier for earlier, later in pairwise(positions)]
    is_in_step = steps.count(1) >= REGULAR_SHARE * len(steps)
    wait_s = median(waits_s or [0.0])  # The pauses of a replay are too short to show bursts.
    precedes = wait_s >= 1 and median(leads_s or [0.0]) < _BURST_SHARE * wait_s
    return LabelHistory(
        values, arrivals, lags_s, readings, is_in_step, precedes, is_retained, is_from_sensor=False
    )


def _find_id_path(columns: Columns, sample_ids: Sequence[Any]) -> str:
    """Return the path with which labels name their sample's id, if any."""
    for key in _ID_KEYS:
        ids = [*map(str, columns.get(key, ()))]
        if ids and (key != "id" or are_instants(ids) or {*map(str, sample_ids)} & {*ids}):
            return key
    return ""


def _find_time_path(columns: Columns, label_path: str, preferred: str) -> str:
    """Return the path with which labels can name their sample's time, if any."""
    paths = [path for path, v in columns.items() if path != label_path and are_instants(v)]
    return preferred if preferred in paths else next(iter(paths), "")


def _add_join_rule(
    label: TopicLabel, time_path: str, history: LabelHistory, period_s: float
) -> TopicLabel | None:
    """Return a label with its rule, or None if only further messages can show the rule."""
    by_order = label
    if time_path:
        by_order = replace(label, time=time_path, tolerance_s=float(round(max(1.0, period_s / 2))))
    held = replace(label, applies_to="next", wait_s=STATE_HOLD_S)
    if history.lags_s and median(history.lags_s) > max(_MIN_LATE_S, period_s):
        return by_order
    values = present_values(history.values)
    if history.is_retained and (history.is_from_sensor or not time_path):
        return held
    # Only a second label tells a change of state from an event, such as a fault.
    is_unclear = bool(time_path) and len(values) == 1 and not history.is_from_sensor
    needed = _MAX_READINGS_PER_STATE if is_unclear else _MIN_READINGS
    if history.readings < needed and len(history.values) < MAX_PER_TOPIC - 1:
        return None
    is_switch = all(as_switch(value) is not None for value in values)
    alternates = (
        all(a != b for a, b in pairwise(values))
        and (is_switch or len(values) > 1)
        and not is_unclear
    )
    is_one_each = _ONE_EACH[0] <= len(history.values) / max(1, history.readings) <= _ONE_EACH[1]
    # A busy switch can change about once per reading, but not in step with the readings.
    if is_one_each and (history.is_in_step or not alternates):
        # The label of a reading that has not arrived yet must not go to the previous reading.
        is_ahead = (
            median(history.lags_s) < -period_s / 2 if history.lags_s else history.precedes_readings
        )
        wait_s = float(round(max(_MIN_LATE_S, 1.5 * period_s)))
        is_next = is_ahead and median(history.lags_s or [0]) > -wait_s
        return replace(held, wait_s=wait_s) if is_next else by_order
    if label.predict == "number":
        gaps = [later - earlier for earlier, later in pairwise(history.arrivals)]
        wait_s = float(round(max(DEFAULT_HOLD_S, 3 * max(gaps, default=0))))
        return replace(held, wait_s=wait_s) if history.is_from_sensor else by_order
    is_state = history.is_from_sensor or history.is_retained or alternates
    return held if is_state or (is_switch and not time_path) else by_order
