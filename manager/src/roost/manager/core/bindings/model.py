"""Workload bindings: rules that launch tasks from topics and forward messages between topics.

A binding is TOML with templates (``string_templates``) and contains no code. The bindings in a
folder are accepted or rejected as a set, and each problem is reported with its file and line.

Exceptions used in this package::

    InvalidBindingsError  a set of binding files is invalid; lists every problem found
    TemplateError         a template is malformed (``string_templates``)
    RejectedError         a message is invalid (``roost.wire``)
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TypeAlias

from roost.manager.core.bindings.string_templates import Template
from roost.manager.core.schedule_planning import Schedule
from roost.protocol.task.request import TaskRequest
from roost.wire.topic import matches


@dataclass(frozen=True, slots=True, order=True)
class BindingProblem:
    """A validation error in a binding file.

    Attributes:
        file: The file name.
        line: The line number, starting at 1.
        text: The error and how to fix it.
    """

    file: str
    line: int
    text: str

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.text}"


class InvalidBindingsError(Exception):
    """A set of binding files failed validation.

    Attributes:
        problems: Every problem found, sorted by file and line.
    """

    def __init__(self, problems: Iterable[BindingProblem]) -> None:
        self.problems = tuple(sorted(problems))
        super().__init__("\n".join(map(str, self.problems)))


@dataclass(frozen=True, slots=True)
class TemplateScalar:
    """A string or number in a task request template."""

    template: Template
    number: bool = False


@dataclass(frozen=True, slots=True)
class TemplateList:
    """A list in a task request template."""

    items: "tuple[Node, ...]"


@dataclass(frozen=True, slots=True)
class TemplateCondition:
    """A comparison with a message field that decides whether part of a template is included.

    Attributes:
        field: The field, as a template.
        text: The value to compare it with.
        equal: True to include the part on a match, False to include it on a mismatch.
    """

    field: Template
    text: str
    equal: bool


@dataclass(frozen=True, slots=True)
class TemplateObject:
    """An object in a task request template.

    Attributes:
        items: Its fields, in file order.
        conditions: Unless all of these hold, the object is omitted from its list.
    """

    items: "tuple[tuple[str, Node], ...]"
    conditions: tuple[TemplateCondition, ...] = ()

    def get(self, name: str) -> "Node | None":
        """Return the named field, or None."""
        return dict(self.items).get(name)


Node: TypeAlias = TemplateScalar | TemplateList | TemplateObject


def input_file_topics(task: TemplateObject) -> Iterator[TemplateScalar]:
    """Yield the topics of a task template's input files."""
    return _topics_of_files(task, "inputs")


def input_topics(task: TemplateObject) -> Iterator[TemplateScalar]:
    """Yield a task template's input topics and stream source topics."""
    yield from input_file_topics(task)
    yield from stream_sources(task)


def stream_sources(task: TemplateObject) -> Iterator[TemplateScalar]:
    """Yield the topics that a task template's stream reads."""
    stream = task.get("stream")
    topics = stream.get("topics") if isinstance(stream, TemplateObject) else None
    if isinstance(topics, TemplateList):
        yield from (topic for topic in topics.items if isinstance(topic, TemplateScalar))


def output_topics(task: TemplateObject) -> Iterator[TemplateScalar]:
    """Yield a task template's output topics and stream destination topic."""
    yield from _topics_of_files(task, "outputs")
    stream = task.get("stream")
    destination = stream.get("to") if isinstance(stream, TemplateObject) else None
    if isinstance(destination, TemplateScalar):
        yield destination


def secure_sum_topics(task: TemplateObject) -> Iterator[TemplateScalar]:
    """Yield the output topics that receive only a secure sum, never one device's output."""
    return _topics_of_files(task, "outputs", "sum")


def followed_topics(task: TemplateObject) -> Iterator[TemplateScalar]:
    """Yield the input topics that a task template may follow."""
    return _topics_of_files(task, "inputs", "follow")


def _topics_of_files(
    task: TemplateObject, name: str, having: str = "topic"
) -> Iterator[TemplateScalar]:
    files = task.get(name)
    for item in files.items if isinstance(files, TemplateList) else ():
        topic = item.get("topic") if isinstance(item, TemplateObject) and item.get(having) else None
        if isinstance(topic, TemplateScalar):
            yield topic


@dataclass(frozen=True, slots=True)
class LaunchRejectionRule:
    """A condition on a launch message under which it is rejected and starts no tasks.

    Attributes:
        when: Fields of the message, each with shell-style patterns. All fields must match.
        reason: The explanation for the sender.
    """

    when: tuple[tuple[str, tuple[str, ...]], ...]
    reason: str


