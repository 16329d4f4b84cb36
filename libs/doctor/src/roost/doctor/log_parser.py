"""Parsing and analysis of service logs, in Roost's console and JSON formats and Mosquitto's."""

import ast
import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path
from types import MappingProxyType
from typing import Final, NamedTuple

from roost.chassis.log_causes import LogCause
from roost.client.state.table_queries import is_table_query
from roost.protocol.task.report import FailureReason
from roost.supervisor.processes.log_sink import PROCESS_ENDED_EVENT

_LINE = re.compile(r"(?P<at>\S+Z) \[(?P<level>\w+) *\] (?P<event>\S+)(?P<fields>.*)")
_FIELD = re.compile(r""" ([\w./-]+)=('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|['"].*|\S+)""")
# The start of an entry that follows one truncated by a full disk, on the same line.
_AFTER_TRUNCATED = re.compile(r"(?<=.)(?=\d{4}-\d\d-\d\dT[\d:.]+Z \[\w+ *\] )")
_BROKER_LINE = re.compile(r"(?P<at>\d{9,}): (?P<text>.*)")
MOSQUITTO: Final = "mosquitto"
# An exception, or a setting that a service rejected before it had a logger.
_ERROR = re.compile(r"[A-Za-z_.]+(Error|Exception)\b|ROOST_[A-Z0-9_]+(:| is not set)")
CONNECTED: Final = "broker.connected"
STARTED: Final = "service.started"
STOPPED: Final = "service.stopped"
DISCONNECTED: Final = "broker.disconnected"
_OUTAGE_EVENTS: Final = frozenset(
    {DISCONNECTED, "broker.refused", "broker.distrusted", "broker.not_found",
     "broker.silent", STARTED, STOPPED, "service.refused", "service.failed"}
)  # fmt: skip
"""Events after which there is no connection."""
_TAKEN_OVER: Final = "session taken over"
"""The name of MQTT's reason code 142."""
_WRITABLE_EVENTS: Final = ("state.writable_again", STARTED)
_SHORT_CONNECTION: Final = timedelta(seconds=2)
_STABLE_CONNECTION: Final = timedelta(minutes=1)
_RECENT: Final = timedelta(minutes=5)
_MANY: Final = 5
_MAX_ERRORS_SHOWN: Final = 3
_NO_FIELDS: Final[Mapping[str, str]] = MappingProxyType({})


class LogEntry(NamedTuple):
    """One entry of a log.

    Attributes:
        at: Its timestamp.
        event: The event name, such as `broker.connected`.
        why: The reason, or an empty string.
        level: The log level.
        fields: All of its key-value fields.
    """

    at: datetime
    event: str
    why: str
    level: str = "info"
    fields: Mapping[str, str] = _NO_FIELDS

    @property
    def text(self) -> str:
        """A readable summary: the reason, or else the fields, or else the event name."""
        message = next(filter(None, map(self.fields.get, ("why", "problem", "reason"))), None)
        others = (f"{name}={value}" for name, value in self.fields.items() if name != "service")
        return message or " ".join(others) or self.event


def read_log_lines(log: Path, tail_bytes: int | None = None) -> list[str]:
    """Read a log's lines, or those in its `tail_bytes` bytes. Return [] if it is unreadable."""
    try:
        with log.open("rb") as file:
            if tail_bytes is not None:
                file.seek(max(0, file.seek(0, os.SEEK_END) - tail_bytes))
            return file.read().decode(errors="replace").splitlines()
    except OSError:
        return []


def parse_log(lines: Iterable[str]) -> list[LogEntry]:
    """Parse log lines into entries, skipping other lines such as tracebacks."""
    parts = (part for line in lines for part in _AFTER_TRUNCATED.split(line.strip()))
    return [entry for part in parts if (entry := _parse_line(part)) is not None]


def _parse_line(line: str) -> LogEntry | None:
    if line.startswith("{"):
        return _parse_json_line(line)
    match = _LINE.fullmatch(line)
    if match is None:
        return _parse_mosquitto_line(line)
    fields = {name: _unquote(value) for name, value in _FIELD.findall(match["fields"])}
    try:
        at = datetime.fromisoformat(match["at"])
    except ValueError:
        return None
    return LogEntry(at, match["event"], _reason_field(fields), match["level"], fields)


def _unquote(value: str) -> str:
    try:
        return str(ast.literal_eval(value)) if value[:1] in ("'", '"') else value
    except (SyntaxError, ValueError):  # A full disk truncated it.
        return value[1:]


def _reason_field(fields: Mapping[str, str]) -> str:
    return next((value for name, value in fields.items() if name in ("why", "reason")), "")


def _parse_mosquitto_line(line: str) -> LogEntry | None:
    """Parse a Mosquitto log line, whose level is given by a leading `Error` or `Warning`."""
    match = _BROKER_LINE.fullmatch(line)
    if match is None:
        return None
    text, at = match["text"], datetime.fromtimestamp(int(match["at"]), UTC)
    level = next((name for name in ("error", "warning") if name in text[:14].lower()), "info")
    why = "" if level == "info" else text
    return LogEntry(at, f"{MOSQUITTO}.{level}", why, level, {"why": text})


