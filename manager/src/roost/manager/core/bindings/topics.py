"""The topics that workload bindings use, from which the broker's ACL is generated."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from roost.manager.core.bindings.message_variables import TOPIC, wildcard_positions
from roost.manager.core.bindings.model import (
    Bindings,
    LaunchRule,
    TemplateScalar,
    followed_topics,
    input_file_topics,
    input_topics,
    output_topics,
    secure_sum_topics,
    stream_sources,
)
from roost.manager.core.bindings.string_templates import FieldPlaceholder
from roost.manager.core.task.group import PROPLET_FIELD
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.stream_topics import SENSOR_FIELD, is_local
from roost.protocol.task.workloads import DeviceTopics

USER: Final = "%u"
RESULTS: Final = f"outputs/{USER}/#"
"""Where a proplet may publish the output files of tasks that no binding describes."""
_ANY: Final = "+"
_PROPLET_MARK, _LEVEL_MARK, _LEVELS_MARK = "\0", "\1", "\2"
"""Characters that stand for the proplet's id, for text within one level, and for several levels."""


@dataclass(frozen=True, slots=True)
class SensorLaunch:
    """A launch topic on which sensors may publish.

    Attributes:
        launch: The launch rule's topic filter.
        granted: The part of it that one sensor may write; ``%u`` is the sensor.
        user: The only sensor with this permission, or None for all sensors.
    """

    launch: str
    granted: str
    user: str | None


@dataclass(frozen=True, slots=True)
class WorkloadTopics:
    """The MQTT filters that workload bindings use; ``%u`` is the proplet that runs a task.

    Attributes:
        launches: Topics whose messages launch tasks.
        sources: Topics whose messages are forwarded.
        destinations: Topics that they are forwarded to.
        inputs: Topics that tasks read.
        outputs: Topics that tasks write.
        totals: Topics for the sums of task outputs, which tasks do not write themselves.
        readings: Topics that streams read, for sensors to write. Here ``%u`` is the sensor.
        followed: Topics that services follow, which the manager reads for them.
        input_files: The inputs that tasks read as files, rather than as a stream.
        sensor_launches: The launch topics that sensors may write.
    """

    launches: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()
    destinations: tuple[str, ...] = ()
    inputs: tuple[str, ...] = ()
    outputs: tuple[str, ...] = ()
    totals: tuple[str, ...] = ()
    readings: tuple[str, ...] = ()
    followed: tuple[str, ...] = ()
    input_files: tuple[str, ...] = ()
    sensor_launches: tuple[SensorLaunch, ...] = ()


def topics_of(bindings: Bindings) -> WorkloadTopics:
    """Return the MQTT topics that workload bindings use, without duplicates and in file order.

    Args:
        bindings: The result of ``roost.manager.bindings.load``.
    """
    launches, forwards = bindings.launches, bindings.forwards
    totals = _unique(
        topic for rule in launches for topic in _filters(rule, secure_sum_topics(rule.task))
    )
    planned = [
        *(rule.schedule.request for rule in bindings.schedules),
        *(rule.request for rule in bindings.services),
    ]
    inputs = [
        *(topic for rule in launches for topic in _filters(rule, input_topics(rule.task))),
        *(_with_user(topic) for task in planned for topic in _read_by(task)),
    ]
    input_files = [
        *(topic for rule in launches for topic in _filters(rule, input_file_topics(rule.task))),
        *(_with_user(item.topic) for task in planned for item in task.inputs if item.topic),
    ]
    readings = [
        *(topic for rule in launches for topic in _filters(rule, stream_sources(rule.task))),
        *(_with_user(topic) for task in planned if task.stream for topic in task.stream.topics),
    ]
    followed = [
        *(topic for binding in bindings.files for topic in binding.follows),
        *(topic for rule in launches for topic in _filters(rule, followed_topics(rule.task))),
        *(str(item.topic) for task in planned for item in task.followed_inputs),
    ]
    return WorkloadTopics(
        followed=_unique(_replace_levels(topic, {USER: _ANY}) for topic in followed),
        launches=_unique(rule.topic for rule in launches),
        sources=_unique(rule.source for rule in forwards),
        destinations=_unique(rule.to for rule in forwards),
        inputs=_unique(_replace_levels(topic, {SENSOR_FIELD: _ANY}) for topic in inputs),
        input_files=_unique(input_files),
        sensor_launches=tuple(_sensor_launch(rule) for rule in launches if rule.sensor),
        readings=_unique(
            _replace_levels(topic, {USER: _ANY, SENSOR_FIELD: USER}) for topic in readings
        ),
        outputs=_unique(
            [
                *(
                    topic
                    for rule in launches
                    for topic in _filters(rule, output_topics(rule.task))
                    if topic not in totals
                ),
                *(_with_user(topic) for task in planned for topic in _written_by(task)),
            ]
        ),
        totals=_unique(
            [*totals, *(out.topic for task in planned for out in task.outputs if out.sum)]
        ),
    )


