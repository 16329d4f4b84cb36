"""Proposing a sample declaration from a feed's first messages (TABLE-054)."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final, NamedTuple

from roost.tables.collecting.feed_timing import (
    REGULAR_SHARE,
    add_zones,
    are_unique,
    choose_hold_s,
    choose_trigger,
    find_event_time,
    find_period,
    infer_zone,
    read_clock,
)
from roost.tables.collecting.field_roles import METADATA, Columns, has_varied, infer_prediction
from roost.tables.collecting.first_messages import (
    MIN_MESSAGES,
    ParsedMessage,
    is_label_in_rows,
    list_columns,
    parse_messages,
    select_sources,
)
from roost.tables.collecting.input_choice import InputChoice, choose_inputs, require_few_inputs
from roost.tables.collecting.input_names import (
    VALUE_KEYS,
    Field,
    last_component,
    name_topic,
    resolve_input,
)
from roost.tables.collecting.label_fields import (
    find_label,
    is_label_topic,
    name_label,
    omit_other_labels,
)
from roost.tables.collecting.label_rules import join_label
from roost.tables.collecting.message_values import Message, as_number, find_unit, is_unavailable
from roost.tables.collecting.proposal_request import (
    ProposalRequest,
    apply_options,
    list_requested_fields,
)
from roost.tables.collecting.sample_declaration import (
    FutureLabel,
    InputSource,
    MessageLabel,
    SampleDeclaration,
    TopicLabel,
)
from roost.tables.collecting.topic_roles import find_reasons
from roost.tables.diagnostics import TableError
from roost.tables.series_rows import DEFAULT_ANOMALY_WINDOW, DEFAULT_FORECAST_WINDOW
from roost.wire.topic_syntax import matches

__all__ = ["Proposal", "ProposalRequest", "propose"]

_MAX_ARRAY: Final = 32
_ECHO_DELAY_S: Final = 2.0
_WITH_LABEL: Final = "sent only when the label changes"


class Proposal(NamedTuple):
    """A declaration, and the reason for each field that it leaves out."""

    declaration: SampleDeclaration
    left_out: dict[str, str]


def propose(messages: Sequence[Message], request: ProposalRequest) -> Proposal | None:
    """Return a declaration for these messages, or None if there are too few.

    Raises:
        TableError: If the messages lack what the request names. Later ones may have it.
        TooManyInputsError: If the owner must choose the inputs.
    """
    seen, are_rows = select_sources([*parse_messages(messages, request.label)], request)
    live = [entry for entry in seen if not entry.message.is_retained]
    topics, arrays = list_columns(seen, 0 if are_rows else _MAX_ARRAY)
    if not _has_enough(live, topics, are_rows=are_rows):
        return None
    label = find_label(topics, request.label)
    others = () if are_rows else request.other_labels
    requested = [request.forecast, *request.ranges, *list_requested_fields(request)]
    topics, foreign = omit_other_labels(topics, others, label, requested)
    inputs, left_out = _choose_inputs(topics, live, request, label, are_rows=are_rows)
    left_out |= dict.fromkeys(arrays, "an array") | dict.fromkeys(
        foreign, "another dataset's label"
    )
    if not inputs:
        raise TableError(
            f"no message on {request.topic} has an input; choose some with --inputs. Left out: "
            + _list(left_out)
        )
    if not (are_rows or request.inputs):
        require_few_inputs(inputs, request.topic)
    declaration = _propose_readings(inputs, topics, live, label, request)
    period = find_period(read_clock(declaration, live), str(declaration.trigger))
    if label:
        values = topics[label.topic][label.path]
        predict = request.predict or infer_prediction(values)
        unit = find_unit(values) if predict == "number" else ""
        if label.topic == declaration.trigger and is_label_in_rows(
            label.topic, seen, request.label
        ):
            name = request.label if "/" not in request.label else name_label(label, request.label)
            declaration = replace(
                declaration, label=MessageLabel(name, label.path, predict, unit=unit)
            )
        else:
            late = TopicLabel(name_label(label, request.label), *label, predict, unit=unit)
            declaration = replace(declaration, label=late)
            joined = join_label(declaration, topics, seen, messages, request)
            if joined is None:
                return None
            declaration = joined
    else:
        window = DEFAULT_FORECAST_WINDOW if request.forecast else DEFAULT_ANOMALY_WINDOW
        target = FutureLabel(resolve_input(request.forecast, inputs)) if request.forecast else None
        declaration = replace(declaration, label=target, window=window)
    if not any(matches(topic, request.publish) for topic in declaration.topics):
        declaration = replace(declaration, publish=request.publish)
    if period >= 1 and (request.forecast or (request.window or 1) > 1):
        declaration = replace(declaration, max_gap_s=float(round(max(10, 2.5 * period))))
    return Proposal(apply_options(declaration, replace(request, inputs=())), left_out)


def _has_enough(
    live: Sequence[ParsedMessage], topics: dict[str, Columns], *, are_rows: bool
) -> bool:
    """Return whether a sensor has sent enough messages. A log counts only without any sensor."""
    counts = Counter(entry.message.topic for entry in live)
    if max(counts.values(), default=0) < MIN_MESSAGES:
        return False
    reasons = find_reasons(topics, are_rows=are_rows)
    sensors = {field.topic for field, reason in reasons.items() if not reason} & {*counts}
    return max(counts[topic] for topic in sensors or counts) >= MIN_MESSAGES


def _choose_inputs(
    topics: dict[str, Columns],
    live: Sequence[ParsedMessage],
    request: ProposalRequest,
    label: Field | None,
    *,
    are_rows: bool,
) -> InputChoice:
    reasons = find_reasons(topics, are_rows=are_rows)
    arrived = {Field(message.topic, path) for message, fields in live for path in fields}
    reasons |= {
        field: "only retained"
        for field in reasons
        if field not in arrived and reasons[field] != METADATA
    }
    if label:
        del reasons[label]
        echoes = _find_echoes(topics, live, reasons, label)
        if any(
            not why and f.topic != label.topic and f not in echoes for f, why in reasons.items()
        ):
            reasons |= dict.fromkeys(echoes, _WITH_LABEL)
        has_others = any(not why and f.topic != label.topic for f, why in reasons.items())
        is_bare = len(topics) > 1 and is_label_topic(topics[label.topic], label, request.label)
        leaf = last_component(name_label(label, request.label)).lower()
        for field, reason in [*reasons.items()]:
            name = name_topic(field.topic) if field.path in VALUE_KEYS else field.path
            if field.topic != label.topic:
                is_copy = leaf not in VALUE_KEYS and last_component(name).lower() == leaf
                is_copy &= not leaf.isdecimal()  # A channel's number, as in input/0 and relay/0.
                is_copy &= _is_numeric(topics, field) <= _is_numeric(topics, label)
                is_event = field.path.endswith(f".{last_component(label.topic)}.{label.path}")
                reasons[field] = "the label" if is_copy or is_event else reason
            elif is_bare and not request.inputs:
                del reasons[field]
            elif has_others and not (reason or has_varied(topics[field.topic][field.path])):
                reasons[field] = "a setting of the label's sensor"
            elif has_others and not reason and _reports_only_changes(topics, label):
                reasons[field] = _WITH_LABEL
    return choose_inputs(
        topics,
        reasons,
        listed=request.inputs,
        required=[request.forecast, *request.ranges],
        leave_out=request.leave_out,
    )


def _find_echoes(
    topics: dict[str, Columns],
    live: Sequence[ParsedMessage],
    reasons: dict[Field, str],
    label: Field,
) -> list[Field]:
    """Return the topics that report together with a change-only label, if there are several."""
    parent, count = label.topic.rpartition("/")[0], len(topics[label.topic][label.path])
    labeled_at = [message.at for message, _ in live if message.topic == label.topic]
    independent = {
        message.topic
        for message, _ in live
        if all(abs(message.at - at) > _ECHO_DELAY_S for at in labeled_at)
    }
    siblings = [
        field
        for field, reason in reasons.items()
        if not (reason or field.path) and field.topic.rpartition("/")[0] == parent
        if len(topics[field.topic][field.path]) == count and field.topic not in independent
    ]
    is_burst = len(siblings) > 1 and (count == 1 or _reports_only_changes(topics, label))
    return siblings if is_burst else []


def _reports_only_changes(topics: dict[str, Columns], label: Field) -> bool:
    """Return whether nearly each message on a label's topic changes its state."""
    changes = [a != b for a, b in pairwise(topics[label.topic][label.path])]
    is_changing = bool(changes) and sum(changes) >= REGULAR_SHARE * len(changes)
    return is_changing and not _is_numeric(topics, label)


