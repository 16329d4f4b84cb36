"""Parsing the messages that wait for a proposal, and selecting its sources (TABLE-054)."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from roost.tables.collecting.field_roles import Columns, infer_type
from roost.tables.collecting.input_names import find_inputs, last_component
from roost.tables.collecting.label_fields import has_name
from roost.tables.collecting.message_values import ARRAY, Message, is_unavailable, parse_fields
from roost.tables.collecting.proposal_request import ProposalRequest, list_requested_fields
from roost.tables.collecting.sample_declaration import InputSource
from roost.tables.collecting.topic_roles import find_reasons
from roost.tables.diagnostics import TableError

MIN_MESSAGES: Final = 30
MAX_PER_TOPIC: Final = 200


class ParsedMessage(NamedTuple):
    """A message, and its values by path."""

    message: Message
    fields: dict[str, Any]


def _label_paths(paths: Collection[str], label: str) -> list[str]:
    if not label:
        return []
    return [label] if label in paths else [path for path in paths if path.endswith(f".{label}")]


def parse_messages(messages: Sequence[Message], label: str) -> Iterator[ParsedMessage]:
    """Yield each topic's first messages with and without the label, except a model's answers."""
    counts, key = Counter[tuple[str, bool]](), last_component(label).encode()
    # Parsing every waiting message at each attempt would be too slow.
    labeled = re.compile(re.escape(key) + rb'"\s*:(?!\s*(null|""))')
    for message in messages:
        may_have_label = bool(label and (labeled.search(message.payload) or not key.isascii()))
        if min(counts[message.topic, kind] for kind in (False, may_have_label)) >= MAX_PER_TOPIC:
            continue
        with suppress(TableError):
            fields = parse_fields(message.payload)
            has_label = not all(is_unavailable(fields[p]) for p in _label_paths(fields, label))
            is_answer = str(fields.get("model")).startswith("fl/models/")
            if counts[message.topic, has_label] < MAX_PER_TOPIC and not is_answer:
                counts[message.topic, has_label] += 1
                yield ParsedMessage(message, fields)


def select_sources(
    seen: list[ParsedMessage], request: ProposalRequest
) -> tuple[list[ParsedMessage], bool]:
    """Return the messages to propose from, and whether they are complete rows.

    Complete rows, such as those of one topic per machine, become the only source.
    """
    topics, label = list_columns(seen, 0)[0], request.label
    live = {entry.message.topic for entry in seen if not entry.message.is_retained}
    types = defaultdict[str, set[str]](set)
    usable = [field for field, reason in find_reasons(topics).items() if not reason]
    for topic, path in usable:
        if path not in _label_paths(topics[topic], label):
            types[topic].add(infer_type(topics[topic][path]))
    rows = {topic for topic, columns in topics.items() if _label_paths(columns, label)}
    label_topics = {topic for topic in topics if label and has_name(topic, label)}
    sensors = {t for t in live - rows - label_topics - {request.requests} if types.get(t)}
    has_numbers = any("number" in types[topic] for topic in rows - label_topics)
    has_other_numbers = any(
        len(values := topics[topic][path]) > 1 and infer_type(values) == "number"
        for topic, path in usable
        if topic in sensors and not any(path in topics[row] for row in rows)
    )
    are_rows = (has_numbers and not has_other_numbers) or (
        any(types[topic] for topic in rows) and not sensors
    )
    in_rows = {path: InputSource(topic, path) for topic in rows for path in topics[topic]}
    is_complete = all(is_label_in_rows(topic, seen, label) for topic in rows) and all(
        find_inputs(name, in_rows) for name in list_requested_fields(request)
    )
    if is_complete and (are_rows or (rows and rows == topics.keys())):
        merged = [
            ParsedMessage(message._replace(topic=request.topic), fields)
            for message, fields in seen
            if message.topic in rows
        ]
        return merged, True
    if sensors:
        seen = [entry for entry in seen if entry.message.topic != request.requests]
    return seen, False


def is_label_in_rows(topic: str, seen: Sequence[ParsedMessage], label: str) -> bool:
    """Return whether a topic's labels come with its usual fields, and not as separate events."""
    messages = [fields.keys() for message, fields in seen if message.topic == topic]
    counts = Counter(path for paths in messages for path in paths)
    labels = {*_label_paths(counts, label)} or {p for p in counts if label.endswith(f".{p}")}
    labeled = [paths for paths in messages if paths & labels]
    unlabeled = [paths for paths in messages if not paths & labels]
    others = Counter(path for paths in unlabeled for path in paths)
    usual = {path for path, count in others.items() if 2 * count > len(unlabeled)}
    is_rare = len(labeled) < len(unlabeled)
    return not (is_rare and labeled) or 2 * sum(usual <= paths for paths in labeled) >= len(labeled)


def list_columns(
    seen: Sequence[ParsedMessage], max_array: int
) -> tuple[dict[str, Columns], list[str]]:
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