@dataclass(frozen=True, slots=True)
class LaunchRule:
    """A rule that launches tasks for messages on a topic.

    Attributes:
        topic: The topic filter; it may have wildcards.
        key: The idempotency key: each key launches only once, ever, unless `every_message` is set.
        for_each: A field with a list of ids, to launch one task per id; None for a single task.
        defaults: Default values of optional message fields.
        task: The task request template.
        where: ``file:line`` of the rule.
        rejections: Conditions under which a message is rejected.
        confirm_charges: Whether a launch waits for an announced consumer's decision, and its
            tasks for devices with a privacy budget await a confirmation.
        transient: Whether its launches form series, of which only the latest are stored.
        every_message: Whether each message launches, under its key and a new number.
        sensor: The sensor user who may publish on the topic: a name, or the variable of the
            wildcard that holds each sensor's name. None if no sensor may.
    """

    topic: str
    key: Template
    for_each: str | None
    defaults: tuple[tuple[str, str], ...]
    task: TemplateObject
    where: str
    rejections: tuple[LaunchRejectionRule, ...] = ()
    confirm_charges: bool = False
    transient: bool = False
    every_message: bool = False
    sensor: str | None = None

    @property
    def has_fixed_image(self) -> bool:
        """Whether the binding names the task's image, so that no message can choose it."""
        image = self.task.get("image")
        return not (isinstance(image, TemplateScalar) and image.template.fields)


@dataclass(frozen=True, slots=True)
class ForwardRule:
    """A rule that forwards matching messages verbatim.

    Attributes:
        source: The topic filter to match.
        to: The destination topic.
        where: ``file:line`` of the rule.
    """

    source: str
    to: str
    where: str

    def __str__(self) -> str:
        return f"{self.source} -> {self.to}"


@dataclass(frozen=True, slots=True)
class ScheduleRule:
    """A rule that launches a task on a schedule.

    Attributes:
        schedule: The schedule, in the same form as in a request.
        where: ``file:line`` of the rule.
    """

    schedule: Schedule
    where: str

    @property
    def name(self) -> str:
        """The schedule's id."""
        return self.schedule.id


@dataclass(frozen=True, slots=True)
class ServiceRule:
    """A rule that declares a long-running task.

    Attributes:
        name: The task id.
        payload: The encoded request that launches or updates the task.
        request: The decoded payload.
        where: ``file:line`` of the rule.
    """

    name: str
    payload: bytes
    request: TaskRequest
    where: str


@dataclass(frozen=True, slots=True)
class Binding:
    """The launch, forward, follow, schedule and service rules of one workload binding file.

    Attributes:
        file: The file name.
        sha256: Digest of the file's contents.
        launches: Its launch rules.
        forwards: Its forward rules.
        schedules: Its scheduled tasks.
        services: Its long-running tasks.
        typos: Its misspelled defaults. Earlier releases accepted them, so they may not prevent
            startup.
        follows: The topic filters that services launched by request may follow.
    """

    file: str
    sha256: str
    launches: tuple[LaunchRule, ...] = ()
    forwards: tuple[ForwardRule, ...] = ()
    schedules: tuple[ScheduleRule, ...] = ()
    services: tuple[ServiceRule, ...] = ()
    # Stored: 0.3.0
    typos: tuple[BindingProblem, ...] = ()
    follows: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Bindings:
    """A set of binding files that are active together."""

    files: tuple[Binding, ...] = ()

    def reject_typos(self) -> None:
        """Raise `InvalidBindingsError` if a file has a misspelled default (BIND-007)."""
        if typos := [typo for binding in self.files for typo in binding.typos]:
            raise InvalidBindingsError(typos)

    @property
    def launches(self) -> tuple[LaunchRule, ...]:
        """The launch rules of all files."""
        return tuple(rule for binding in self.files for rule in binding.launches)

    @property
    def every_message_topics(self) -> tuple[str, ...]:
        """The topic filters of the launch rules with ``every_message``."""
        return tuple(rule.topic for rule in self.launches if rule.every_message)

    @property
    def forwards(self) -> tuple[ForwardRule, ...]:
        """The forward rules of all files."""
        return tuple(rule for binding in self.files for rule in binding.forwards)

    @property
    def schedules(self) -> tuple[ScheduleRule, ...]:
        """The schedules of all files."""
        return tuple(rule for binding in self.files for rule in binding.schedules)

    @property
    def services(self) -> tuple[ServiceRule, ...]:
        """The services of all files."""
        return tuple(rule for binding in self.files for rule in binding.services)

    def find_launch_rule(self, topic: str) -> LaunchRule | None:
        """Return the launch rule that matches a topic, or None. At most one can match."""
        for rule in self.launches:
            if matches(rule.topic, topic):
                return rule
        return None
