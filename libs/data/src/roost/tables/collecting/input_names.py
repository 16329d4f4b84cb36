"""The names of proposed inputs, and the short forms that options accept (TABLE-054)."""

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from roost.tables.collecting.sample_declaration import RESERVED_NAMES, InputSource

VALUE_KEYS: Final = ("", "value", "val", "v", "state", "label")
_ESPHOME_STATE: Final = re.compile(
    r"(^|/)(?:(?:binary_|text_)?sensor|switch|number)/([^/]+)/state$"
)


class Field(NamedTuple):
    """A value in a topic's messages. The path is empty if the value is the whole payload."""

    topic: str
    path: str


def last_component(name: str) -> str:
    """Return the last level of a topic, or the last key of a path."""
    return re.split(r"[./]", name)[-1]


def shorten_topic(topic: str) -> str:
    """Return an ESPHome topic such as `pump/sensor/flow/state` as `pump/flow`; others unchanged."""
    return _ESPHOME_STATE.sub(r"\1\2", topic)


def name_topic(topic: str) -> str:
    """Return the last levels of a topic that describe its value, such as `power` or `relay/0`."""
    levels = shorten_topic(topic).split("/")
    is_vague = levels[-1].isdigit() or levels[-1].lower() in (*VALUE_KEYS, *RESERVED_NAMES)
    return "/".join(levels[-2:] if is_vague else levels[-1:])


def name_fields(fields: Sequence[Field], values: Collection[Field]) -> dict[Field, str]:
    """Return distinct names that omit the sensors' names where possible, so that devices agree.

    Args:
        fields: The fields to name.
        values: The fields that are named after their topic, because their key says nothing.
    """
    groups, names = defaultdict[str, list[Field]](list), dict[Field, str]()
    for field in fields:
        is_element = field.path.isdigit()  # The payload is an array.
        key = f"{name_topic(field.topic)}.{field.path}" if is_element else field.path
        groups[name_topic(field.topic) if field in values else key].append(field)
    for name, group in groups.items():
        if len(group) == 1:
            names[group[0]] = name
            continue
        topics = [shorten_topic(field.topic) for field in group]
        topics = topics if len({*topics}) == len(topics) else [field.topic for field in group]
        # Of `tele/room1_air` and `tele/room1_wall`, only `air` and `wall` remain.
        shared = re.sub(r"[^/_-]*$", "", _common_prefix(topics))
        if any(not topic[len(shared) :][:1].isalpha() for topic in topics):
            shared = shared[: shared.rfind("/") + 1]
        for field, topic in zip(group, topics, strict=True):
            names[field] = topic[len(shared) :] + ("" if field in values else f".{field.path}")
    return {field: names[field] for field in fields}


def names_field(option: str, field: Field) -> bool:
    """Return whether an option is the end of a field's topic, its path, or `TOPIC.PATH`."""
    topics = (field.topic, shorten_topic(field.topic))
    forms = [f"{topic}.{field.path}" for topic in topics if field.path]
    forms += topics if field.path in VALUE_KEYS else ()
    return option == field.path != "" or any(f"/{form}".endswith(f"/{option}") for form in forms)


def find_inputs(option: str, inputs: Mapping[str, InputSource]) -> list[str]:
    """Return the inputs that an option can mean: by name, by source, or by part of the name."""
    if option in inputs:
        return [option]
    word = re.escape(option)
    ending, part = (re.compile(rf"(^|[./]){word}{end}", re.IGNORECASE) for end in ("$", "($|[./])"))
    return (
        [name for name, s in inputs.items() if names_field(option, Field(s.topic, s.path))]
        or [*filter(ending.search, inputs)]
        or [*filter(part.search, inputs)]
    )


def resolve_input(option: str, inputs: Mapping[str, InputSource]) -> str:
    """Return the only input that an option can mean; otherwise the option."""
    found = find_inputs(option, inputs) if option else []
    return found[0] if len(found) == 1 else option


def _common_prefix(texts: Sequence[str]) -> str:
    """Return the longest text that all of `texts` start with."""
    columns = takewhile(lambda column: len({*column}) == 1, zip(*texts, strict=False))
    return "".join(column[0] for column in columns)