def _is_numeric(topics: dict[str, Columns], field: Field) -> bool:
    """Return whether a field has other numbers than the 0 and 1 of a switch."""
    return any(as_number(value) not in (None, 0, 1) for value in topics[field.topic][field.path])


def _propose_readings(
    inputs: Mapping[str, InputSource],
    topics: dict[str, Columns],
    live: Sequence[ParsedMessage],
    label: Field | None,
    request: ProposalRequest,
) -> SampleDeclaration:
    """Return a declaration with the inputs, their clock and the trigger, but without a label."""
    sources = {source.topic: topics[source.topic] for source in inputs.values()}
    time = find_event_time([*sources.values()])
    declaration = SampleDeclaration(inputs, "", time=time)
    zones = {topic: infer_zone(topic, time, live, request.device_zone) for topic in sources}
    declaration = add_zones(declaration, zones)
    clock = read_clock(declaration, live)
    measured = {s.topic for s in inputs.values() if s.type == "number" and not s.free_text}
    triggers = {s.topic for s in inputs.values() if not s.free_text} or {*sources}
    if label and label.topic in triggers:
        # A served model gets no sample from a message that has the label.
        labels = topics[label.topic][label.path]
        known = sum(not is_unavailable(value) for value in labels)
        is_always_labeled = known >= REGULAR_SHARE * max(map(len, topics[label.topic].values()))
        others = {topic for topic, _ in clock} & measured - {label.topic}
        triggers = triggers - {label.topic} if is_always_labeled and others else {label.topic}
    trigger = choose_trigger(clock, triggers)
    held = {
        name: replace(source, hold_s=choose_hold_s(clock, source, trigger, topics[source.topic]))
        for name, source in inputs.items()
    }
    if len({source.path for source in inputs.values()}) > 1:
        # If the sensors' names become wildcards, the first input selects the trigger's sensor.
        is_keyed = all(source.path not in VALUE_KEYS for source in inputs.values())
        held = dict(sorted(held.items(), key=lambda item: is_keyed and item[1].topic != trigger))
    has_ids = are_unique(topics[trigger].get("id", []))
    return replace(declaration, inputs=held, trigger=trigger, id="id" if has_ids else "")


def _list(left_out: dict[str, str]) -> str:
    return ", ".join(f"{name} ({reason})" for name, reason in left_out.items()) or "nothing"
