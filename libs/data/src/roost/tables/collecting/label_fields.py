"""Finding labels among the fields of a feed's first messages (TABLE-054)."""

from collections.abc import Collection
from contextlib import suppress
from typing import Any, Final

from roost.tables.collecting.field_roles import (
    infer_prediction,
    infer_type,
    present_values,
    reason_to_leave_out,
)
from roost.tables.collecting.input_names import last_component, resolve_input, shorten_topic
from roost.tables.diagnostics import TableError
from roost.wire.name_lists import quote_names
from roost.wire.topic_syntax import matches

VALUE_KEYS: Final = ("", "value", "val", "v", "state", "label")

Columns = dict[str, list[Any]]
"""The values that a topic's messages have, by path."""


def has_name(topic: str, name: str) -> bool:
    """Return whether a topic, or its short form, ends with the levels in `name`."""
    return any(f"/{form}".endswith(f"/{name}") for form in (topic, shorten_topic(topic)))


def find_label(topics: dict[str, Columns], name: str) -> tuple[str, str] | None:
    """Return the topic and the path of the label `name`, if any, or raise `TableError`."""
    if not name:
        return None
    fields = [(topic, path) for topic, columns in topics.items() for path in columns]
    on_topic = [(t, p) for t, p in fields if has_name(t, name)]
    for candidates in (
        [(t, p) for t, p in fields if p == name],
        [(t, p) for t, p in on_topic if p in (*VALUE_KEYS, last_component(name))],
        [(t, p) for t, p in on_topic if not reason_to_leave_out(p, topics[t][p])],
        [(t, p) for t, p in fields if p.endswith(f".{name}")],
    ):
        if known := [(t, p) for t, p in candidates if present_values(topics[t][p])]:
            return max(known, key=lambda found: len(topics[found[0]][found[1]]))
    names = sorted({path or topic for topic, path in fields})
    raise TableError(
        f"no message has the label {name!r} yet; check --label. They have {quote_names(names)}"
    )


def is_label_topic(columns: Columns, label: tuple[str, str], name: str) -> bool:
    """Return whether a topic has only the label, and fields that describe it, such as a comment."""
    topic, path = label
    return (
        path in ("", "value")
        or last_component(topic) == last_component(name)
        or not any(
            infer_type(values) == "number" and not reason_to_leave_out(other, values)
            for other, values in columns.items()
            if other != path
        )
    )


def omit_other_labels(
    topics: dict[str, Columns],
    others: Collection[tuple[str, str]],
    own: tuple[str, str] | None,
    requested: Collection[str],
) -> tuple[dict[str, Columns], list[str]]:
    """Return the topics without other collections' labels, and the names of those labels.

    A number in a sensor's message is a measurement too, and stays. So do the `own` label and
    the `requested` inputs. Each of the `others` is a filter, and a key or topic.
    """
    topics, omitted = dict(topics), []
    for topic_filter, name in others:
        with suppress(TableError):  # The label has not occurred.
            candidates = {t: columns for t, columns in topics.items() if matches(topic_filter, t)}
            label = find_label(candidates, name)
            if label is None or label == own:
                continue
            topic, path = label
            field_name = f"{topic}.{path}"
            if any(resolve_input(n, [field_name]) != n for n in requested):
                continue
            if is_label_topic(topics[topic], label, name) and not (own and own[0] == topic):
                del topics[topic]
                omitted.append(topic)
            elif infer_prediction(topics[topic][path]) == "classes":
                topics[topic] = {p: values for p, values in topics[topic].items() if p != path}
                omitted.append(path)
    return topics, omitted
