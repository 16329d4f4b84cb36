"""Finding labels among the fields of a feed's first messages (TABLE-054)."""

from collections.abc import Collection

from roost.tables.collecting.field_roles import (
    Columns,
    infer_prediction,
    infer_type,
    is_availability,
    present_values,
)
from roost.tables.collecting.input_names import (
    VALUE_KEYS,
    Field,
    last_component,
    names_field,
    resolve_input,
    shorten_topic,
)
from roost.tables.collecting.sample_declaration import InputSource
from roost.tables.collecting.topic_roles import find_reasons, is_command
from roost.tables.diagnostics import TableError
from roost.wire.name_lists import quote_names
from roost.wire.topic_syntax import matches


def has_name(topic: str, name: str) -> bool:
    """Return whether a topic, or its short form, ends with the levels in `name`."""
    return any(f"/{form}".endswith(f"/{name}") for form in (topic, shorten_topic(topic)))


def _find_labels(topics: dict[str, Columns], name: str) -> list[Field]:
    """Return the fields that match a label's name best."""
    reasons = find_reasons(topics)
    fields = [f for f in reasons if present_values(topics[f.topic][f.path])]
    on_topic = [field for field in fields if has_name(field.topic, name)]
    ranked = (
        [field for field in fields if field.path == name],
        [field for field in on_topic if field.path in (*VALUE_KEYS, last_component(name))],
        [field for field in on_topic if not reasons[field]],
        [field for field in fields if field.path.endswith(f".{name}")],
        [field for field in fields if names_field(name, field)],
    )
    likely = [
        [f for f in found if not (is_command(f.topic) or is_availability(topics[f.topic][f.path]))]
        for found in ranked
    ]
    return next(filter(None, (*likely, *ranked)), [])


def find_label(topics: dict[str, Columns], name: str) -> Field | None:
    """Return the field of the label `name`, if any. Raise `TableError` unless there is one."""
    if not name:
        return None
    found = _find_labels(topics, name)
    if len(found) > 1:
        choices = [f"{topic}.{path}" if path else topic for topic, path in found]
        raise TableError(
            f"the label {name!r} can mean {quote_names(choices)}; choose one, as in "
            f"--label '{choices[0]}'"
        )
    if not found:
        names = sorted({path or topic for topic, columns in topics.items() for path in columns})
        raise TableError(
            f"no message has the label {name!r} yet; check --label. They have {quote_names(names)}"
        )
    return found[0]


def name_label(label: Field, option: str) -> str:
    """Return the label's column, without the name of its sensor if the key describes it."""
    is_key = option == label.path or label.path.endswith(f".{option}")
    if is_key or label.path in VALUE_KEYS:
        return shorten_topic(option).rpartition("/")[2]
    return last_component(label.path)


def is_label_topic(columns: Columns, label: Field, name: str) -> bool:
    """Return whether a topic has only the label, and fields that describe it, such as a comment."""
    return (
        label.path in ("", "value")
        or last_component(label.topic) == last_component(name)
        or not any(
            infer_type(columns[field.path]) == "number" and not reason
            for field, reason in find_reasons({label.topic: columns}).items()
            if field != label
        )
    )


def omit_other_labels(
    topics: dict[str, Columns],
    others: Collection[tuple[str, str]],
    own: Field | None,
    requested: Collection[str],
) -> tuple[dict[str, Columns], list[str]]:
    """Return the topics without other collections' labels, and the names of those labels.

    A number in a sensor's message is a measurement too, and stays. So do the `own` label and
    the `requested` inputs. Each of the `others` is a filter, and a key or topic.
    """
    topics, omitted = dict(topics), []
    for topic_filter, name in others:
        candidates = {t: columns for t, columns in topics.items() if matches(topic_filter, t)}
        for label in _find_labels(candidates, name) if name else ():
            topic, path = label
            source = {f"{topic}.{path}": InputSource(topic, path)}
            is_requested = any(resolve_input(n, source) in source for n in requested)
            if label == own or is_requested or topic not in topics:
                continue
            if is_label_topic(topics[topic], label, name) and not (own and own.topic == topic):
                del topics[topic]
                omitted.append(topic)
            elif infer_prediction(topics[topic][path]) == "classes":
                topics[topic] = {p: values for p, values in topics[topic].items() if p != path}
                omitted.append(path)
    return topics, omitted
