"""Parsing of one TOML binding file into immutable rules, with line numbers for errors."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from roost.chassis.toml import Path, find_line
from roost.manager.core.bindings.launch_expansion import NO_ID_HINT, encode_service_request
from roost.manager.core.bindings.message_fields import find_misspelled_defaults
from roost.manager.core.bindings.message_variables import wildcard_positions
from roost.manager.core.bindings.model import (
    Binding,
    BindingProblem,
    ForwardRule,
    InvalidBindingsError,
    LaunchRejectionRule,
    LaunchRule,
    Node,
    ScheduleRule,
    ServiceRule,
    TemplateCondition,
    TemplateList,
    TemplateObject,
    TemplateScalar,
)
from roost.manager.core.bindings.source import BindingSource
from roost.manager.core.bindings.string_templates import (
    Template,
    TemplateError,
    is_field_or_variable,
    is_valid_field_name,
    parse,
)
from roost.manager.core.control_topics import is_control_topic
from roost.manager.core.schedule_planning import read_schedule
from roost.protocol.task.field_types import check_filter
from roost.protocol.task.request import TaskRequest
from roost.wire.ids import ID_PATTERN
from roost.wire.json import dump_compact
from roost.wire.refusal import RejectedError
from roost.wire.spelling import spelling_hint

_FILE_KEYS: Final = ("launch", "forward", "follow", "schedule", "service", "extends")
_SCHEDULE_KEYS: Final = ("name", "cron", "zone", "missed", "task")
_LAUNCH_KEYS: Final = (
    "topic",
    "key",
    "for_each",
    "defaults",
    "task",
    "reject",
    "confirm_charges",
    "transient",
    "every_message",
    "sensor",
)
_FORWARD_KEYS: Final = ("from", "to")
_REPLACED: Final = ("task_id", "v")
"""Task request fields that are overridden by the rule's name and the manager's version."""

TEXT, NUMBER, FLAG = "text", "number", "flag"
_SUM: Final = {
    "at_least": NUMBER,
    "enough": NUMBER,
    "plan_for": NUMBER,
    "limit": NUMBER,
    "type": TEXT,
    "extension_factor": NUMBER,
    "thresholds": TEXT,
    "await_committee": FLAG,
}
_INPUT: Final = {
    "name": TEXT,
    "topic": TEXT,
    "blob": TEXT,
    "text": TEXT,
    "base64": TEXT,
    "follow": FLAG,
    "if_missing": TEXT,
}
_OUTPUT: Final = {"file": TEXT, "topic": TEXT, "keep_s": NUMBER, "sum": _SUM, "on_demand": FLAG}
# The schema of a task request template. A test checks it against the request's fields.
TASK_SCHEMA: Final[Mapping[str, Any]] = {
    "image": TEXT,
    "proplet": TEXT,
    "proplets": TEXT,
    "after": [TEXT],
    "run_if": TEXT,
    "restart": TEXT,
    "health": {"interval_s": NUMBER, "program": TEXT, "retries": NUMBER, "start_period_s": NUMBER},
    "selector": {"*": TEXT},
    "args": [TEXT],
    "invoke": TEXT,
    "writable_root": FLAG,
    "env": {"*": TEXT},
    "inputs": [_INPUT],
    "outputs": [_OUTPUT],
    "mounts": [TEXT],
    "stream": {
        "topics": [TEXT],
        "to": TEXT,
        "lines": TEXT,
        "readers": TEXT,
        "session_expiry_s": NUMBER,
    },
    "limits": {
        "memory_mb": NUMBER,
        "wall_s": NUMBER,
        "out_mb": NUMBER,
        "stdout_mb": NUMBER,
        "auto": FLAG,
    },
    "update": {
        "at_once": NUMBER,
        "then_at_once": NUMBER,
        "monitor_s": NUMBER,
        "timeout_s": NUMBER,
        "id": TEXT,
    },
    "memory_free_mb": NUMBER,
    "cores": NUMBER,
    "gpu": TEXT,
    "log_group": TEXT,
    "linger_s": NUMBER,
    "continues": TEXT,
    "priority": NUMBER,
    "retries": NUMBER,
    "deadline_s": NUMBER,
}

_CONDITIONS: Final = {"only_if": True, "unless": False}
"""Condition keys allowed on an input or output, and whether each requires a match."""

_TYPE_DESCRIPTIONS: Final[Mapping[str, str]] = {
    "str": "a string or a number, in quotes if it contains fields",
    "list": "a list",
    "dict": "a table",
}


def read_binding(file: str, content: bytes) -> Binding:
    """Parse a binding file.

    Args:
        file: The file name, for error messages.
        content: The file's contents.

    Raises:
        InvalidBindingsError: If the file has problems; omits those that ``validation`` checks.
    """
    return parse_binding(BindingSource.read(file, content))


def parse_binding(source: BindingSource) -> Binding:
    """Parse a decoded binding file, with the same errors as `read_binding`."""
    document, reader = source.document, _Reader(source.file, source.lines)
    launches = tuple(reader.launch(*entry) for entry in reader.tables(document, "launch"))
    forwards = tuple(reader.forward(*entry) for entry in reader.tables(document, "forward"))
    schedules = [reader.schedule(*entry) for entry in reader.tables(document, "schedule")]
    services = [reader.service(*entry) for entry in reader.tables(document, "service")]
    follows = tuple(reader.follow(*entry) for entry in reader.tables(document, "follow"))
    reader.unknown_keys(document, _FILE_KEYS, ())
    if reader.problems:
        raise InvalidBindingsError(reader.problems)
    return Binding(
        source.file,
        source.sha256,
        launches,
        forwards,
        tuple(filter(None, schedules)),
        tuple(filter(None, services)),
        tuple(_typos(source, launches)),
        follows,
    )


def _typos(source: BindingSource, launches: Iterable[LaunchRule]) -> Iterator[BindingProblem]:
    for index, rule in enumerate(launches):
        for name, intended in find_misspelled_defaults(rule):
            table = ("launch", index, "defaults")
            keys = (name,) if (*table, name) in source.lines else name.split(".")
            text = f"the default '{name}' has no effect (did you mean '{intended}'?)"
            yield BindingProblem(source.file, find_line(source.lines, (*table, *keys)), text)


def _is_condition(item: tuple[str, Any]) -> bool:
    name, patterns = item
    is_list = isinstance(patterns, list) and all(isinstance(text, str) for text in patterns)
    return is_field_or_variable(name) and is_list and bool(patterns)


@dataclass
class _Reader:
    file: str
    lines: dict[Path, int]
    problems: list[BindingProblem] = field(default_factory=list)

    def where(self, path: Path) -> str:
        return f"{self.file}:{find_line(self.lines, path)}"

    def add_problem(self, path: Path, text: str) -> None:
        self.problems.append(BindingProblem(self.file, find_line(self.lines, path), text))

    def unknown_keys(self, table: Mapping[str, Any], known: Iterable[str], path: Path) -> None:
        for key in table:
            if key not in known:
                problem = f"unknown key '{key}'{spelling_hint(key, known)}"
                self.add_problem((*path, key), f"{problem}; known: {', '.join(known)}")

    def tables(self, document: Mapping[str, Any], name: str) -> Iterator[tuple[Path, Any]]:
        """Yield the key path and content of each table in the TOML array ``[[name]]``."""
        entries = document.get(name, [])
        if not isinstance(entries, list) or not all(isinstance(item, dict) for item in entries):
            self.add_problem((name,), f"write it as [[{name}]]")
            return
        for index, item in enumerate(entries):
            yield (name, index), item

    def unknown_fields(self, node: Any, shape: Any, path: Path) -> None:
        """Record a problem for each unknown field in an untemplated task request."""
        if isinstance(node, list) and isinstance(shape, list):
            for index, item in enumerate(node):
                self.unknown_fields(item, shape[0], (*path, index))
        if isinstance(node, dict) and isinstance(shape, dict) and "*" not in shape:
            self.unknown_keys(node, shape, path)
            for name, value in node.items():
                self.unknown_fields(value, shape.get(name), (*path, name))

    def plain_task(self, table: Mapping[str, Any], path: Path) -> dict[str, Any]:
        """Parse the task request in a TOML table whose values are literal, not templates."""
        task = table.get("task")
        request = task if isinstance(task, dict) else {}
        checked = {name: value for name, value in request.items() if name not in _REPLACED}
        self.unknown_fields(checked, TASK_SCHEMA, (*path, "task"))
        return request

    def text(self, table: Mapping[str, Any], name: str, path: Path) -> str:
        """Return a required string from a TOML table, or record an error and return ''."""
        value = table.get(name)
        if isinstance(value, str) and value:
            return value
        problem = "is missing" if value is None else "must be a non-empty string in quotes"
        self.add_problem((*path, name), f"'{name}' {problem}")
        return ""

    def name(self, table: Mapping[str, Any], path: Path) -> str:
        """Return the name of a schedule or service, or record a problem and return ''."""
        name = self.text(table, "name", path)
        if name and not re.fullmatch(ID_PATTERN, name):
            self.add_problem(
                (*path, "name"),
                "'name' must be 1 to 64 letters, digits, '.', '_' or '-', starting with a letter "
                f"or a digit, got {name!r:.80}",
            )
            return ""
        return name

    def launch(self, path: Path, table: Mapping[str, Any]) -> LaunchRule:
        self.unknown_keys(table, _LAUNCH_KEYS, path)
        for_each = self._for_each(table, path)
        topic = self.text(table, "topic", path)
        every_message = self._flag(table, (*path, "every_message"))
        return LaunchRule(
            topic=topic,
            key=self._key(table, path, every_message=every_message),
            for_each=for_each,
            defaults=tuple(self._defaults(table.get("defaults", {}), "", (*path, "defaults"))),
            task=self._task(table.get("task"), (*path, "task")),
            where=self.where(path),
            rejections=tuple(self._rejections(table.get("reject", []), (*path, "reject"))),
            confirm_charges=self._confirm_charges(table, (*path, "confirm_charges")),
            transient=self._flag(table, (*path, "transient")),
            every_message=every_message,
            sensor=self._sensor(table, path, topic),
        )

    def _key(self, table: Mapping[str, Any], path: Path, *, every_message: bool) -> Template:
        if "key" not in table:
            self.add_problem(
                (*path, "key"),
                """'key' is missing; it names the tasks: write key = "{id}" for messages with a """
                'unique id, or key = "NAME" and every_message = true',
            )
            return Template((), self.where(path))
        key = self.template(self.text(table, "key", path), (*path, "key"))
        return key if every_message else replace(key, missing_field_hint=NO_ID_HINT)

    def _sensor(self, table: Mapping[str, Any], path: Path, topic: str) -> str | None:
        if "sensor" not in table or not (text := self.text(table, "sensor", path)):
            return None
        for name, index in wildcard_positions(topic).items():
            if text == f"{{{name}}}" and topic.split("/")[index] == "+":
                return name
        if not re.fullmatch(ID_PATTERN, text):
            self.add_problem(
                (*path, "sensor"),
                "'sensor' must be a user's name, or a + of the topic such as {$1}",
            )
        return text

    def _flag(self, table: Mapping[str, Any], path: Path) -> bool:
        value = table.get(str(path[-1]), False)
        if not isinstance(value, bool):
            self.add_problem(path, f"'{path[-1]}' must be true or false, without quotes")
        return value is True

    def _confirm_charges(self, table: Mapping[str, Any], path: Path) -> bool:
        value, task = self._flag(table, path), table.get("task")
        if value and not (isinstance(task, dict) and "proplet" in task):
            self.add_problem(path, "'confirm_charges' needs a task that names its 'proplet'")
        return value

    def _rejections(self, tables: Any, path: Path) -> Iterator[LaunchRejectionRule]:
        if not isinstance(tables, list) or not all(isinstance(item, dict) for item in tables):
            self.add_problem(path, "write it as [[launch.reject]]")
            return
        for index, table in enumerate(tables):
            self.unknown_keys(table, ("when", "reason"), (*path, index))
            reason, when = self.text(table, "reason", (*path, index)), table.get("when")
            if isinstance(when, dict) and when and all(map(_is_condition, when.items())):
                yield LaunchRejectionRule(tuple((name, tuple(when[name])) for name in when), reason)
            else:
                self.add_problem(
                    (*path, index, "when"), 'write it as when = { field = ["pattern"] }'
                )

    def follow(self, path: Path, table: Mapping[str, Any]) -> str:
        self.unknown_keys(table, ("topic",), path)
        topic = self.text(table, "topic", path)
        try:
            check_filter(topic)
        except ValueError as error:
            self.add_problem((*path, "topic"), str(error))
        if topic.startswith(("+", "#", "$")) or is_control_topic(topic):
            self.add_problem((*path, "topic"), f"{topic!r:.80} covers topics reserved for Roost")
        return topic

    def forward(self, path: Path, table: Mapping[str, Any]) -> ForwardRule:
        self.unknown_keys(table, _FORWARD_KEYS, path)
        return ForwardRule(
            source=self.text(table, "from", path),
            to=self.text(table, "to", path),
            where=self.where(path),
        )

    def schedule(self, path: Path, table: Mapping[str, Any]) -> ScheduleRule | None:
        """Parse a ``[[schedule]]`` table, whose task has no templates; return None if invalid."""
        self.unknown_keys(table, _SCHEDULE_KEYS, path)
        self.plain_task(table, path)
        if not (name := self.name(table, path)):
            return None
        try:
            payload = dump_compact({key: table[key] for key in table if key != "name"}).encode()
            schedule = replace(read_schedule(name, payload), file=self.file)
        except RejectedError as error:
            self.add_problem(path, f"schedule '{name}': {error.detail}")
        except TypeError:
            self.add_problem(path, f"schedule '{name}': write dates and times as quoted strings")
        else:
            return ScheduleRule(schedule, self.where(path))
        return None

    def service(self, path: Path, table: Mapping[str, Any]) -> ServiceRule | None:
        """Parse a ``[[service]]`` table, whose task has no templates; return None if invalid."""
        self.unknown_keys(table, ("name", "task"), path)
        name, task = self.name(table, path), self.plain_task(table, path)
        if not name:
            return None
        try:
            payload = encode_service_request(name, task)
        except RejectedError as error:
            self.add_problem(path, f"service '{name}': {error.detail}")
        except TypeError:
            self.add_problem(path, f"service '{name}': write dates and times as quoted strings")
        else:
            return ServiceRule(name, payload, TaskRequest.decode(payload), self.where(path))
        return None

    def _for_each(self, table: Mapping[str, Any], path: Path) -> str | None:
        if "for_each" not in table:
            return None
        name = self.text(table, "for_each", path)
        if name and not is_valid_field_name(name):
            self.add_problem(
                (*path, "for_each"), f"'{name}' is not a valid field name; write it without braces"
            )
        return name

    def _defaults(self, table: Any, outer: str, path: Path) -> Iterator[tuple[str, str]]:
        if not isinstance(table, dict):
            self.add_problem(path, "'defaults' must be a table of strings")
            return
        for name, value in table.items():
            if isinstance(value, dict):
                yield from self._defaults(value, f"{outer}{name}.", (*path, name))
            elif isinstance(value, str):
                yield f"{outer}{name}", value
            else:
                self.add_problem(
                    (*path, name), f"'{outer}{name}' must be a string; put it in quotes"
                )

    def _task(self, table: Any, path: Path) -> TemplateObject:
        if not isinstance(table, dict):
            self.add_problem(path, "'task' is missing: write a table [launch.task]")
            return TemplateObject(())
        return self._table(table, TASK_SCHEMA, path)

    def _table(self, table: dict[str, Any], shape: Mapping[str, Any], path: Path) -> TemplateObject:
        conditions: list[TemplateCondition] = []
        if shape is _INPUT or shape is _OUTPUT:
            table = dict(table)
            for name, equal in _CONDITIONS.items():
                expected = table.pop(name, {})
                conditions += self._conditions(expected, (*path, name), equal=equal)
        if "*" not in shape:
            self.unknown_keys(table, shape, path)
        items: list[tuple[str, Node]] = []
        for name, value in table.items():
            inner = shape.get(name, shape.get("*"))
            if inner is not None:
                items.append((name, self._node(value, inner, (*path, name))))
        return TemplateObject(tuple(items), tuple(conditions))

    def _conditions(self, wanted: Any, path: Path, *, equal: bool) -> Iterator[TemplateCondition]:
        if not isinstance(wanted, dict):
            self.add_problem(path, f'write it as {path[-1]} = {{ field = "text" }}')
            return
        for name, text in wanted.items():
            if isinstance(text, str) and is_field_or_variable(name):
                yield TemplateCondition(self.template(f"{{{name}}}", (*path, name)), text, equal)
            else:
                self.add_problem(
                    (*path, name), "a condition must compare a message field with a string"
                )

    def _node(self, value: Any, shape: Any, path: Path) -> Node:
        if isinstance(shape, dict) and isinstance(value, dict):
            return self._table(value, shape, path)
        if isinstance(shape, list) and isinstance(value, list):
            inner = (self._node(item, shape[0], (*path, i)) for i, item in enumerate(value))
            return TemplateList(tuple(inner))
        number = shape == NUMBER
        if number and type(value) in (int, float):
            return TemplateScalar(Template((repr(value),), self.where(path)), number=True)
        if shape == FLAG and isinstance(value, bool):
            value = str(value).lower()
        if isinstance(shape, str) and isinstance(value, str):
            return TemplateScalar(self.template(value, path), number=number)
        self.add_problem(path, f"'{path[-1]}' must be {_TYPE_DESCRIPTIONS[type(shape).__name__]}")
        return TemplateObject(())

    def template(self, text: str, path: Path) -> Template:
        try:
            return parse(text, self.where(path))
        except TemplateError as error:
            self.add_problem(path, str(error))
            return Template((), self.where(path))
