"""Proposing a sample declaration from a feed's first messages (TABLE-054)."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import pairwise
from statistics import median
from typing import Any, Final, Literal, NamedTuple

from roost.tables.collecting.field_roles import (
    are_instants,
    infer_prediction,
    infer_type,
    reason_to_leave_out,
)
from roost.tables.collecting.input_names import (
    last_component,
    name_topics,
    resolve_input,
    shorten_topic,
)
from roost.tables.collecting.label_fields import (
    VALUE_KEYS,
    Columns,
    find_label,
    has_name,
    is_label_topic,
    omit_other_labels,
)
from roost.tables.collecting.message_values import (
    ARRAY,
    Message,
    find_unit,
    is_unavailable,
    parse_fields,
    parse_time,
)
from roost.tables.collecting.sample_declaration import (
    DEFAULT_HOLD_S,
    FutureLabel,
    InputSource,
    MessageLabel,
    SampleDeclaration,
    TopicLabel,
)
from roost.tables.diagnostics import TableError
from roost.tables.series_rows import DEFAULT_ANOMALY_WINDOW, DEFAULT_FORECAST_WINDOW
from roost.wire.name_lists import quote_names
from roost.wire.topic_syntax import matches

MIN_MESSAGES: Final = 30
_MAX_PER_TOPIC: Final = 200
_MAX_ARRAY: Final = 32
_ID_KEYS: Final = ("sample_id", "sample", "id")
_STATE_HOLD_S: Final = 7 * 86_400.0
_BURST_S: Final = 0.05
_REGULAR_SHARE: Final = 0.8


@dataclass(frozen=True)
class ProposalRequest:
    """The owner's options for a proposal.

    Attributes:
        topic: The filter of the feed.
        label: The label's key or topic; empty for a forecast or for anomaly detection.
        predict: The label's type; None decides by its values.
        leave_out: The names, paths or topics that must not be inputs.
        ranges: The valid numbers of inputs.
        forecast: The input to forecast.
        horizon: The number of readings to forecast ahead; None for 1.
        window: The number of readings in a sample; None for the default.
        publish: The topic for served models; empty for none.
        requests: The topic that served models read, which is a source only if no other topic is.
        other_labels: The filter, and the key or topic, of each label of other collections.
    """

    topic: str
    label: str = ""
    predict: Literal["classes", "number"] | None = None
    leave_out: Collection[str] = ()
    ranges: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    forecast: str = ""
    horizon: int | None = None
    window: int | None = None
    publish: str = ""
    requests: str = ""
    other_labels: Collection[tuple[str, str]] = ()


class Proposal(NamedTuple):
    """A declaration, and the reason for each field that it leaves out."""

    declaration: SampleDeclaration
    left_out: dict[str, str]


class _Seen(NamedTuple):
    message: Message
    fields: dict[str, Any]


def propose(messages: Sequence[Message], request: ProposalRequest) -> Proposal | None:
    """Return a declaration for these messages, or None if there are too few.

    Raises:
        TableError: If the messages lack what the request names. Later ones may have it.
    """
    seen, are_rows = _select_sources([*_parse(messages, request.label)], request)
    counts = Counter(entry.message.topic for entry in seen if not entry.message.is_retained)
    if max(counts.values(), default=0) < MIN_MESSAGES:
        return None
    topics, arrays = _columns(seen, 0 if are_rows else _MAX_ARRAY)
    label = find_label(topics, request.label)
    others = () if are_rows else request.other_labels
    topics, foreign = omit_other_labels(topics, others, label, [request.forecast, *request.ranges])
    inputs, left_out = _choose_inputs(topics, request, label, are_rows=are_rows)
    left_out |= dict.fromkeys(arrays, "an array") | dict.fromkeys(
        foreign, "another dataset's label"
    )
    if not inputs:
        raise TableError(f"no message on {request.topic} has an input; left out: {_list(left_out)}")
    sources = {source.topic: topics[source.topic] for source in inputs.values()}
    time = _find_event_time([*sources.values()])
    clock = [
        (entry.message.topic, at)
        for entry in seen
        if not entry.message.is_retained
        and (at := parse_time(entry.fields.get(time)) if time else entry.message.at) is not None
    ]
    is_in_message = label is not None and label[0] in sources
    trigger = label[0] if label and is_in_message else _choose_trigger(clock, sources.keys())
    period = _period(clock, trigger)
    has_ids = _are_unique(topics[trigger].get("id", []))
    declaration = SampleDeclaration(
        {name: replace(s, hold_s=_hold_s(clock, s.topic, trigger)) for name, s in inputs.items()},
        trigger,
        time=time,
        id="id" if has_ids else "",
    )
    if label:
        name = shorten_topic(request.label).rpartition("/")[2]
        values = topics[label[0]][label[1]]
        predict = request.predict or infer_prediction(values)
        unit = find_unit(values) if predict == "number" else ""
        late = TopicLabel(name, *label, predict, unit=unit)
        declaration = replace(
            declaration,
            label=MessageLabel(request.label, label[1], predict, unit=unit)
            if is_in_message
            else _join_rule(late, topics[label[0]], seen, period),
        )
    else:
        window = DEFAULT_FORECAST_WINDOW if request.forecast else DEFAULT_ANOMALY_WINDOW
        target = FutureLabel(resolve_input(request.forecast, inputs)) if request.forecast else None
        declaration = replace(declaration, label=target, window=window)
    if not any(matches(topic, request.publish) for topic in declaration.topics):
        declaration = replace(declaration, publish=request.publish)
    if period >= 1 and (request.forecast or (request.window or 1) > 1):
        declaration = replace(declaration, max_gap_s=float(round(max(10, 2.5 * period))))
    return Proposal(apply_options(declaration, request), left_out)


def apply_options(declaration: SampleDeclaration, request: ProposalRequest) -> SampleDeclaration:
    """Return a declaration with the request's changes, or raise `TableError` if it is invalid."""
    inputs = {
        name: replace(source, range=request.ranges.get(name, source.range))
        for name, source in declaration.inputs.items()
        if not _is_left_out(name, source.topic, source.path, request)
    }
    label, ranges = declaration.label, dict(request.ranges)
    if isinstance(label, MessageLabel | TopicLabel):
        valid = ranges.pop(label.name, label.range)
        label = replace(label, predict=request.predict or label.predict, range=valid)
    elif label:
        label = replace(label, horizon=request.horizon or label.horizon)
    target = resolve_input(request.forecast, declaration.inputs)
    for option, names in (("--range", ranges), ("--forecast", [target])):
        if unknown := sorted({*names} - {"", *inputs}):
            raise TableError(
                f"{option} names {unknown[0]!r}, which is not an input; the inputs are "
                f"{quote_names([*inputs])}"
            )
    changed = replace(
        declaration, inputs=inputs, label=label, window=request.window or declaration.window
    )
    return SampleDeclaration.from_json(changed.to_json())


