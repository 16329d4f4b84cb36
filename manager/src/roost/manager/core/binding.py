"""Workload bindings: which topic launches which tasks, and which topics go where.

A binding is data: TOML with templates (``binding_templates``), no code. All bindings of a folder
are one set that is taken over or refused as a whole, each problem named with its file and line.

Error tree of this package::

    BindingsInvalid        a set of binding files breaks a rule; carries every problem found
    TemplateError          a template is not well formed (``binding_templates``)
    Refused                a message broke a rule (``roost.wire``)
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TypeAlias

from roost.manager.core.binding_templates import Template
from roost.manager.core.schedule import Schedule
from roost.protocol.task.request import TaskRequest
from roost.wire.topic import matches


@dataclass(frozen=True, slots=True, order=True)
class Problem:
    """Something wrong in a binding file.

    Attributes:
        file: Name of the file.
        line: Line, counted from 1.
        text: What is wrong and what would be right.
    """

    file: str
    line: int
    text: str

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.text}"


class BindingsInvalid(Exception):  # noqa: N818 - it names the files' state
    """A set of binding files is refused as a whole.

    Attributes:
        problems: All that was found, by file and line.
    """

    def __init__(self, problems: Iterable[Problem]) -> None:
        self.problems = tuple(sorted(problems))
        super().__init__("\n".join(map(str, self.problems)))


@dataclass(frozen=True, slots=True)
class Leaf:
    """A text, or a number written as text, of the task request."""

    template: Template
    number: bool = False


@dataclass(frozen=True, slots=True)
class Sequence:
    """A list of the task request."""

    items: "tuple[Node, ...]"


@dataclass(frozen=True, slots=True)
class Condition:
    """Whether a part of a task request is there: if a field of the message has this text.

    Attributes:
        field: The field, as a template.
        text: What it is compared with.
        equal: Whether the part is there if they are equal, or if they are not.
    """

    field: Template
    text: str
    equal: bool


@dataclass(frozen=True, slots=True)
class Table:
    """An object of the task request, in the file's order.

    Attributes:
        items: Its fields.
        conditions: All must hold, or it is left out of its list.
    """

    items: "tuple[tuple[str, Node], ...]"
    conditions: tuple[Condition, ...] = ()

    def get(self, name: str) -> "Node | None":
        """Return the node of that name."""
        return dict(self.items).get(name)


Node: TypeAlias = Leaf | Sequence | Table


def topics_read(task: Table) -> Iterator[Leaf]:
    """Yield the topics that a task gets its inputs from, and those that it reads as they come."""
    yield from _topics_of_files(task, "inputs")
    stream = task.get("stream")
    topics = stream.get("topics") if isinstance(stream, Table) else None
    for topic in topics.items if isinstance(topics, Sequence) else ():
        if isinstance(topic, Leaf):
            yield topic


def topics_written(task: Table) -> Iterator[Leaf]:
    """Yield the topics that a task's outputs go to, and what it prints."""
    yield from _topics_of_files(task, "outputs")
    stream = task.get("stream")
    printed = stream.get("to") if isinstance(stream, Table) else None
    if isinstance(printed, Leaf):
        yield printed


def totals_written(task: Table) -> Iterator[Leaf]:
    """Yield the topics that get the sum of what devices put out, and nothing of one of them."""
    found = task.get("outputs")
    for item in found.items if isinstance(found, Sequence) else ():
        topic = item.get("topic") if isinstance(item, Table) and item.get("sum") else None
        if isinstance(topic, Leaf):
            yield topic


def _topics_of_files(task: Table, name: str) -> Iterator[Leaf]:
    found = task.get(name)
    for item in found.items if isinstance(found, Sequence) else ():
        topic = item.get("topic") if isinstance(item, Table) else None
        if isinstance(topic, Leaf):
            yield topic


@dataclass(frozen=True, slots=True)
class Rejection:
    """A condition under which a message launches nothing.

    Attributes:
        when: Fields of the message, each with shell-style patterns. All fields must match.
        reason: The explanation for the sender.
    """

    when: tuple[tuple[str, tuple[str, ...]], ...]
    reason: str


@dataclass(frozen=True, slots=True)
class LaunchRule:
    """Messages on a topic launch tasks.

    Attributes:
        topic: The topic; levels may be ``+``.
        key: Names the launch: the same key launches once, for ever.
        for_each: Field that holds a list of ids: one task for each; None: one task.
        defaults: Text of fields that the message may lack.
        task: The task request's template.
        where: ``file:line`` of the rule.
        rejections: The messages that it refuses.
    """

    topic: str
    key: Template
    for_each: str | None
    defaults: tuple[tuple[str, str], ...]
    task: Table
    where: str
    rejections: tuple[Rejection, ...] = ()


@dataclass(frozen=True, slots=True)
class ForwardRule:
    """Messages on the topics of a filter are sent on, byte for byte.

    Attributes:
        source: The filter.
        to: The topic that they are sent on to.
        where: ``file:line`` of the rule.
    """

    source: str
    to: str
    where: str

    def __str__(self) -> str:
        return f"{self.source} -> {self.to}"


@dataclass(frozen=True, slots=True)
class ScheduleRule:
    """A task that is launched by the clock.

    Attributes:
        schedule: As an order would set it.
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
    """A task that stays up.

    Attributes:
        name: Its id.
        payload: The order that launches it, or updates it.
        request: What that says.
        where: ``file:line`` of the rule.
    """

    name: str
    payload: bytes
    request: TaskRequest
    where: str


@dataclass(frozen=True, slots=True)
class Binding:
    """One file.

    Attributes:
        file: Its name.
        sha256: Digest of its bytes.
        launches: Its launch rules.
        forwards: Its forward rules.
        schedules: What it has launched by the clock.
        services: What it keeps up.
    """

    file: str
    sha256: str
    launches: tuple[LaunchRule, ...] = ()
    forwards: tuple[ForwardRule, ...] = ()
    schedules: tuple[ScheduleRule, ...] = ()
    services: tuple[ServiceRule, ...] = ()


@dataclass(frozen=True, slots=True)
class Bindings:
    """All bindings in force."""

    files: tuple[Binding, ...] = ()

    @property
    def launches(self) -> tuple[LaunchRule, ...]:
        """The launch rules of all files."""
        return tuple(rule for binding in self.files for rule in binding.launches)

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

    def launch_of(self, topic: str) -> LaunchRule | None:
        """Return the rule that a message on this topic obeys; there is at most one."""
        for rule in self.launches:
            if matches(rule.topic, topic):
                return rule
        return None