def device_topics(bindings: Bindings) -> DeviceTopics:
    """Return the topics that the generated ACL grants to tasks, apart from Roost's own."""
    topics = topics_of(bindings)
    read, write = (
        tuple(topic.replace(USER, PROPLET_FIELD) for topic in (*filters, RESULTS))
        for filters in (topics.inputs, topics.outputs)
    )
    return DeviceTopics(read=read, write=write)


def output_filters(rule: LaunchRule) -> Iterator[str]:
    """Yield the filters of the topics that a rule's tasks write, on any proplet."""
    for topic in _filters(rule, output_topics(rule.task)):
        yield _replace_levels(topic, {USER: _ANY})


def has_inner_levels(rule: LaunchRule, topic: TemplateScalar) -> bool:
    """Return whether text follows the levels of a ``#``, which no MQTT filter can express."""
    return _LEVELS_MARK in _mark_placeholders(rule, topic)[:-1]


def _sensor_launch(rule: LaunchRule) -> SensorLaunch:
    index = wildcard_positions(rule.topic).get(rule.sensor or "")
    levels = (USER if i == index else level for i, level in enumerate(rule.topic.split("/")))
    return SensorLaunch(rule.topic, "/".join(levels), rule.sensor if index is None else None)


def _unique(topics: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(topic for topic in topics if not is_local(topic)))


def _replace_levels(topic: str, replacements: dict[str, str]) -> str:
    return "/".join(replacements.get(level, level) for level in topic.split("/"))


def _read_by(task: TaskRequest) -> Iterator[str]:
    yield from (source.topic for source in task.inputs if source.topic is not None)
    yield from () if task.stream is None else task.stream.topics


def _written_by(task: TaskRequest) -> Iterator[str]:
    yield from (output.topic for output in task.outputs if output.sum is None)
    yield from () if task.stream is None else (task.stream.to,)


def _filters(rule: LaunchRule, topics: Iterable[TemplateScalar]) -> Iterator[str]:
    """Yield an MQTT filter for each of a binding's topic templates that has a literal part.

    A topic taken entirely from the message, such as ``{uri}``, is skipped. The topic tables decide
    what a task may read or write there.
    """
    for topic in topics:
        marked = _mark_placeholders(rule, topic)
        if marked.strip(f"/{_PROPLET_MARK}{_LEVEL_MARK}{_LEVELS_MARK}"):
            yield _with_user(marked)


def _mark_placeholders(rule: LaunchRule, topic: TemplateScalar) -> str:
    """Return a topic template with a mark in place of each placeholder."""
    proplet = rule.task.get("proplet")
    pinned = proplet.template.parts if isinstance(proplet, TemplateScalar) else ()
    wildcards = {index: name for name, index in wildcard_positions(rule.topic).items()}
    levels = rule.topic.split("/")
    multilevel = {TOPIC, *(name for index, name in wildcards.items() if levels[index] == "#")}

    def mark(part: str | FieldPlaceholder) -> str:
        if isinstance(part, str):
            return part
        if part.field == TOPIC:
            return "/".join(
                mark(FieldPlaceholder(wildcards[index])) if index in wildcards else level
                for index, level in enumerate(levels)
            )
        if (part,) == pinned:
            return _PROPLET_MARK
        return _LEVELS_MARK if multilevel & {part.field, *part.fallbacks} else _LEVEL_MARK

    return "".join(map(mark, topic.template.parts))


def _with_user(topic: str) -> str:
    """Convert a level that is the proplet's id to ``%u``, and one that contains it to ``+``."""
    levels = topic.replace(PROPLET_FIELD, _PROPLET_MARK).split("/")
    return "/".join(map(_level, levels))


def _level(level: str) -> str:
    if level == _PROPLET_MARK:
        return USER
    if _LEVELS_MARK in level:
        return "#"
    return _ANY if _PROPLET_MARK in level or _LEVEL_MARK in level else level
