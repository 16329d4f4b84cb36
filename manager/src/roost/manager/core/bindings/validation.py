"""Semantic validation of a set of binding files.

The topic checks ensure that no message is delivered twice (an MQTT 5 broker sends one copy per
overlapping subscription), that forwards form no loop, and that nothing is forwarded to Roost's
control topics.
"""

from collections.abc import Iterable, Iterator
from itertools import combinations
from typing import Any, Final

from pydantic import ValidationError
from roost.manager.core.bindings.launch_expansion import NO_ID_HINT, is_valid_key, parse_number
from roost.manager.core.bindings.message_fields import variables_read_by
from roost.manager.core.bindings.message_variables import PAYLOAD, TOPIC, wildcard_positions
from roost.manager.core.bindings.model import (
    Binding,
    BindingProblem,
    Bindings,
    ForwardRule,
    InvalidBindingsError,
    LaunchRule,
    Node,
    ScheduleRule,
    ServiceRule,
    TemplateList,
    TemplateObject,
    TemplateScalar,
    input_topics,
    output_topics,
)
from roost.manager.core.bindings.string_templates import EACH, FieldPlaceholder, Template
from roost.manager.core.bindings.topics import has_inner_levels, output_filters
from roost.manager.core.control_topics import CONTROL_FILTERS, CONTROL_LEVELS, is_control_topic
from roost.protocol.task.request import Restart, TaskRequest
from roost.wire.message import format_pydantic_error
from roost.wire.topic import find_filter_error, matches, overlaps

# Placeholder for fields when validating a task template: valid as an id, number and file name.
_SAMPLE: Final = "1"


def check(files: Iterable[Binding]) -> Bindings:
    """Validate binding files and combine them into one set.

    Raises:
        InvalidBindingsError: If there are problems; lists all of them.
    """
    bindings = Bindings(tuple(files))
    problems = [
        *(problem for rule in bindings.launches for problem in _launch_problems(rule)),
        *(problem for rule in bindings.forwards for problem in _forward_problems(rule)),
        *_launch_clashes(bindings.launches),
        *_forward_clashes(bindings.forwards),
        *_loops(bindings.forwards),
        *_launch_loops(bindings),
        *_duplicate_names("schedule", bindings.schedules),
        *_duplicate_names("service", bindings.services),
    ]
    if problems:
        raise InvalidBindingsError(problems)
    return bindings


def _problem(where: str, text: str) -> BindingProblem:
    file, _, line = where.rpartition(":")
    return BindingProblem(file, int(line), text)


def _launch_problems(rule: LaunchRule) -> Iterator[BindingProblem]:
    for text in _filter_problems(rule.topic):
        yield _problem(rule.where, f"launch topic '{rule.topic}': {text}")
    if reserved := _describe_reserved_overlap(rule.topic):
        yield _problem(rule.where, f"launch topic '{rule.topic}' {reserved}")
    if not (rule.key.fields or rule.every_message):
        text = "the key has no {field}, so only the first message would launch a task"
        yield _problem(rule.key.where, f"{text}; {NO_ID_HINT}")
    if rule.key.uses_for_each_element:
        yield _problem(
            rule.key.where, f"the key identifies the whole message, so it cannot contain {{{EACH}}}"
        )
    if rule.for_each is None:
        for template in _templates(rule.task):
            if template.uses_for_each_element:
                yield _problem(template.where, f"{{{EACH}}} needs 'for_each'")
    if rule.sensor is not None and not rule.has_fixed_image:
        yield _problem(rule.where, "with 'sensor', write a fixed image, or sensors could run any")
    if rule.every_message:
        yield from _every_message_problems(rule)
    yield from _variable_problems(rule)
    yield from _task_problems(rule)


def _describe_reserved_overlap(topic: str) -> str | None:
    """Return how a launch topic overlaps Roost's own topics and the fix, or None if it does not."""
    if is_control_topic(topic):
        level = topic.partition("/")[0]
        return f"is not allowed, because '{level}/' is reserved for Roost; use another first level"
    own = next((own for own in CONTROL_FILTERS if overlaps(topic, own)), None)
    return own and (
        f"overlaps '{own}', which is reserved for Roost; start it with a literal level, such as "
        "one device's name, or give the devices a common topic prefix, as in 'sensors/+/status'"
    )