def _label_paths(paths: Collection[str], label: str) -> list[str]:
    if not label:
        return []
    return [label] if label in paths else [path for path in paths if path.endswith(f".{label}")]


def _parse(messages: Sequence[Message], label: str) -> Iterator[_Seen]:
    """Yield each topic's first messages with and without the label, except a model's answers."""
    counts, key = Counter[tuple[str, bool]](), last_component(label).encode()
    # Parsing every waiting message at each attempt would be too slow.
    labeled = re.compile(re.escape(key) + rb'"\s*:(?!\s*(null|""))')
    for message in messages:
        may_have_label = bool(label and (labeled.search(message.payload) or not key.isascii()))
        if min(counts[message.topic, kind] for kind in (False, may_have_label)) >= _MAX_PER_TOPIC:
            continue
        with suppress(TableError):
            fields = parse_fields(message.payload)
            has_label = not all(is_unavailable(fields[p]) for p in _label_paths(fields, label))
            is_answer = str(fields.get("model")).startswith("fl/models/")
            if counts[message.topic, has_label] < _MAX_PER_TOPIC and not is_answer:
                counts[message.topic, has_label] += 1
                yield _Seen(message, fields)


def _select_sources(seen: list[_Seen], request: ProposalRequest) -> tuple[list[_Seen], bool]:
    """Return the messages to propose from, and whether they are complete rows.

    Complete rows, such as those of one topic per machine, become the only source.
    """
    topics, label = _columns(seen, 0)[0], request.label
    live = {entry.message.topic for entry in seen if not entry.message.is_retained}
    types = {
        topic: {
            infer_type(values)
            for path, values in columns.items()
            if path not in _label_paths(columns, label) and not reason_to_leave_out(path, values)
        }
        for topic, columns in topics.items()
    }
    rows = {topic for topic, columns in topics.items() if _label_paths(columns, label)}
    label_topics = {topic for topic in topics if label and has_name(topic, label)}
    sensors = {t for t in live - rows - label_topics - {request.requests} if types.get(t)}
    has_numbers = any("number" in types[topic] for topic in rows - label_topics)
    has_other_numbers = any(
        len(values) > 1 and infer_type(values) == "number" and not reason_to_leave_out(path, values)
        for topic in sensors
        for path, values in topics[topic].items()
        if not any(path in topics[row] for row in rows)
    )
    are_rows = (has_numbers and not has_other_numbers) or (
        any(types[topic] for topic in rows) and not sensors
    )
    if are_rows or (rows and rows == topics.keys()):
        merged = [
            _Seen(message._replace(topic=request.topic), fields)
            for message, fields in seen
            if message.topic in rows
        ]
        return merged, True
    if sensors:
        seen = [entry for entry in seen if entry.message.topic != request.requests]
    return seen, False


