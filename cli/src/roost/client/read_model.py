"""The read model: what the retained topics say, as things that can be listed, found and followed.

Lists, `roost top` and the page show it, each in its way.

The messages themselves are kept, as bytes, since that is what is truest and smallest. Of each thing
a `Line` is kept beside them, by which lists are sorted and filtered; all else is read from the
messages when somebody asks.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cache, lru_cache
from itertools import islice, takewhile
from math import inf
from typing import Any, Final, NamedTuple, TypeVar

from roost.chassis.received import Received
from roost.client import waits
from roost.client.belonging import Belonging
from roost.client.device_history import DeviceHistory
from roost.client.lateness import RECENT, Lateness, lateness
from roost.client.lines import Line, Lines, Name, Result
from roost.client.moments import unix_seconds
from roost.client.things import Round, proplet_fields
from roost.client.waits import Wait
from roost.protocol.phone import topics as phones
from roost.protocol.phone.messages import PhoneLine, PhonesState
from roost.protocol.round import topics as learning
from roost.protocol.round.messages import (
    ExperimentCurve,
    ExperimentState,
    ModelIndex,
    RoundComplete,
    RoundState,
    RoundStatus,
)
from roost.protocol.task import topics as tasks
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR, derive
from roost.wire.json import BYTE_ORDER_MARK
from roost.wire.message import Message
from roost.wire.refusal import Refused
from roost.wire.topic import Topic

KEPT_S: Final = 7 * 86_400.0
"""So long after its end the broker keeps a task's state, and unless told otherwise a round's."""
ROUNDS_KEPT: Final = 200
"""As many as a coordinator remembers, unless it is told otherwise."""
ALL: Final = ""
"""No id, but all experiments."""
_HELD_UP: Final = 100
"""Of so many tasks of a device it is told that they change with what keeps it from work."""
_ONLINE: Final = PresenceStatus.ONLINE
_MARK: Final = BYTE_ORDER_MARK.encode()

AnyMessage = TypeVar("AnyMessage", bound=Message)
Made = TypeVar("Made")


class Kind(StrEnum):
    """The kinds of things."""

    PROPLET = "proplet"
    TASK = "task"
    ROUND = "round"
    EXPERIMENT = "experiment"
    MODEL = "model"
    SCHEDULE = "schedule"


SOURCES: Final = (
    (tasks.PRESENCE, Kind.PROPLET),
    (tasks.TELEMETRY, Kind.PROPLET),
    (tasks.PROPLET_STATE, Kind.PROPLET),
    (tasks.STATE, Kind.TASK),
    (tasks.SCHEDULE_STATE, Kind.SCHEDULE),
    (learning.ROUND_STATE, Kind.ROUND),
    (learning.ROUND_COMPLETE, Kind.ROUND),
    (learning.EXPERIMENT_STATE, Kind.EXPERIMENT),
    (learning.EXPERIMENT_CURVE, None),
    (learning.MODEL_INDEX, Kind.MODEL),
    (learning.SPEEDS, None),
    (learning.COORDINATOR_STATE, None),
    (tasks.WORKLOADS_STATE, None),
    (phones.CARD, None),
    (phones.PHONES, Kind.PROPLET),
)
"""The topics that are read, and the things that they tell of; None: of a service."""


class Change(NamedTuple):
    """A thing that is new, otherwise than before, or gone."""

    kind: Kind
    id: str


@dataclass(frozen=True, slots=True)
class Kept:
    """A retained message.

    Attributes:
        payload: Its bytes.
        at: When it came, in Unix seconds.
        until: When the broker forgets it; None: never.
        is_live: Whether it came when it was sent; else the broker had kept it.
        seen: When the same message came last.
    """

    payload: bytes
    at: float
    until: float | None
    is_live: bool
    seen: float


class _Sketch(NamedTuple):
    """A thing's line as far as its messages say it, and the topic of its last word if it ended."""

    line: Line
    last: str | None = None