def _every_message_problems(rule: LaunchRule) -> Iterator[BindingProblem]:
    if not is_valid_key(_sample(TemplateScalar(rule.key))):
        text = "the key must be an id: up to 64 letters, digits, '.', '_' or '-'"
        yield _problem(rule.key.where, text)
    restart = rule.task.get("restart")
    conflicts = {
        "confirm_charges": rule.confirm_charges,
        "transient": rule.transient,
        'restart = "always"': restart is not None and _sample(restart) == Restart.ALWAYS.value,
    }
    for name in (name for name, is_set in conflicts.items() if is_set):
        yield _problem(rule.where, f"{name} needs messages with an id; remove it or every_message")


def _variable_problems(rule: LaunchRule) -> Iterator[BindingProblem]:
    known = (*wildcard_positions(rule.topic), TOPIC, PAYLOAD)
    for name in variables_read_by(rule).difference(known):
        users = (item for item in (rule.key, *_templates(rule.task)) if name in item.paths)
        choices = ", ".join(f"{{{variable}}}" for variable in known)
        yield _problem(
            next((template.where for template in users), rule.where),
            f"'{rule.topic}' has no wildcard for {{{name}}}; this rule can use {choices}",
        )
    for topic in (*input_topics(rule.task), *output_topics(rule.task)):
        if has_inner_levels(rule, topic):
            text = "the levels that # matches must come last in a topic, so that an ACL can name it"
            yield _problem(topic.template.where, text)


def _launch_loops(bindings: Bindings) -> Iterator[BindingProblem]:
    """Yield an error for each ``every_message`` rule whose outputs could launch it again."""
    rules = [rule for rule in bindings.launches if rule.every_message]
    routes = [(rule.topic, output) for rule in rules for output in output_filters(rule)]
    routes += [(rule.source, rule.to) for rule in bindings.forwards]
    for rule in rules:
        for output in output_filters(rule):
            reached: set[str] = set()
            new = {output}
            while new:
                reached |= new
                new = {to for source, to in routes if any(overlaps(source, t) for t in new)}
                new -= reached
            if any(overlaps(rule.topic, topic) for topic in reached):
                text = f"the output on '{output}' would reach '{rule.topic}' and launch again"
                yield _problem(rule.where, f"{text}, without end; publish it on another topic")


def _forward_problems(rule: ForwardRule) -> Iterator[BindingProblem]:
    for text in _filter_problems(rule.source):
        yield _problem(rule.where, f"forward from '{rule.source}': {text}")
    for text in _filter_problems(rule.to):
        yield _problem(rule.where, f"forward to '{rule.to}': {text}")
    if "+" in rule.to or "#" in rule.to:
        yield _problem(rule.where, f"forward to '{rule.to}': it must be one topic, without + and #")
    if is_control_topic(rule.to):
        levels = ", ".join(f"{level}/" for level in sorted(CONTROL_LEVELS))
        yield _problem(rule.where, f"forward to '{rule.to}': {levels} are reserved for Roost")


def _filter_problems(topic_filter: str) -> Iterator[str]:
    """Yield an error if a filter violates MQTT 5.0, section 4.7.1, or names a ``$`` topic."""
    if topic_filter.startswith("$"):
        yield "topics that start with $ are reserved for the broker"
    problem = find_filter_error(topic_filter)
    if problem is not None:
        yield problem


def _launch_clashes(rules: Iterable[LaunchRule]) -> Iterator[BindingProblem]:
    for first, second in combinations(rules, 2):
        if overlaps(first.topic, second.topic):
            text = f"launch topic '{second.topic}' overlaps '{first.topic}' ({first.where})"
            yield _problem(second.where, f"{text}: a message may match one rule only")