def _columns(seen: Sequence[_Seen], max_array: int) -> tuple[dict[str, Columns], list[str]]:
    """Return each topic's usual fields, and the omitted arrays of over `max_array` elements."""
    topics = defaultdict[str, Columns](lambda: defaultdict(list))
    arrays: dict[str, None] = {}
    for message, fields in seen:
        omitted = [p for p, v in fields.items() if v is ARRAY and f"{p}.{max_array}" in fields]
        arrays |= dict.fromkeys(omitted)
        prefixes = tuple(f"{path}." for path in omitted)
        for path, value in fields.items():
            if not (isinstance(value, list) or path.startswith(prefixes)):
                topics[message.topic][path].append(value)
    for columns in topics.values():
        if len(columns) > 1 and len(columns.get("", ())) < max(map(len, columns.values())):
            columns.pop("", None)
    return {topic: dict(columns) for topic, columns in topics.items()}, [*arrays]


def _is_left_out(name: str, topic: str, path: str, request: ProposalRequest) -> bool:
    return bool({name, topic, path or name} & {*request.leave_out})


def _choose_inputs(
    topics: dict[str, Columns],
    request: ProposalRequest,
    label: tuple[str, str] | None,
    *,
    are_rows: bool,
) -> tuple[dict[str, InputSource], dict[str, str]]:
    measured = {
        topic: [path for path, values in columns.items() if not reason_to_leave_out(path, values)]
        for topic, columns in topics.items()
    }
    if label and len(topics) > 1 and is_label_topic(topics[label[0]], label, request.label):
        topics = {topic: columns for topic, columns in topics.items() if topic != label[0]}
    names, label_leaf = name_topics(topics, request.topic), last_component(request.label).lower()
    # A topic without measurements, such as a device's availability, does not change the names.
    is_single = sum(bool(measured[topic]) for topic in topics) <= 1
    inputs, left_out = dict[str, InputSource](), dict[str, str]()
    for topic, columns in sorted(topics.items()):
        subtopic, most = names[topic], max(map(len, columns.values()))
        for path, values in columns.items():
            if (topic, path) == label:
                continue
            is_only_value = len(topics) > 1 and measured[topic] == [path]
            is_value = not path or (is_only_value and path in VALUE_KEYS)
            name = subtopic if is_value else path if is_single else f"{subtopic}.{path}"
            is_copy = bool(
                label and topic != label[0] and last_component(name).lower() == label_leaf
            )
            reasons = (
                "as requested" * _is_left_out(name, topic, path, request),
                "the label" * (is_copy and label_leaf not in VALUE_KEYS),
                "" if name in (request.forecast, *request.ranges)
                else reason_to_leave_out(name if is_value else path, values),
                "rare" * (len(values) <= most / 2 if are_rows else len(values) < most / 10),
                "a repeated name" * (name in inputs),
            )  # fmt: skip
            if reason := next(filter(None, reasons), ""):
                left_out[name if is_value else path] = reason
            else:
                inputs[name] = InputSource(topic, path, infer_type(values), unit=find_unit(values))
    return inputs, left_out