class Site:
    """All that is known; changed by `apply` and `forget` alone.

    Attributes:
        time: When it was told anything last, in Unix seconds.
    """

    def __init__(self, kept_s: float = KEPT_S, *, keeps_read: bool = False) -> None:
        """Know nothing yet.

        Args:
            kept_s: So many seconds after their end the broker keeps rounds and experiments.
            keeps_read: Whether to keep each message as it was read, too: for who shows all of them.
        """
        self.time = 0.0
        self._kept_s = kept_s
        self._kept: dict[str, Kept] = {}
        self._lines = {kind: Lines() for kind in Kind}
        self._belonging = {kind: Belonging() for kind in (Kind.TASK, Kind.ROUND)}
        self._histories: dict[str, DeviceHistory] = {}
        self._curves: dict[str, dict[int, Result]] = {}
        self._derived: dict[str, dict[str, Any]] = {}
        self._phones: dict[str, PhoneLine] = {}
        self._index = ModelIndex()
        self._lateness: Lateness | None = None
        self._keeps_read = keeps_read
        self._read: dict[str, Message | None] = {}

    def apply(self, received: Received, at: float) -> tuple[Change, ...]:
        """Take a message in, and return what it changed.

        Args:
            received: From one of the topics in `SOURCES`.
            at: When it came, in Unix seconds.
        """
        self.time = at
        message = _message(received)
        payload = b"" if message is None else received.payload.removeprefix(_MARK)
        until = None if received.expiry_s is None else at + received.expiry_s
        before = self._kept.get(received.topic)
        if before is not None and before.payload == payload:
            self._kept[received.topic] = replace(before, until=until, seen=at)
            return ()
        if payload:
            self._kept[received.topic] = Kept(payload, at, until, not received.retain, at)
        elif self._kept.pop(received.topic, None) is None:
            return ()
        if not self._keeps_read:
            self._read.clear()
        self._read[received.topic] = message
        return tuple(self._follow(received.topic))

    def forget(self, at: float, unseen: float = -inf) -> tuple[Change, ...]:
        """Drop what the broker has dropped; return what that changed.

        Args:
            at: The time; what was kept until then is gone.
            unseen: What has not come since this time is gone as well.
        """
        self.time = at
        over = [
            topic
            for topic, kept in self._kept.items()
            if kept.seen < unseen or (kept.until is not None and kept.until <= at)
        ]
        for topic in over:
            del self._kept[topic]
        return tuple(dict.fromkeys(change for topic in over for change in self._follow(topic)))

    def gaps(self) -> Iterator[str]:
        """Yield topics that should hold something and were never heard of.

        The embedded broker hands out 100 messages of a wildcard, and drops the others.
        """
        for topic in self._kept:
            ids = tasks.TELEMETRY.match(topic)
            if ids is not None and (told := tasks.PRESENCE.format(**ids)) not in self._kept:
                yield told
        for line in self._lines[Kind.EXPERIMENT].falling():
            state = self.read(learning.EXPERIMENT_STATE, ExperimentState, line.id)
            done = 0 if state is None else state.rounds_ended
            for number in range(done, max(0, done - ROUNDS_KEPT), -1):
                topic = topic_of(learning.ROUND_COMPLETE, derive(line.id, f"{number:04d}"))
                if topic not in self._kept:
                    yield topic
            if done > ROUNDS_KEPT:
                yield from (t for t in learning.curve_parts(line.id, done) if t not in self._kept)

    @property
    def index(self) -> ModelIndex:
        """The versions of all models."""
        return self._index

    @property
    def kept(self) -> Mapping[str, Kept]:
        """The messages, by topic."""
        return self._kept

    def lines(self, kind: Kind) -> Lines:
        """All things of a kind, by id."""
        return self._lines[kind]

    def unfinished(self, kind: Kind) -> Iterator[Line]:
        """Yield what has not ended: in lists it comes first."""
        return takewhile(_is_unfinished, self._lines[kind].falling())

    def parts(self, kind: Kind, whole: str) -> Collection[str]:
        """Return the ids of an experiment's rounds, or of a round's tasks."""
        return self._belonging[kind].parts(whole)

    def tasks_at(self, proplet: str) -> Lines:
        """Return the tasks of a device."""
        return self._belonging[Kind.TASK].at(proplet)

    def spent(self, experiment_id: str) -> tuple[int, float]:
        """Return how many tasks of an experiment are known to have run, and their CPU seconds."""
        return self._belonging[Kind.TASK].spent(experiment_id)

    def history(self, proplet: str) -> DeviceHistory:
        """Return what happened to a device that is listed."""
        return self._histories[proplet]

    def derived(self, experiment_id: str, name: str, make: Callable[[], Made]) -> Made:
        """Return what is made of an experiment, made once until its rounds or versions change.

        Args:
            experiment_id: Which one; `ALL`: it is made of the states of all.
            name: What it is.
            make: Makes it.
        """
        if experiment_id != ALL and experiment_id not in self._lines[Kind.EXPERIMENT]:
            return make()
        known = self._derived.setdefault(experiment_id, {})
        if name not in known:
            known[name] = make()
        found: Made = known[name]
        return found

    def _outdate(self, id_: str) -> None:
        """Forget what was made of the experiment with which this id begins."""
        self._derived.pop(id_.partition(DERIVED_SEPARATOR)[0], None)

    def read(self, topic: Topic, message: type[AnyMessage], id_: str = "") -> AnyMessage | None:
        """Return what is kept on a topic; None: nothing."""
        name = topic_of(topic, id_)
        kept = self._kept.get(name)
        if kept is None:
            return None
        found = self._read.get(name)
        return found if isinstance(found, message) else message.model_validate_json(kept.payload)

    def existing(self, topic: Topic, message: type[AnyMessage], id_: str) -> AnyMessage:
        """Return the message that says that a thing exists, which is listed."""
        found = self.read(topic, message, id_)
        assert found is not None
        return found

    def names(self, kind: Kind) -> list[str]:
        """Return the ids of all things of a kind, in order: pi-10 comes after pi-9."""
        return [line.id for line in sorted(self._lines[kind].values(), key=_by_name)]

    def proplet(self, id_: str) -> dict[str, Any]:
        """Return the fields of a device that is listed, as `Proplet` has them."""
        presence = self.presence(id_)
        assert presence is not None
        telemetry = self.read(tasks.TELEMETRY, Telemetry, id_)
        return proplet_fields(
            presence, telemetry, self.read(tasks.PROPLET_STATE, PropletState, id_)
        )

    def presence(self, id_: str) -> Presence | None:
        """Return what a device said of itself last; None: there is none of this id.

        The broker may have lost that, or its last will with it: then its manager knows.
        """
        said = self.read(tasks.PRESENCE, Presence, id_)
        state = self.read(tasks.PROPLET_STATE, PropletState, id_)
        if state is None:
            return said
        if topic_of(tasks.TELEMETRY, id_) in self._kept:
            return said or state.card
        if said is None:
            return state.card.model_copy(update={"status": PresenceStatus.OFFLINE})
        is_old = said.status is PresenceStatus.ONLINE and state.status is PresenceStatus.OFFLINE
        return state.card if is_old else said

    def task(self, id_: str) -> TaskState:
        """Return how a task stands that is listed."""
        return self.existing(tasks.STATE, TaskState, id_)

    def holds_up(self, task: TaskState) -> Wait | None:
        """Return why a task does not get on at its device, or failed there."""
        device = self._lines[Kind.PROPLET].get(task.proplet or "")
        is_next = device is not None and task.state is TaskStatus.DISPATCHED
        others = self._busy_with(task) if is_next else 0
        return waits.of_task(task, None if device is None else device.waits, others)

    def _busy_with(self, task: TaskState) -> int:
        """Return how many tasks run where this one is to begin, if they leave no room; else 0."""
        presence = self.presence(task.proplet or "")
        assert presence is not None
        slots = 1 if presence.proplet_id in self._phones else presence.slots
        held = (self._lines[Kind.TASK].get(each) for each in presence.unfinished)
        running = sum(each is not None and each.status == TaskStatus.RUNNING for each in held)
        return running if slots is not None and running >= slots else 0

    def round(self, id_: str) -> Round:
        """Return what is known of a round that is listed."""
        state = self.read(learning.ROUND_STATE, RoundState, id_)
        return Round(id_, state, self.read(learning.ROUND_COMPLETE, RoundComplete, id_))

    def points(self, experiment_id: str) -> Iterator[tuple[int, Result]]:
        """Yield the numbers of an experiment's rounds, in order, with what came of each."""
        state = self.read(learning.EXPERIMENT_STATE, ExperimentState, experiment_id)
        parts = learning.curve_parts(experiment_id, state.rounds_ended + 1) if state else ()
        for topic in parts:
            yield from self._curves.get(topic, {}).items()

    def late(self) -> Lateness:
        """Return who was late in the last rounds that made a model."""
        if self._lateness is None:
            rounds = self._lines[Kind.ROUND].falling()
            made = (line for line in rounds if line.status == RoundStatus.COMPLETED)
            last = islice(made, RECENT)
            outcomes = (self.read(learning.ROUND_COMPLETE, RoundComplete, line.id) for line in last)
            self._lateness = lateness(each for each in outcomes if each is not None)
        return self._lateness

    def _follow(self, topic: str) -> Iterator[Change]:
        """Bring the lines up to date with a topic that has changed."""
        source, kind, id_ = _source(topic)
        if source is learning.MODEL_INDEX:
            yield from self._follow_index()
        elif source is phones.PHONES:
            yield from self._follow_phones()
        elif source is learning.EXPERIMENT_CURVE:
            yield from self._follow_curve(topic, id_)
        elif kind is not None:
            yield from self._renew(kind, id_, self._kept.get(topic))

    def _renew(self, kind: Kind, id_: str, news: Kept | None) -> Iterator[Change]:
        """Make the line of a thing anew."""
        before, line = self._lines[kind].get(id_), self._line(kind, id_, news)
        if kind is Kind.ROUND and (line is None or line.result is not None):
            self._lateness = None
        if line is not None:
            self._lines[kind].put(line)
        elif not self._lines[kind].remove(id_):
            return
        if (belonging := self._belonging.get(kind)) is not None:
            belonging.replace(before, line)
        if kind is Kind.EXPERIMENT:
            self._derived.pop(ALL, None)
        if kind is Kind.EXPERIMENT or any(each and each.result for each in (before, line)):
            self._outdate(id_)
        yield Change(kind, id_)
        if kind is Kind.PROPLET:
            yield from self._follow_device(id_, before, line)

    def _follow_device(self, id_: str, before: Line | None, line: Line | None) -> Iterator[Change]:
        """Keep a device's history, and yield its tasks that wait for something else than before."""
        if line is None:
            del self._histories[id_]
            return
        feels = self.read(tasks.TELEMETRY, Telemetry, id_) if line.status == _ONLINE else None
        history = self._histories.setdefault(id_, DeviceHistory())
        history.note(line, self.time, None if feels is None else feels.load)
        if line.waits != (before and before.waits):
            held = takewhile(_is_unfinished, self.tasks_at(id_).falling())
            yield from (Change(Kind.TASK, each.id) for each in islice(held, _HELD_UP))

    def _follow_phones(self) -> Iterator[Change]:
        """Yield the phones of which their bridge says something else than before."""
        before, said = self._phones, self.read(phones.PHONES, PhonesState) or PhonesState()
        self._phones = {each.device: each for each in said.phones}
        for name in sorted({*before, *self._phones}):
            if before.get(name) != self._phones.get(name):
                yield from self._renew(Kind.PROPLET, name, None)

    def _follow_curve(self, topic: str, experiment_id: str) -> Iterator[Change]:
        """Keep the numbers of some rounds ready: lists of experiments need all of them."""
        kept = self._kept.get(topic)
        if kept is None:
            del self._curves[topic]
        else:
            points = ExperimentCurve.model_validate_json(kept.payload).points
            self._curves[topic] = {each.round: Result.of(each) for each in points}
        self._outdate(experiment_id)
        if experiment_id in self._lines[Kind.EXPERIMENT]:
            yield Change(Kind.EXPERIMENT, experiment_id)

    def _follow_index(self) -> Iterator[Change]:
        """Yield the models that the index lists otherwise than before."""
        before = self._index.models
        self._index = self.read(learning.MODEL_INDEX, ModelIndex) or ModelIndex()
        now = self._index.models
        for name in sorted({*before, *now}):
            if before.get(name) == now.get(name):
                continue
            was, is_ = (
                {each.version: each for each in lines[name].versions} if name in lines else {}
                for lines in (before, now)
            )
            for number, each in (*was.items(), *is_.items()):
                if was.get(number) != is_.get(number):
                    self._outdate(each.publish_id)
            if name in now:
                self._lines[Kind.MODEL].put(Line(name, str(now[name].latest)))
            else:
                self._lines[Kind.MODEL].remove(name)
            yield Change(Kind.MODEL, name)

    def _line(self, kind: Kind, id_: str, news: Kept | None) -> Line | None:
        """Return a thing's line; None: no message says that it exists."""
        sketch = self._sketch(kind, id_)
        if sketch is None:
            return None
        before = self._lines[kind].get(id_)
        happened = news.at if news is not None and news.is_live else None
        line, last = sketch
        return replace(
            line,
            ended_at=self._end_by(last, KEPT_S if kind is Kind.TASK else self._kept_s),
            began_at=happened if before is None else before.began_at,
            since=line.since
            or (before.since if before and before.status == line.status else happened),
        )

    def _sketch(self, kind: Kind, id_: str) -> _Sketch | None:
        """Read what matters for lists."""
        if kind is Kind.PROPLET and (presence := self.presence(id_)):
            return _Sketch(self._line_of_device(id_, presence))
        if kind is Kind.TASK and (task := self.read(tasks.STATE, TaskState, id_)):
            last = topic_of(tasks.STATE, id_) if task.state.final else None
            return _Sketch(Line.of_task(id_, task), last)
        if kind is Kind.SCHEDULE and (
            planned := self.read(tasks.SCHEDULE_STATE, ScheduleState, id_)
        ):
            return _Sketch(Line(id_, "paused" if planned.paused else "planned"))
        if kind is Kind.EXPERIMENT and (
            found := self.read(learning.EXPERIMENT_STATE, ExperimentState, id_)
        ):
            last = topic_of(learning.EXPERIMENT_STATE, id_) if found.state.final else None
            return _Sketch(Line(id_, found.state), last)
        if kind is Kind.ROUND:
            return self._sketch_round(id_)
        return None

    def _line_of_device(self, id_: str, presence: Presence) -> Line:
        """Since when a device is as it is, its manager may know."""
        state = self.read(tasks.PROPLET_STATE, PropletState, id_)
        since = state.since if state is not None and state.status == presence.status else None
        feels = self.read(tasks.TELEMETRY, Telemetry, id_)
        return Line(
            id_,
            presence.status,
            since=unix_seconds(since) if since else None,
            waits=waits.of_device(presence, feels, state, self._phones.get(id_)),
        )

    def _sketch_round(self, id_: str) -> _Sketch | None:
        if outcome := self.read(learning.ROUND_COMPLETE, RoundComplete, id_):
            last = topic_of(learning.ROUND_COMPLETE, id_)
            return _Sketch(Line(id_, outcome.outcome, result=Result.of(outcome)), last)
        state = self.read(learning.ROUND_STATE, RoundState, id_)
        if state is None:
            return None
        last_state = topic_of(learning.ROUND_STATE, id_) if state.state.final else None
        return _Sketch(Line(id_, state.state), last_state)

    def _end_by(self, last: str | None, kept_s: float) -> float:
        """Return when a thing ended: its last word leaves the broker a known time after that."""
        if last is None:
            return inf
        kept = self._kept[last]
        return kept.at if kept.until is None else min(kept.at, kept.until - kept_s)


def _is_unfinished(line: Line) -> bool:
    return line.ended_at == inf


def _by_name(line: Line) -> tuple[Name, str]:
    return line.place[1:]


@lru_cache(maxsize=8)
def _source(name: str) -> tuple[Topic | None, Kind | None, str]:
    """Return the row that a topic is of, the kind of things that it tells of, and whose it is."""
    for topic, kind in SOURCES:
        ids = topic.match(name)
        if ids is not None:
            return topic, kind, next(iter(ids.values()), "")
    return None, None, ""


def _message(received: Received) -> Message | None:
    """Return a message; None: its topic is cleared, another version wrote it, or it is broken."""
    topic, _, _ = _source(received.topic)
    try:
        return topic.payload.decode(received.payload) if topic and topic.payload else None
    except Refused:
        return None


def topic_of(topic: Topic, id_: str = "") -> str:
    """Return the topic of one thing, whatever the template calls its id."""
    return id_.join(_around_id(topic.template))


@cache
def _around_id(template: str) -> list[str]:
    return re.split(r"\{\w+\}", template)
