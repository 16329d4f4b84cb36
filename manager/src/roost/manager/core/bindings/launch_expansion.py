"""Expansion of a launch message into task requests, using a workload binding's rule."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from typing import Any, Final

from pydantic import ValidationError
from roost.manager.core.bindings.message_fields import fields_read_by, variables_read_by
from roost.manager.core.bindings.message_variables import PAYLOAD, text_to_id, topic_variables
from roost.manager.core.bindings.model import LaunchRule, Node, TemplateObject, TemplateScalar
from roost.manager.core.bindings.string_templates import (
    Template,
    TemplateContext,
    get_field,
    render_template,
)
from roost.manager.core.control_topics import check_no_control_topics
from roost.protocol.task.refusals import LAUNCH_FIELD, LAUNCH_LIST, LAUNCH_TASK
from roost.protocol.task.request import Restart, TaskRequest
from roost.wire.ids import DERIVED_SEPARATOR, ID_PATTERN, MAX_DERIVED_LENGTH, derive_id
from roost.wire.json import RawJsonNumber, dump_compact, read_object, value_to_text
from roost.wire.message import summarize_validation_error
from roost.wire.refusal import MALFORMED, TOO_LARGE, RejectedError

MAX_TASKS: Final = 10_000
MAX_EXPANDED_BYTES: Final = 64 * 1024 * 1024
NO_ID_HINT: Final = (
    "if the messages have no unique id, set every_message = true in the binding; "
    "its key can use the topic's first wildcard as {$1}"
)
_RANGE_BYTES: Final = 80
"""The approximate encoded size of a range in a sum's thresholds, apart from its label."""
_ID: Final = re.compile(ID_PATTERN)
_KEY: Final = re.compile(rf"{ID_PATTERN}(?:{DERIVED_SEPARATOR}{ID_PATTERN})*")
_INTEGER: Final = re.compile(r"-?(?:0|[1-9][0-9]{0,17})")
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]{0,30})(?:\.[0-9]{1,30})?(?:[eE][+-]?[0-9]{1,3})?")


@dataclass(frozen=True, slots=True)
class LaunchMessage:
    """A parsed launch message.

    Attributes:
        key: The launch's idempotency key.
        fields: All fields of the message; empty if the rule reads none.
        variables: The values of the message variables that the rule reads.
    """

    key: str
    fields: dict[str, Any]
    variables: dict[str, str] = field(default_factory=dict)


def read_launch_message(
    rule: LaunchRule, payload: bytes, topic: str | None = None, number: int | None = None
) -> LaunchMessage:
    """Parse a launch message and compute its idempotency key, without building its tasks yet.

    Args:
        rule: The rule that matches the message.
        payload: The message's payload.
        topic: The message's topic, without prefix or attribution. None means the rule's topic.
        number: The launch number to append to the key, or None if the key alone is unique.

    Raises:
        RejectedError: If the message or key is invalid (malformed, launch_field or launch_task).
    """
    message = read_object(payload) if fields_read_by(rule) else {}
    variables = _read_variables(rule, topic or rule.topic, payload)
    values = message | {name: text_to_id(text) for name, text in variables.items()}
    _refuse_empty_key(rule.key, values)
    key = render_template(rule.key, TemplateContext(values, dict(rule.defaults)))
    if number is not None:
        key = derive_id(key, str(number))
    if not is_valid_key(key):
        raise RejectedError(
            LAUNCH_TASK, f"the key {key[:80]!r} ({rule.key.where}) is not a valid id"
        )
    return LaunchMessage(key, message, variables)


def is_valid_key(key: str) -> bool:
    """Return whether a launch key is an id or a derived id."""
    return _KEY.fullmatch(key) is not None and len(key) <= MAX_DERIVED_LENGTH


def _read_variables(rule: LaunchRule, topic: str, payload: bytes) -> dict[str, str]:
    names, values = variables_read_by(rule), topic_variables(rule.topic, topic)
    if PAYLOAD in names:
        try:
            values[PAYLOAD] = payload.decode()
        except UnicodeDecodeError as error:
            text = f"byte {error.start} is not UTF-8, and {{{PAYLOAD}}} ({rule.where}) needs text"
            raise RejectedError(MALFORMED, text) from None
    return {name: values[name] for name in names}


def _refuse_empty_key(key: Template, message: dict[str, Any]) -> None:
    """Reject a launch whose idempotency key is a single message field that is not text.

    Otherwise null, true and false would pass as ids.
    """
    if len(key.parts) == 1 and key.fields:
        found, value = get_field(message, key.fields[0])
        if found and not isinstance(value, str):  # numbers are parsed as strings here
            text = f"the key '{key.fields[0]}' ({key.where}) is {dump_compact(value)[:80]}"
            raise RejectedError(LAUNCH_TASK, f"{text}, which is not a valid id")


def expand_launch_message(rule: LaunchRule, message: LaunchMessage) -> Iterator[TaskRequest]:
    """Yield a message's task requests, in the order of its ``for_each`` list.

    Raises:
        RejectedError: If expansion fails (too_large, launch_field, launch_list or launch_task).
    """
    try:
        yield from _bounded(_requests(rule, message.key, message.fields | message.variables))
    except RejectedError as error:
        raise RejectedError(error.refusal, f"launch '{message.key}': {error.detail}") from error