def _list(left_out: dict[str, str]) -> str:
    return ", ".join(f"{name} ({reason})" for name, reason in left_out.items()) or "nothing"


def _are_unique(values: Sequence[Any]) -> bool:
    return len(values) > 1 and len({*values}) >= _REGULAR_SHARE * len(values)


def _find_event_time(sources: Sequence[Columns]) -> str:
    """Return the path of a time that all sources have, and that changes with the messages."""
    for path in sources[0]:
        times = [columns.get(path, []) for columns in sources]
        if all(map(are_instants, times)) and any(map(_are_unique, times)):
            return path
    return ""


def _gaps(clock: Sequence[tuple[str, float]], topic: str) -> list[float]:
    return [b - a for a, b in pairwise(at for name, at in clock if name == topic)]


def _period(clock: Sequence[tuple[str, float]], topic: str) -> float:
    return max(0.0, median(_gaps(clock, topic) or [0.0]))


def _choose_trigger(clock: Sequence[tuple[str, float]], sources: Collection[str]) -> str:
    """Return the frequent topic that ends each round of messages, so that no value is stale."""
    clock = [(topic, at) for topic, at in clock if topic in sources]
    counts, pauses = Counter(topic for topic, _ in clock), defaultdict[str, list[float]](list)
    for (topic, at), (_, later) in pairwise(clock):
        pauses[topic].append(later - at)
    if max(counts.values(), default=0) < MIN_MESSAGES / 2:
        raise TableError("the inputs have too few messages yet")
    frequent = [topic for topic in counts if counts[topic] >= _REGULAR_SHARE * max(counts.values())]
    return max(reversed(frequent), key=lambda topic: max(_BURST_S, median(pauses[topic])))


def _hold_s(clock: Sequence[tuple[str, float]], topic: str, trigger: str) -> float:
    if "+" in topic or "#" in topic:  # The messages may come from different machines.
        return 0.0
    gaps = _gaps(clock, topic)
    if len(gaps) < len(_gaps(clock, trigger)) / 10:  # It may report only changes.
        return _STATE_HOLD_S
    return float(round(max(DEFAULT_HOLD_S, 3 * _period(clock, topic))))


def _join_rule(
    label: TopicLabel, columns: Columns, seen: Sequence[_Seen], period: float
) -> TopicLabel:
    """Add how a label on its own topic finds its sample."""
    sample_ids = {str(f.get("id")) for m, f in seen if m.topic != label.topic and "id" in f}
    for key in _ID_KEYS:
        ids = [*map(str, columns.get(key, ()))]
        if ids and (key != "id" or are_instants(ids) or sample_ids.intersection(ids)):
            return replace(label, id=key)
    for path, values in columns.items():
        if path != label.path and are_instants(values):
            return replace(label, time=path, tolerance_s=float(round(max(1.0, period / 2))))
    is_state = any(m.is_retained for m, _ in seen if m.topic == label.topic)
    return replace(label, applies_to="next", wait_s=_STATE_HOLD_S) if is_state else label
