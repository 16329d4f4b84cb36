"""Telling a sensor's measurements from logs, settings and status reports (TABLE-054)."""

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

from roost.tables.collecting.field_roles import (
    COUNTER,
    FREE_TEXT,
    IDENTIFIER,
    METADATA,
    Columns,
    has_varied,
    infer_type,
    is_meter,
    present_values,
    reason_to_leave_out,
    split_words,
)
from roost.tables.collecting.input_names import (
    VALUE_KEYS,
    Field,
    last_component,
    name_topic,
    shorten_topic,
)

_COMMAND: Final = re.compile(r"(^|/)cmnd/|^[^/]+/bridge/|/(set|get|command|config|announce)$")
_DECODED: Final = "decoded_payload."
_MEMORY: Final = re.compile(r"\b(heap|ram|memory)\b")
_REPORT: Final = "a status report"
_MIN_REPORT_FIELDS: Final = 10


def find_reasons(topics: Mapping[str, Columns], *, are_rows: bool = False) -> dict[Field, str]:
    """Return why each field is no input by default; empty for a measurement or a state.

    With `are_rows`, each message is a complete row, whose author has chosen its fields.
    """
    siblings = defaultdict[str, list[str]](list)
    for topic in (topic for topic, columns in topics.items() if "" in columns):
        siblings[_parent(topic)].append(name_topic(topic))
    reasons = {
        Field(topic, path): reason
        for topic, columns in sorted(topics.items())
        for path, reason in _judge_topic(
            topic, columns, siblings[_parent(topic)], are_rows=are_rows
        ).items()
    }
    reports = {topic for topic, columns in topics.items() if _is_status_report(columns)}
    usable = [field for field, reason in reasons.items() if not reason]
    if any(field.topic not in reports for field in usable):
        reasons |= {field: _REPORT for field in reasons if field.topic in reports}
    # A topic of events can repeat the field `power` of `plug/relay` as `params.relay.power`.
    originals = tuple(f".{f.topic.rpartition('/')[2]}.{f.path}" for f in usable if f.path)
    return reasons | {field: "a copy" for field in usable if field.path.endswith(originals)}


def is_command(topic: str) -> bool:
    """Return whether a topic has commands or settings, and no readings."""
    return bool(_COMMAND.search(topic))


def _parent(topic: str) -> str:
    return shorten_topic(topic).rpartition("/")[0]


def _judge_topic(
    topic: str, columns: Columns, siblings: Sequence[str], *, are_rows: bool
) -> dict[str, str]:
    """Return the reason for each path. `siblings` names the single values beside the topic."""
    names = {path: name_topic(topic) if path in VALUE_KEYS else path for path in columns}
    if are_rows or any(
        not reason_to_leave_out(p, columns[p]) for p in names if p not in VALUE_KEYS
    ):
        names = {path: path or names[path] for path in columns}
    reasons = {path: reason_to_leave_out(names[path], columns[path]) for path in columns}
    usable = [path for path, reason in reasons.items() if not reason]
    neighbors = siblings if "" in columns else columns
    words = {split_words(last_component(name)) for name in neighbors}
    has_battery = any(re.search(r"\b(batt|linkquality)", split_words(n)) for n in neighbors)
    reports = _find_nested_reports(columns)
    is_on_battery = has_battery and words.isdisjoint({"power", "current"})
    is_log = FREE_TEXT in reasons.values() and all(
        infer_type(columns[p]) == "words" for p in usable
    )
    is_envelope = any(_DECODED in path for path in columns)
    most = max(map(len, columns.values()), default=0)
    for path in usable:
        values = present_values(columns[path])
        is_name = (
            infer_type(values) == "words"
            and not has_varied(values)
            and not str(values[0]).replace("_", "").isalpha()
        )
        rules = {
            METADATA: (is_envelope and _DECODED not in path)
            or (is_on_battery and split_words(names[path]) == "voltage"),
            _REPORT: path.startswith(reports),
            "a log": is_log and not are_rows,
            "a command or a setting": not are_rows and is_command(topic),
            COUNTER: not are_rows and is_meter(names[path], values),
            "an array": last_component(path).isdigit() and infer_type(values) == "words",
            IDENTIFIER: is_name and not are_rows,
            "rare": len(columns[path]) <= most / 2 if are_rows else len(columns[path]) < most / 10,
        }
        reasons[path] = next((reason for reason, applies in rules.items() if applies), "")
    return reasons


def _find_nested_reports(columns: Columns) -> tuple[str, ...]:
    """Return the start of the paths of each inner object that has an uptime and free memory."""
    starts = (path.removesuffix("uptime") for path in columns if path.endswith(".uptime"))
    return tuple(
        start
        for start in starts
        if any(path.startswith(start) and _MEMORY.search(split_words(path)) for path in columns)
    )


def _is_status_report(columns: Columns) -> bool:
    """Return whether a topic describes the firmware, with its uptime and its free memory."""
    words = " ".join(map(split_words, columns))
    return len(columns) >= _MIN_REPORT_FIELDS and "uptime" in words and bool(_MEMORY.search(words))
