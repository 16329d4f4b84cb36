"""What a service said last, from the lines of its log: when, what, and why."""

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
from roost.cli.checks.legacy_messages import log_cause
from roost.cli.logs import ENDED

_LINE = re.compile(r"(?P<at>\S+Z) \[(?P<level>\w+) *\] (?P<event>\S+)(?P<fields>.*)")
_FIELD = re.compile(r""" (\w+)=('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|['"].*|\S+)""")
#: Where a line begins that was written right after one that a full disk cut off.
_AFTER_TORN = re.compile(r"(?<=.)(?=\d{4}-\d\d-\d\dT[\d:.]+Z \[\w+ *\] )")
_BROKER_LINE = re.compile(r"(?P<at>\d{9,}): (?P<text>.*)")
MOSQUITTO: Final = "mosquitto"
_ERROR = re.compile(r"[A-Za-z_.]+(Error|Exception)\b")
CONNECTED: Final = "broker.connected"
STARTED: Final = "service.started"
STOPPED: Final = "service.stopped"
LOST: Final = "broker.disconnected"
_BREAKS: Final = frozenset(
    {LOST, "broker.refused", "broker.distrusted", "broker.not_found",
     "broker.silent", STARTED, STOPPED, "service.refused", "service.failed"}
)  # fmt: skip
"""Events after which there is no connection."""
_TAKEN_OVER: Final = "session taken over"
"""The name of MQTT's reason code 142."""
_WRITES: Final = ("state.writable_again", STARTED)
_SHORT: Final = timedelta(seconds=2)
_STEADY: Final = timedelta(minutes=1)
_JUST_NOW: Final = timedelta(minutes=5)
_MANY: Final = 5
_ERRORS: Final = 3
_NOTHING: Final[Mapping[str, str]] = MappingProxyType({})


class Said(NamedTuple):
    """One line of a log.

    Attributes:
        at: when.
        event: what happened.
        why: its reason, if any.
        level: how bad that is.
        fields: all that was said of it.
    """

    at: datetime
    event: str
    why: str
    level: str = "info"
    fields: Mapping[str, str] = _NOTHING

    @property
    def text(self) -> str:
        """What a person wants to read of it."""
        told = next(filter(None, map(self.fields.get, ("why", "problem", "reason"))), None)
        others = (f"{name}={value}" for name, value in self.fields.items() if name != "service")
        return told or " ".join(others) or self.event


def lines_of(log: Path, last: int | None = None) -> list[str]:
    """The lines of a log, or of its last bytes; none where there is none for this user."""
    try:
        with log.open("rb") as file:
            if last is not None:
                file.seek(max(0, file.seek(0, os.SEEK_END) - last))
            return file.read().decode(errors="replace").splitlines()
    except OSError:
        return []


def read(lines: Iterable[str]) -> list[Said]:
    """The lines of a service; others, such as those of a traceback, are left out."""
    parts = (part for line in lines for part in _AFTER_TORN.split(line.strip()))
    return [said for part in parts if (said := _read(part)) is not None]


def _read(line: str) -> Said | None:
    if line.startswith("{"):
        return _read_json(line)
    found = _LINE.fullmatch(line)
    if found is None:
        return _read_broker(line)
    fields = {name: _plain(value) for name, value in _FIELD.findall(found["fields"])}
    try:
        at = datetime.fromisoformat(found["at"])
    except ValueError:
        return None
    return Said(at, found["event"], _why(fields), found["level"], fields)


def _plain(value: str) -> str:
    try:
        return str(ast.literal_eval(value)) if value[:1] in ("'", '"') else value
    except (SyntaxError, ValueError):  # a full disk cut it off
        return value[1:]


def _why(fields: Mapping[str, str]) -> str:
    return next((value for name, value in fields.items() if name in ("why", "reason")), "")


def _read_broker(line: str) -> Said | None:
    """A line of mosquitto's, which begins with `Error` or `Warning` if it is bad."""
    found = _BROKER_LINE.fullmatch(line)
    if found is None:
        return None
    text, at = found["text"], datetime.fromtimestamp(int(found["at"]), UTC)
    level = next((each for each in ("error", "warning") if each in text[:14].lower()), "info")
    why = "" if level == "info" else text
    return Said(at, f"{MOSQUITTO}.{level}", why, level, {"why": text})


