"""The topics that workload bindings use, from which the broker's ACL is generated."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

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
from roost.manager.core.bindings.string_templates import FieldPlaceholder, Template
from roost.manager.core.task.group import PROPLET_FIELD
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.stream_topics import SENSOR_FIELD, is_local
from roost.protocol.task.workloads import DeviceTopics

USER: Final = "%u"
RESULTS: Final = f"outputs/{USER}/#"
"""Where a proplet may publish the output files of tasks that no binding describes."""
_ANY: Final = "+"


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
    proplet = rule.task.get("proplet")
    pinned = proplet.template if isinstance(proplet, TemplateScalar) else None
    for topic in topics:
        if any(_fixed(part) for part in topic.template.parts):
            yield _filter(topic.template, pinned)


def _fixed(part: str | FieldPlaceholder) -> bool:
    return isinstance(part, str) and part.strip("/") != ""


def _filter(topic: Template, pinned: Template | None) -> str:
    """Convert a topic template to a filter. The field that names the proplet becomes ``%u``."""
    proplet = pinned.parts[0] if pinned is not None and len(pinned.parts) == 1 else None
    marked = "".join(
        part if isinstance(part, str) else ("\0" if part == proplet else "\1")
        for part in topic.parts
    )
    return _with_user(marked)


def _with_user(topic: str) -> str:
    """Convert a level that is the proplet's id to ``%u``, and one that contains it to ``+``."""
    return "/".join(_level(level) for level in topic.replace(PROPLET_FIELD, "\0").split("/"))


def _level(level: str) -> str:
    if level == "\0":
        return USER
    return _ANY if "\0" in level or "\1" in level else level
