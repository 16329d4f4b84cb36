"""Proposing a feed's clock, zones, trigger and holds (TABLE-054, TABLE-059)."""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from statistics import median
from typing import Any, Final

from roost.tables.collecting.field_roles import Columns, are_instants
from roost.tables.collecting.first_messages import MIN_MESSAGES, ParsedMessage
from roost.tables.collecting.message_values import parse_time, stated_offset
from roost.tables.collecting.sample_declaration import (
    DEFAULT_HOLD_S,
    InputSource,
    SampleDeclaration,
)
from roost.tables.collecting.time_zones import (
    MAX_CLOCK_ERROR_S,
    infer_live_zone,
    name_zone,
    offset_of,
)
from roost.tables.diagnostics import TableError

STATE_HOLD_S: Final = 7 * 86_400.0
REGULAR_SHARE: Final = 0.8
_DAY_S: Final = 86_400.0
_BURST_S: Final = 0.05


def find_event_time(sources: Sequence[Columns]) -> str:
    """Return the path of a time that all sources have, and that changes with the messages."""
    for path in sources[0]:
        times = [columns.get(path, []) for columns in sources]
        if all(map(are_instants, times)) and any(map(are_unique, times)):
            return path
    return ""


def are_unique(values: Sequence[Any]) -> bool:
    """Return whether a field has a new value in most messages."""
    return len(values) > 1 and len({*values}) >= REGULAR_SHARE * len(values)


def read_clock(
    declaration: SampleDeclaration, live: Sequence[ParsedMessage]
) -> list[tuple[str, float]]:
    """Return the topic and the Unix time of each message that has a time."""
    times = ((entry.message.topic, read_time(declaration, entry)) for entry in live)
    return [(topic, time) for topic, time in times if time is not None]


def read_time(declaration: SampleDeclaration, entry: ParsedMessage, path: str = "") -> float | None:
    """Return the Unix time in `path`, or else the message's time; None if it has none."""
    message, path = entry.message, path or declaration.time
    if not path:
        return message.at
    return parse_time(entry.fields.get(path), declaration.zone_of(message.topic), message.at)


def infer_zone(topic: str, path: str, live: Sequence[ParsedMessage], device_zone: str) -> str:
    """Return the zone of a topic's times; empty if they state their own."""
    if not (times := _list_zoneless_times(topic, path, live)):
        return ""
    return infer_live_zone(times, device_zone) or guess_zone(live, device_zone)


def _list_zoneless_times(
    topic: str, path: str, live: Sequence[ParsedMessage]
) -> list[tuple[float, float]]:
    """Return each of a topic's times that states no zone, read as UTC, with its arrival."""
    return [
        (time, message.at)
        for message, fields in live
        if path
        and message.topic == topic
        and (time := parse_time(fields.get(path))) is not None
        and stated_offset(fields[path]) is None
    ]


def align_replay(
    declaration: SampleDeclaration,
    live: Sequence[ParsedMessage],
    first_label: object,
    device_zone: str,
) -> SampleDeclaration:
    """Return a declaration with the likely zone in which a replay's first label names its start.

    The arrival times of a replay do not show a zone. `first_label` is a time that states one.
    """
    times = _list_zoneless_times(str(declaration.trigger), declaration.time, live)
    named = parse_time(first_label)
    if not times or named is None or declaration.zones or infer_live_zone(times, device_zone):
        return declaration
    for zone in (device_zone, declaration.zone, "UTC"):
        if abs(times[0][0] - offset_of(zone, named) - named) <= MAX_CLOCK_ERROR_S:
            return replace(declaration, zone=zone)
    return declaration


def guess_zone(live: Sequence[ParsedMessage], device_zone: str) -> str:
    """Return the local offset that another time in the feed states, or else the device's zone."""
    for fields in {message.topic: fields for message, fields in live}.values():
        for value in fields.values():
            time = parse_time(value) if isinstance(value, str) else None
            if time is not None and (offset_s := stated_offset(value)):
                return name_zone(offset_s, time, device_zone)
    return device_zone


def add_zones(declaration: SampleDeclaration, zones: Mapping[str, str]) -> SampleDeclaration:
    """Return a declaration with these zones of topics. The usual one becomes its `zone`."""
    known = [zone for zone in zones.values() if zone]
    usual = declaration.zone or max(known, key=known.count, default="")
    exceptions = {topic: zone for topic, zone in zones.items() if zone not in ("", usual)}
    return replace(declaration, zone=usual, zones={**declaration.zones, **exceptions})


def _gaps(clock: Sequence[tuple[str, float]], topic: str) -> list[float]:
    return [b - a for a, b in pairwise(at for name, at in clock if name == topic)]


def find_period(clock: Sequence[tuple[str, float]], topic: str) -> float:
    """Return the usual seconds between a topic's messages."""
    return max(0.0, median(_gaps(clock, topic) or [0.0]))


def choose_trigger(clock: Sequence[tuple[str, float]], sources: Collection[str]) -> str:
    """Return the frequent topic that ends each round of messages, so that no value is stale."""
    clock = [(topic, at) for topic, at in clock if topic in sources]
    counts, pauses = Counter(topic for topic, _ in clock), defaultdict[str, list[float]](list)
    for (topic, at), (_, later) in pairwise(clock):
        pauses[topic].append(later - at)
    if max(counts.values(), default=0) < MIN_MESSAGES / 2:
        raise TableError("the inputs have too few messages yet")
    frequent = [topic for topic in counts if counts[topic] >= REGULAR_SHARE * max(counts.values())]
    return max(reversed(frequent), key=lambda topic: max(_BURST_S, median(pauses[topic])))


def choose_hold_s(
    clock: Sequence[tuple[str, float]], source: InputSource, trigger: str, columns: Columns
) -> float:
    """Return the seconds for which an input keeps its last value."""
    topic = source.topic
    if "+" in topic or "#" in topic:  # The messages may come from different machines.
        return 0.0
    is_rare = len(_gaps(clock, topic)) < len(_gaps(clock, trigger)) / 10
    is_partial = len(columns[source.path]) < REGULAR_SHARE * max(map(len, columns.values()))
    if is_rare or is_partial:  # It may report only changes.
        return STATE_HOLD_S
    longest = max(_gaps(clock, topic), default=0.0) if topic != trigger else 0.0
    return float(
        round(max(DEFAULT_HOLD_S, 3 * find_period(clock, topic), min(3 * longest, _DAY_S)))
    )