def _parse_json_line(line: str) -> LogEntry | None:
    try:
        record = json.loads(line)
        at, event = datetime.fromisoformat(record.pop("timestamp")), str(record.pop("event"))
        level = str(record.pop("level", "info"))
        fields = {name: str(value) for name, value in record.items() if value not in (None, "")}
        return LogEntry(at, event, _reason_field(fields), level, fields)
    except (ValueError, KeyError, TypeError, AttributeError):
        return None


def last_logged_reason(lines: Sequence[str]) -> str | None:
    """Return the last reason that a service logged, or the exception that ended it.

    Task events are ignored.
    """
    for line in map(str.strip, reversed(lines)):
        entry = _parse_line(line)
        if entry is None and _ERROR.match(line):
            return line
        if entry is not None and entry.event.startswith("task."):
            continue
        if entry is not None and (entry.why or entry.event == STARTED):
            return entry.why or None  # Ignore what earlier processes logged.
    return None


def exit_reason(lines: Sequence[str]) -> str | None:
    """Return why any kind of process exited: its last logged reason, or its last output."""
    exits = [n for n, line in enumerate(lines) if f" {PROCESS_ENDED_EVENT} " in line]
    last_run = lines[exits[-2] + 1 if len(exits) > 1 else 0 : exits[-1] if exits else None]
    broker_errors = [
        entry.why for entry in parse_log(last_run) if entry.event == f"{MOSQUITTO}.error"
    ]
    if broker_errors:
        return "; ".join(broker_errors[-_MAX_ERRORS_SHOWN:])
    plain = [
        text.strip() for text in last_run if text.strip() and _parse_line(text.strip()) is None
    ]
    errors = [text for text in plain if "error" in text.lower()]
    return last_logged_reason(last_run) or next(reversed(errors or plain), None)


def find_duplicate_client(entries: Sequence[LogEntry]) -> LogEntry | None:
    """Return the first evidence in a log that two MQTT clients share a client ID, or None.

    Brokers without MQTT 5 reason codes just close the connection repeatedly.
    """
    takeover = next((entry for entry in entries if _is_taken_over(entry)), None)
    short = [
        entry
        for previous, entry in pairwise(entries)
        if previous.event == CONNECTED
        and entry.event == DISCONNECTED
        and entry.at - previous.at < _SHORT_CONNECTION
    ]
    return takeover or (short[0] if len(short) >= _MANY else None)


def _is_taken_over(event: LogEntry) -> bool:
    cause = event.fields.get("cause")
    return cause == LogCause.CLIENT_ID_TAKEN or _TAKEN_OVER in event.why.lower()


def is_connection_stable(entries: Sequence[LogEntry], now: datetime) -> bool:
    """Return whether a broker connection has lasted long enough to rule out a duplicate ID."""
    connected_at = next((entry.at for entry in reversed(entries) if entry.event == CONNECTED), now)
    return now - connected_at > _STABLE_CONNECTION and next(outage_events(entries), None) is None


def frequent_disconnects(entries: Sequence[LogEntry], now: datetime) -> list[LogEntry]:
    """Return a log's broker disconnects if there are many or at least two recent ones, else []."""
    disconnects = [entry for entry in entries if entry.event == DISCONNECTED]
    if len(disconnects) >= _MANY:
        return disconnects
    # Disconnects before the last restart had a different cause.
    stop = max(
        (entry.at for entry in entries if entry.event == STOPPED), default=now - timedelta(days=1)
    )
    recent = [entry for entry in disconnects if entry.at > stop and now - entry.at < _RECENT]
    return recent if len(recent) > 1 else []


def _is_refused_probe(entry: LogEntry) -> bool:
    """Return whether an owner's policy refused one of Roost's own table queries.

    That is no fault: the command continues without the reply, or reports the refusal itself.
    """
    is_refused = entry.fields.get("reason") == FailureReason.DATA_REFUSED
    return is_refused and is_table_query(entry.fields.get("task", ""))


def task_failures_by_program(entries: Iterable[LogEntry]) -> list[list[LogEntry]]:
    """Return each program's task failures since its last successful task."""
    programs: dict[str | None, str | None] = {}
    failed: dict[str | None, list[LogEntry]] = {}
    for entry in entries:
        if entry.event == "task.accepted":
            programs[entry.fields.get("task")] = entry.fields.get("image")
        elif entry.event == "task.finished":
            if _is_refused_probe(entry):
                continue
            program = programs.get(entry.fields.get("task"))
            before = failed.pop(program, [])
            if entry.level != "info":
                failed[program] = [*before, entry]
    return [*failed.values()][-_MANY:]


def unwritable_since(entries: Iterable[LogEntry]) -> datetime | None:
    """Return when a service became unable to write, or None if its log shows no such problem."""
    since = None
    for entry in entries:
        if entry.fields.get("cause") == LogCause.UNWRITABLE:
            since = since or entry.at
        elif entry.event in _WRITABLE_EVENTS:
            since = None
    return since


def outage_events(entries: Sequence[LogEntry]) -> Iterator[LogEntry]:
    """Return the log entries of the current broker outage; there are none while connected."""
    after = next(
        (n for n, entry in enumerate(reversed(entries)) if entry.event == CONNECTED), len(entries)
    )
    return (entry for entry in entries[len(entries) - after :] if entry.event in _OUTAGE_EVENTS)