def _read_json(line: str) -> Said | None:
    try:
        found = json.loads(line)
        at, event = datetime.fromisoformat(found.pop("timestamp")), str(found.pop("event"))
        level = str(found.pop("level", "info"))
        fields = {name: str(value) for name, value in found.items() if value not in (None, "")}
        return Said(at, event, _why(fields), level, fields)
    except (ValueError, KeyError, TypeError, AttributeError):
        return None


def reason(lines: Sequence[str]) -> str | None:
    """The last reason that a service gave, or the error by which its program ended.

    What became of its tasks is no reason.
    """
    for line in map(str.strip, reversed(lines)):
        said = _read(line)
        if said is None and _ERROR.match(line):
            return line
        if said is not None and said.event.startswith("task."):
            continue
        if said is not None and (said.why or said.event == STARTED):
            return said.why or None  # what an earlier process said is no reason
    return None


def last_words(lines: Sequence[str]) -> str | None:
    """Why a process ended, of whatever program: its last reason, or else what it printed last."""
    ends = [n for n, line in enumerate(lines) if f" {ENDED} " in line]
    mine = lines[ends[-2] + 1 if len(ends) > 1 else 0 : ends[-1] if ends else None]
    bad = [each.why for each in read(mine) if each.event == f"{MOSQUITTO}.error"]
    if bad:
        return "; ".join(bad[-_ERRORS:])
    plain = [each.strip() for each in mine if each.strip() and _read(each.strip()) is None]
    errors = [each for each in plain if "error" in each.lower()]
    return reason(mine) or next(reversed(errors or plain), None)


def twin(said: Sequence[Said]) -> Said | None:
    """The first sign of somebody else who connects by the same name; None: there is none.

    Brokers before MQTT 5 reasons only end the connection, again and again.
    """
    told = next((each for each in said if _is_taken_over(each)), None)
    short = [
        each
        for before, each in pairwise(said)
        if before.event == CONNECTED and each.event == LOST and each.at - before.at < _SHORT
    ]
    return told or (short[0] if len(short) >= _MANY else None)


def _is_taken_over(event: Said) -> bool:
    cause = log_cause(event.fields, event.why)
    return cause == LogCause.CLIENT_ID_TAKEN or _TAKEN_OVER in event.why.lower()


def is_steady(said: Sequence[Said], now: datetime) -> bool:
    """Whether its last connection has lasted longer than a twin would let it."""
    began = next((each.at for each in reversed(said) if each.event == CONNECTED), now)
    return now - began > _STEADY and next(cut_off(said), None) is None


def unsteady(said: Sequence[Said], now: datetime) -> list[Said]:
    """The ends of connections, if these are many, or the last two came just now."""
    ends = [each for each in said if each.event == LOST]
    if len(ends) >= _MANY:
        return ends
    # What a restart followed had a cause of its own.
    stop = max((each.at for each in said if each.event == STOPPED), default=now - timedelta(days=1))
    lately = [each for each in ends if each.at > stop and now - each.at < _JUST_NOW]
    return lately if len(lately) > 1 else []


def failed_tasks(said: Iterable[Said]) -> list[list[Said]]:
    """The ends of tasks that failed since the last one of the same program that did not."""
    programs: dict[str | None, str | None] = {}
    failed: dict[str | None, list[Said]] = {}
    for each in said:
        if each.event == "task.accepted":
            programs[each.fields.get("task")] = each.fields.get("image")
        elif each.event == "task.finished":
            program = programs.get(each.fields.get("task"))
            before = failed.pop(program, [])
            if each.level != "info":
                failed[program] = [*before, each]
    return [*failed.values()][-_MANY:]


def unwritable(said: Iterable[Said]) -> datetime | None:
    """Since when a service cannot write; None: it can, as far as it said."""
    since = None
    for each in said:
        if log_cause(each.fields, each.why) == LogCause.UNWRITABLE:
            since = since or each.at
        elif each.event in _WRITES:
            since = None
    return since


def cut_off(said: Sequence[Said]) -> Iterator[Said]:
    """What a service said of its broker since its last connection ended; nothing while it lasts."""
    after = next((n for n, each in enumerate(reversed(said)) if each.event == CONNECTED), len(said))
    return (each for each in said[len(said) - after :] if each.event in _BREAKS)