def _requests(rule: LaunchRule, key: str, message: dict[str, Any]) -> Iterator[TaskRequest]:
    for rejection in rule.rejections:
        if all(_matches(message, name, patterns) for name, patterns in rejection.when):
            raise RejectedError(LAUNCH_TASK, f"{rejection.reason} ({rule.where})")
    context = TemplateContext(message, dict(rule.defaults))
    if rule.for_each is None:
        yield _request(rule, key, context)
        return
    for element in _elements(rule, message):
        yield _request(rule, derive_id(key, element), replace(context, each=element))


def _matches(message: dict[str, Any], name: str, patterns: tuple[str, ...]) -> bool:
    """Return whether a launch message's field matches one of the given glob patterns.

    A field that is absent, empty or 0 never matches.
    """
    value = get_field(message, name)[1]
    if not value or (isinstance(value, RawJsonNumber) and parse_number(value) == 0):
        return False
    return any(fnmatchcase(value_to_text(value), pattern) for pattern in patterns)


def encode_service_request(name: str, task: Mapping[str, Any]) -> bytes:
    """Return the encoded request that launches or updates a binding file's service.

    Raises:
        RejectedError: If the task is invalid (malformed or launch_task).
    """
    always = Restart.ALWAYS.value
    payload = dump_compact({"update": {}, **task, "restart": always, "task_id": name}).encode()
    check_no_control_topics(TaskRequest.decode(payload))
    return payload


def _elements(rule: LaunchRule, message: dict[str, Any]) -> list[str]:
    name = rule.for_each or ""
    found, value = get_field(message, name)
    if not found:
        raise RejectedError(LAUNCH_FIELD, f"the field '{name}' is missing ({rule.where} needs it)")
    if not isinstance(value, list) or not value:
        raise RejectedError(LAUNCH_LIST, f"'{name}' must be a list with at least one id")
    if len(value) > MAX_TASKS:
        raise RejectedError(
            LAUNCH_LIST, f"'{name}' has {len(value)} elements, at most {MAX_TASKS} are allowed"
        )
    seen: set[str] = set()
    for element in value:
        # JSON numbers are parsed as a str subclass, but only a real string is an id.
        if type(element) is not str or _ID.fullmatch(element) is None:
            raise RejectedError(LAUNCH_LIST, f"{str(element)[:80]!r} in '{name}' is not a valid id")
        if element in seen:
            raise RejectedError(LAUNCH_LIST, f"'{element}' occurs twice in '{name}'")
        seen.add(element)
    return value


def _bounded(requests: Iterator[TaskRequest]) -> Iterator[TaskRequest]:
    """Yield task requests, raising ``RejectedError`` once their inputs and env grow too large."""
    size = 0
    for request in requests:
        inputs = (item.text or item.base64 or "" for item in request.inputs)
        size += sum(len(text.encode()) for text in (*request.env.values(), *inputs))
        for output in request.outputs:
            ranges = output.sum.thresholds.ranges if output.sum and output.sum.thresholds else ()
            size += sum(_RANGE_BYTES + len(cells.label or "") for cells in ranges)
        if size > MAX_EXPANDED_BYTES:
            raise RejectedError(TOO_LARGE, f"its tasks together exceed {MAX_EXPANDED_BYTES} bytes")
        yield request


def _request(rule: LaunchRule, task_id: str, source: TemplateContext) -> TaskRequest:
    document = render(rule.task, source)
    try:
        request = TaskRequest.model_validate({**document, "task_id": task_id})
    except ValidationError as error:
        text = f"task '{task_id[:120]}' ({rule.where}): {summarize_validation_error(error)}"
        raise RejectedError(LAUNCH_TASK, text) from None
    check_no_control_topics(request)
    return request


def render(node: Node, source: TemplateContext) -> Any:
    """Render one value of a task request template with the fields of a launch message.

    Raises:
        RejectedError: If a field is missing (launch_field) or is not a number (launch_task).
    """
    if isinstance(node, TemplateScalar):
        return _render_leaf(node, source)
    if isinstance(node, TemplateObject):
        return {name: render(item, source) for name, item in node.items}
    return tuple(render(item, source) for item in node.items if _meets_conditions(item, source))


def _meets_conditions(item: Node, source: TemplateContext) -> bool:
    conditions = item.conditions if isinstance(item, TemplateObject) else ()
    return all(
        (render_template(condition.field, source) == condition.text) is condition.equal
        for condition in conditions
    )


def _render_leaf(leaf: TemplateScalar, source: TemplateContext) -> str | int | float:
    text = render_template(leaf.template, source)
    if not leaf.number:
        return text
    value = parse_number(text)
    if value is None:
        raise RejectedError(LAUNCH_TASK, f"{text[:60]!r} ({leaf.template.where}) is not a number")
    return value


def parse_number(text: str) -> int | float | None:
    """Parse a JSON number; return None if the text is not a number."""
    if _INTEGER.fullmatch(text):
        return int(text)
    return float(text) if _NUMBER.fullmatch(text) else None