def _forward_clashes(rules: Iterable[ForwardRule]) -> Iterator[BindingProblem]:
    for first, second in combinations(rules, 2):
        if (first.source, first.to) == (second.source, second.to):
            yield _problem(second.where, f"duplicate of the forward at {first.where}")
        elif first.source != second.source and overlaps(first.source, second.source):
            text = f"forward from '{second.source}' overlaps '{first.source}' ({first.where})"
            yield _problem(second.where, f"{text}: a broker would deliver two copies")


def _duplicate_names(
    kind: str, rules: Iterable[ScheduleRule] | Iterable[ServiceRule]
) -> Iterator[BindingProblem]:
    seen: dict[str, str] = {}
    for rule in rules:
        if rule.name in seen:
            yield _problem(
                rule.where, f"{kind} '{rule.name}' is already defined at {seen[rule.name]}"
            )
        seen[rule.name] = rule.where


def _loops(rules: tuple[ForwardRule, ...]) -> Iterator[BindingProblem]:
    """Yield an error for each forward rule whose messages would return to it in a loop."""
    feeds = {a: [b for b in rules if matches(b.source, a.to)] for a in rules}
    for start in rules:
        cycle = _shortest_cycle(start, feeds)
        if cycle:
            text = "; ".join(str(rule) for rule in cycle)
            yield _problem(start.where, f"this forward creates a loop: {text}")


def _shortest_cycle(
    start: ForwardRule, feeds: dict[ForwardRule, list[ForwardRule]]
) -> tuple[ForwardRule, ...]:
    """Return the shortest cycle of forward rules through a given rule; empty if there is none."""
    paths: list[tuple[ForwardRule, ...]] = [(start,)]
    seen: set[ForwardRule] = set()
    while paths:
        path = paths.pop(0)
        for rule in feeds[path[-1]]:
            if rule == start:
                return path
            if rule not in seen:
                seen.add(rule)
                paths.append((*path, rule))
    return ()


def _templates(node: Node) -> Iterator[Template]:
    match node:
        case TemplateScalar(template=template):
            yield template
        case TemplateList(items=items):
            for item in items:
                yield from _templates(item)
        case _:
            for _, item in node.items:
                yield from _templates(item)


def _task_problems(rule: LaunchRule) -> Iterator[BindingProblem]:
    """Validate the task template with sample values; yield errors that no message could avoid."""
    try:
        TaskRequest.model_validate({"task_id": _SAMPLE, **_sample(rule.task)})
    except ValidationError as error:
        for problem in error.errors(include_url=False):
            where = _error_location(rule, problem["loc"])
            if where is not None:
                field_path = ".".join(str(part) for part in problem["loc"])
                yield _problem(where, f"task.{field_path}: {format_pydantic_error(problem)}")
    for output in output_topics(rule.task):
        first = output.template.parts[0] if output.template.parts else ""
        if isinstance(first, str) and is_control_topic(first):
            yield _problem(
                output.template.where, "an output cannot use a topic that is reserved for Roost"
            )


def _sample(node: Node) -> Any:
    match node:
        case TemplateScalar(template=template, number=is_number):
            text = "".join(
                _SAMPLE if isinstance(p, FieldPlaceholder) else p for p in template.parts
            )
            return parse_number(text) if is_number else text
        case TemplateList(items=items):
            return tuple(_sample(item) for item in items)
        case _:
            return {name: _sample(item) for name, item in node.items}


def _error_location(rule: LaunchRule, place: tuple[int | str, ...]) -> str | None:
    """Return the ``file:line`` of a validation error, or None if it depends on the message."""
    node: Node | None = rule.task
    where = rule.where
    for part in place:
        if isinstance(node, TemplateObject) and isinstance(part, str):
            node = node.get(part)
        elif isinstance(node, TemplateList) and isinstance(part, int):
            node = node.items[part]
        if node is None:
            return where
        templates = list(_templates(node))
        where = templates[0].where if templates else where
    if isinstance(node, TemplateScalar) and node.template.fields and place[-1] != "[key]":
        return None
    return where
