"""The read model: retained messages, organized as objects that can be listed and watched.

List commands, `roost top` and the dashboard are all views of it.

Messages are stored as raw bytes, the most faithful and compact form. Each object also has a
`EntitySummary`, a summary for sorting and filtering. Everything else is decoded on demand.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cache, lru_cache
from itertools import islice, takewhile
from math import inf
from typing import Any, Final, NamedTuple, TypeVar

from roost.chassis.received_message import ReceivedMessage
from roost.client.formatting.timestamps import unix_seconds
from roost.client.state import task_blockers
from roost.client.state.device_history import DeviceHistory
from roost.client.state.entities import Round, proplet_fields
from roost.client.state.entity_summaries import (
    EntitySummary,
    NaturalKey,
    RoundResult,
    SortedSummaries,
)
from roost.client.state.stragglers import RECENT_ROUNDS, StragglerCounts, count_stragglers
from roost.client.state.summary_index import SummaryIndex
from roost.client.state.task_blockers import Blocker
from roost.protocol.phone import topics as phones
from roost.protocol.phone.messages import BridgeCard, BridgeStatus, PhoneLine, PhonesState
from roost.protocol.round import topics as round_topics
from roost.protocol.round.messages import (
    ExperimentCurve,
    ExperimentState,
    ModelIndex,
    RoundComplete,
    RoundState,
    RoundStatus,
)
from roost.protocol.task import topics as tasks
from roost.protocol.task.labels import OperatorLabels, with_operator_labels
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR, derive_id
from roost.wire.json import BYTE_ORDER_MARK
from roost.wire.message import Message
from roost.wire.problems import ProblemList
from roost.wire.redaction import redact_payload, topics_with_copies
from roost.wire.refusal import RejectedError
from roost.wire.service_messages import SERVICE_PROBLEMS
from roost.wire.topic import Topic
from roost.wire.transfers import TransferDirection, TransferProgress, largest_by_task

RETENTION_S: Final = 7 * 86_400.0
"""How long the broker retains a finished task's state and, by default, a finished round's."""
RETAINED_ROUNDS: Final = 200
"""The number of rounds that a coordinator retains by default."""
ALL_EXPERIMENTS: Final = ""
"""The pseudo-ID that stands for all experiments."""
_MAX_BLOCKED_TASKS: Final = 100
"""The maximum number of tasks reported as changed when their device's wait reason changes."""
_ONLINE: Final = PresenceStatus.ONLINE
_UPLOADING: Final = (TaskStatus.RUNNING, TaskStatus.SUCCEEDED)
_BOM: Final = BYTE_ORDER_MARK.encode()

AnyMessage = TypeVar("AnyMessage", bound=Message)
Derived = TypeVar("Derived")


class EntityKind(StrEnum):
    """The kinds of objects in the read model."""

    PROPLET = "proplet"
    TASK = "task"
    ROUND = "round"
    EXPERIMENT = "experiment"
    MODEL = "model"
    SCHEDULE = "schedule"


SOURCE_TOPICS: Final = (
    (tasks.PRESENCE, EntityKind.PROPLET),
    (tasks.TELEMETRY, EntityKind.PROPLET),
    (tasks.PROPLET_STATE, EntityKind.PROPLET),
    (tasks.LABELS, EntityKind.PROPLET),
    (tasks.STATE, EntityKind.TASK),
    (tasks.SCHEDULE_STATE, EntityKind.SCHEDULE),
    (round_topics.ROUND_STATE, EntityKind.ROUND),
    (round_topics.ROUND_COMPLETE, EntityKind.ROUND),
    (round_topics.EXPERIMENT_STATE, EntityKind.EXPERIMENT),
    (round_topics.EXPERIMENT_CURVE, None),
    (round_topics.MODEL_INDEX, EntityKind.MODEL),
    (round_topics.SPEEDS, None),
    (round_topics.COORDINATOR_STATE, None),
    (tasks.WORKLOADS_STATE, None),
    (tasks.PROBLEMS, None),
    (tasks.HOST_PROBLEMS, None),
    (round_topics.COORDINATOR_PROBLEMS, None),
    (SERVICE_PROBLEMS, None),
    (phones.CARD, EntityKind.PROPLET),
    (phones.PHONES, EntityKind.PROPLET),
)
"""The topics that are read, each with the kind of object it describes, or None for other data."""
PROBLEM_SUBJECTS: Final = {
    "proplet": EntityKind.PROPLET,
    "service": EntityKind.TASK,
    "task": EntityKind.TASK,
    "model": EntityKind.MODEL,
    "schedule": EntityKind.SCHEDULE,
    "experiment": EntityKind.EXPERIMENT,
    "round": EntityKind.ROUND,
}
"""The kind of entity that a problem is about, by `Problem.kind`. The server itself has none."""
_REDACTED_TOPICS: Final = topics_with_copies(topic for topic, _ in SOURCE_TOPICS)


class EntityChange(NamedTuple):
    """A reference to an object that was added, changed or removed."""

    kind: EntityKind
    id: str


@dataclass(frozen=True, slots=True)
class RetainedMessage:
    """A retained message.

    Attributes:
        payload: The raw bytes.
        at: When it arrived, in Unix seconds.
        until: When it expires on the broker; None if it never does.
        is_live: Whether it arrived as it was published, rather than from the broker's store.
        seen: When an identical message last arrived.
    """

    payload: bytes
    at: float
    until: float | None
    is_live: bool
    seen: float


class _DraftSummary(NamedTuple):
    """An entity's summary before arrival times are added, with its final message's topic if any."""

    line: EntitySummary
    last: str | None = None
    ended_at: str | None = None


class ReadModel:
    """The known state of a deployment, modified only by `apply` and `expire`.

    Attributes:
        time: The time of the latest `apply` or `expire`, in Unix seconds.
        trainers: The digests of the built-in training guests, with this release's first.
    """

    def __init__(
        self,
        kept_s: float = RETENTION_S,
        *,
        keeps_read: bool = False,
        trainers: tuple[str, ...] = (),
    ) -> None:
        """Create an empty read model.

        Args:
            kept_s: How long the broker retains rounds and experiments after they end.
            keeps_read: Whether to cache decoded messages, for callers that display all of them.
            trainers: The value of that attribute, for callers that name an experiment's program.
        """
        self.time = 0.0
        self.trainers = trainers
        self._retention_s = kept_s
        self._retained: dict[str, RetainedMessage] = {}
        self._summaries = {kind: SortedSummaries() for kind in EntityKind}
        self._indexes = {kind: SummaryIndex() for kind in (EntityKind.TASK, EntityKind.ROUND)}
        self._histories: dict[str, DeviceHistory] = {}
        self._curves: dict[str, dict[int, RoundResult]] = {}
        self._derived: dict[str, dict[str, Any]] = {}
        self._phones: dict[str, PhoneLine] = {}
        self._stopped_bridge_boot_id: str | None = None
        self._problem_lists: dict[str, ProblemList] = {}
        self._index = ModelIndex()
        self._lateness: StragglerCounts | None = None
        self._caches_decoded = keeps_read
        self._decoded: dict[str, Message | None] = {}

    def apply(self, received: ReceivedMessage, at: float) -> tuple[EntityChange, ...]:
        """Apply a message and return the resulting changes.

        Args:
            received: A message on one of the topics in `SOURCE_TOPICS`.
            at: Its arrival time, in Unix seconds.
        """
        self.time = at
        message = _message(received)
        payload = b"" if message is None else received.payload.removeprefix(_BOM)
        until = None if received.expiry_s is None else at + received.expiry_s
        before = self._retained.get(received.topic)
        if before is not None and before.payload == payload:
            self._retained[received.topic] = replace(before, until=until, seen=at)
            return ()
        if payload:
            self._retained[received.topic] = RetainedMessage(
                payload, at, until, not received.retain, at
            )
        elif self._retained.pop(received.topic, None) is None:
            return ()
        if not self._caches_decoded:
            self._decoded.clear()
        self._decoded[received.topic] = message
        return tuple(self._on_topic_changed(received.topic))

    def expire(self, at: float, unseen: float = -inf) -> tuple[EntityChange, ...]:
        """Drop the messages that the broker no longer retains, and return the resulting changes.

        Args:
            at: The current time. Messages that have expired by then are dropped.
            unseen: Messages that have not arrived since this time are also dropped.
        """
        self.time = at
        expired = [
            topic
            for topic, retained in self._retained.items()
            if retained.seen < unseen or (retained.until is not None and retained.until <= at)
        ]
        for topic in expired:
            del self._retained[topic]
        return tuple(
            dict.fromkeys(change for topic in expired for change in self._on_topic_changed(topic))
        )

    def redacted(self) -> "ReadModel":
        """Return an independent copy for viewers. Update it with the results of `redact`."""
        # The memo replaces the caches with empty ones, and shares the immutable messages.
        memo = {
            id(self._derived): {},
            id(self._decoded): {},
            id(self._retained): {**self._retained},
        }
        copy = deepcopy(self, memo)
        for topic, retained in self._retained.items():
            expiry_s = None if retained.until is None else retained.until - retained.at
            received = ReceivedMessage(
                topic, retained.payload, not retained.is_live, expiry_s=expiry_s
            )
            if (redacted := redact(received)) != received:
                copy.apply(redacted, retained.at)
                copy._retained[topic] = replace(retained, payload=redacted.payload)  # noqa: SLF001
        copy.time = self.time
        return copy

    def missing_topics(self) -> Iterator[str]:
        """Yield topics that should have a retained message but have not delivered one.

        Some brokers cap the retained messages of a wildcard and drop the rest.
        """
        for topic in self._retained:
            ids = tasks.TELEMETRY.match(topic)
            if (
                ids is not None
                and (presence_topic := tasks.PRESENCE.format(**ids)) not in self._retained
            ):
                yield presence_topic
        for line in self._summaries[EntityKind.EXPERIMENT].descending():
            state = self.read(round_topics.EXPERIMENT_STATE, ExperimentState, line.id)
            done = 0 if state is None else state.rounds_ended
            for number in range(done, max(0, done - RETAINED_ROUNDS), -1):
                topic = format_topic(
                    round_topics.ROUND_COMPLETE, derive_id(line.id, f"{number:04d}")
                )
                if topic not in self._retained:
                    yield topic
            if done > RETAINED_ROUNDS:
                yield from (
                    t for t in round_topics.curve_topics(line.id, done) if t not in self._retained
                )

    @property
    def index(self) -> ModelIndex:
        """The model index, which lists the versions of all models."""
        return self._index

    @property
    def retained(self) -> Mapping[str, RetainedMessage]:
        """The retained messages, by topic."""
        return self._retained

    def summaries(self, kind: EntityKind) -> SortedSummaries:
        """Return the summaries of all objects of a kind, by ID."""
        return self._summaries[kind]

    def unfinished(self, kind: EntityKind) -> Iterator[EntitySummary]:
        """Yield the unfinished entities of one kind, such as tasks; listings show them first."""
        return takewhile(_is_unfinished, self._summaries[kind].descending())

    def child_ids(self, kind: EntityKind, whole: str) -> Collection[str]:
        """Return the ids of an experiment's rounds, or of a round's tasks."""
        return self._indexes[kind].children(whole)

    def tasks_on(self, proplet: str) -> SortedSummaries:
        """Return the tasks of a device."""
        return self._indexes[EntityKind.TASK].tasks_on(proplet)

    def cpu_usage(self, experiment_id: str) -> tuple[int, float]:
        """Return how many tasks of an experiment are known to have run, and their CPU seconds."""
        return self._indexes[EntityKind.TASK].cpu_usage(experiment_id)

    def history(self, proplet: str) -> DeviceHistory:
        """Return the recent state changes and load of a known device."""
        return self._histories[proplet]

    def cached_experiment_value(
        self, experiment_id: str, name: str, make: Callable[[], Derived]
    ) -> Derived:
        """Return a value derived from an experiment, cached until its rounds or versions change.

        Args:
            experiment_id: The experiment, or `ALL_EXPERIMENTS` for a value based on every state.
            name: The cache key.
            make: Computes the value.
        """
        if (
            experiment_id != ALL_EXPERIMENTS
            and experiment_id not in self._summaries[EntityKind.EXPERIMENT]
        ):
            return make()
        values = self._derived.setdefault(experiment_id, {})
        if name not in values:
            values[name] = make()
        value: Derived = values[name]
        return value

    def _invalidate(self, id_: str) -> None:
        """Invalidate the cached values of the experiment that an entity ID belongs to."""
        self._derived.pop(id_.partition(DERIVED_SEPARATOR)[0], None)

    def read(self, topic: Topic, message: type[AnyMessage], id_: str = "") -> AnyMessage | None:
        """Return the decoded message retained on a topic, or None."""
        name = format_topic(topic, id_)
        retained = self._retained.get(name)
        if retained is None:
            return None
        cached = self._decoded.get(name)
        return (
            cached if isinstance(cached, message) else message.model_validate_json(retained.payload)
        )

    def require_message(self, topic: Topic, message: type[AnyMessage], id_: str) -> AnyMessage:
        """Return the retained message of a known entity; the message must exist."""
        decoded = self.read(topic, message, id_)
        assert decoded is not None
        return decoded

    def problem_lists(self, topic: Topic) -> list[ProblemList]:
        """Return the list of open problems of each owner that publishes on a topic."""
        lists = self._problem_lists
        return [lists[name] for name in sorted(lists) if topic.match(name) is not None]

    def names(self, kind: EntityKind) -> list[str]:
        """Return the IDs of all objects of a kind in natural order: pi-9 before pi-10."""
        return [line.id for line in sorted(self._summaries[kind].values(), key=_by_name)]

    def proplet(self, id_: str) -> dict[str, Any]:
        """Return the `Proplet` fields of a listed device."""
        own, labels = self._own_presence(id_), self._operator_labels(id_)
        assert own is not None
        telemetry = self.read(tasks.TELEMETRY, Telemetry, id_)
        state = self.read(tasks.PROPLET_STATE, PropletState, id_)
        fields = proplet_fields(with_operator_labels(own, labels), telemetry, state)
        return {**fields, "owner_labels": own.labels, "operator_labels": labels}

    def presence(self, id_: str) -> Presence | None:
        """Return a device's latest presence with its operator's labels, or None if unknown."""
        own = self._own_presence(id_)
        return own and with_operator_labels(own, self._operator_labels(id_))

    def _operator_labels(self, id_: str) -> Mapping[str, str]:
        message = self.read(tasks.LABELS, OperatorLabels, id_)
        return message.labels if message else {}

    def _own_presence(self, id_: str) -> Presence | None:
        """Return a device's presence. A phone is offline while its bridge is (PHONE-060)."""
        own = self._reported_presence(id_)
        if own and id_ in self._phones and own.boot_id == self._stopped_bridge_boot_id:
            return own.model_copy(update={"status": PresenceStatus.OFFLINE})
        return own

    def _reported_presence(self, id_: str) -> Presence | None:
        """Return a device's presence, or the manager's copy if the broker lost it or its will."""
        presence = self.read(tasks.PRESENCE, Presence, id_)
        state = self.read(tasks.PROPLET_STATE, PropletState, id_)
        if state is None:
            return presence
        if format_topic(tasks.TELEMETRY, id_) in self._retained:
            return presence or state.card
        if presence is None:
            return state.card.model_copy(update={"status": PresenceStatus.OFFLINE})
        is_stale = (
            presence.status is PresenceStatus.ONLINE and state.status is PresenceStatus.OFFLINE
        )
        return state.card if is_stale else presence

    def task(self, id_: str) -> TaskState:
        """Return the state of a listed task."""
        return self.require_message(tasks.STATE, TaskState, id_)

    def task_blocker(self, task: TaskState) -> Blocker | None:
        """Return the reason a task is blocked on its device or failed there, or None."""
        device = self._summaries[EntityKind.PROPLET].get(task.proplet or "")
        is_next = device is not None and task.state is TaskStatus.DISPATCHED
        others = self._busy_with(task) if is_next else 0
        return task_blockers.task_blocker(task, None if device is None else device.waits, others)

    def transfer(self, task: TaskState) -> TransferProgress | None:
        """Return the long download or upload that a task is in the middle of, or None.

        Its rate is 0 while the device is offline.
        """
        telemetry = self.read(tasks.TELEMETRY, Telemetry, task.proplet or "")
        reported = telemetry.transfers if telemetry else None
        transfer = largest_by_task(reported or ()).get(task.task_id)
        if transfer is None or transfer.bytes >= transfer.total:
            return None
        is_upload = transfer.direction is TransferDirection.UPLOAD
        if task.state not in (_UPLOADING if is_upload else (TaskStatus.DISPATCHED,)):
            return None
        device = self._summaries[EntityKind.PROPLET].get(task.proplet or "")
        is_online = device is not None and device.status == _ONLINE
        return transfer if is_online else transfer.model_copy(update={"rate": 0})

    def _busy_with(self, task: TaskState) -> int:
        """Return how many tasks run on a task's device if it is at capacity, otherwise 0."""
        presence = self.presence(task.proplet or "")
        assert presence is not None
        slots = 1 if presence.proplet_id in self._phones else presence.slots
        held = (self._summaries[EntityKind.TASK].get(task_id) for task_id in presence.unfinished)
        running = sum(line is not None and line.status == TaskStatus.RUNNING for line in held)
        return running if slots is not None and running >= slots else 0

    def round(self, id_: str) -> Round:
        """Return the state and outcome of a listed round."""
        state = self.read(round_topics.ROUND_STATE, RoundState, id_)
        return Round(id_, state, self.read(round_topics.ROUND_COMPLETE, RoundComplete, id_))

    def curve_points(self, experiment_id: str) -> Iterator[tuple[int, RoundResult]]:
        """Yield the number and result of each of an experiment's rounds, in order."""
        state = self.read(round_topics.EXPERIMENT_STATE, ExperimentState, experiment_id)
        parts = round_topics.curve_topics(experiment_id, state.rounds_ended + 1) if state else ()
        for topic in parts:
            yield from self._curves.get(topic, {}).items()

    def straggler_counts(self) -> StragglerCounts:
        """Return straggler statistics for the most recent rounds that produced a model."""
        if self._lateness is None:
            rounds = self._summaries[EntityKind.ROUND].descending()
            completed = (line for line in rounds if line.status == RoundStatus.COMPLETED)
            last = islice(completed, RECENT_ROUNDS)
            outcomes = (
                self.read(round_topics.ROUND_COMPLETE, RoundComplete, line.id) for line in last
            )
            self._lateness = count_stragglers(
                outcome for outcome in outcomes if outcome is not None
            )
        return self._lateness

    def _on_topic_changed(self, topic: str) -> Iterator[EntityChange]:
        """Update the summaries after a topic has changed, and yield the changes."""
        source, kind, id_ = _source(topic)
        if source is round_topics.MODEL_INDEX:
            yield from self._on_index_changed()
        elif source is phones.PHONES:
            yield from self._on_phones_changed()
        elif source is phones.CARD:
            yield from self._on_bridge_changed()
        elif source is round_topics.EXPERIMENT_CURVE:
            yield from self._on_curve_changed(topic, id_)
        elif source is not None and source.payload is ProblemList:
            yield from self._on_problems_changed(source, id_)
        elif kind is not None:
            yield from self._refresh(kind, id_, self._retained.get(topic))

    def _refresh(
        self, kind: EntityKind, id_: str, message: RetainedMessage | None
    ) -> Iterator[EntityChange]:
        """Rebuild an object's summary and yield the changes."""
        before, line = self._summaries[kind].get(id_), self._build_summary(kind, id_, message)
        if kind is EntityKind.ROUND and (line is None or line.result is not None):
            self._lateness = None
        if line is not None:
            self._summaries[kind].put(line)
        elif not self._summaries[kind].remove(id_):
            return
        if (belonging := self._indexes.get(kind)) is not None:
            belonging.replace(before, line)
        if kind is EntityKind.EXPERIMENT:
            self._derived.pop(ALL_EXPERIMENTS, None)
        if kind is EntityKind.EXPERIMENT or any(
            summary and summary.result for summary in (before, line)
        ):
            self._invalidate(id_)
        yield EntityChange(kind, id_)
        if kind is EntityKind.PROPLET:
            yield from self._on_device_changed(id_, before, line)

    def _on_device_changed(
        self, id_: str, before: EntitySummary | None, line: EntitySummary | None
    ) -> Iterator[EntityChange]:
        """Update a device's history, and yield its unfinished tasks if they may look different."""
        if line is None:
            del self._histories[id_]
            return
        telemetry = self.read(tasks.TELEMETRY, Telemetry, id_) if line.status == _ONLINE else None
        history = self._histories.setdefault(id_, DeviceHistory())
        history.record(line, self.time, None if telemetry is None else telemetry.load)
        if line.waits != (before and before.waits) or (telemetry and telemetry.transfers):
            held = takewhile(_is_unfinished, self.tasks_on(id_).descending())
            yield from (
                EntityChange(EntityKind.TASK, task.id) for task in islice(held, _MAX_BLOCKED_TASKS)
            )

    def _on_phones_changed(self) -> Iterator[EntityChange]:
        """Yield a change for each phone whose entry in the iOS bridge's state has changed."""
        before, state = self._phones, self.read(phones.PHONES, PhonesState) or PhonesState()
        self._phones = {phone.device: phone for phone in state.phones}
        for name in sorted({*before, *self._phones}):
            if before.get(name) != self._phones.get(name):
                yield from self._refresh(EntityKind.PROPLET, name, None)

    def _on_bridge_changed(self) -> Iterator[EntityChange]:
        """Yield a change for each phone if their bridge has stopped or returned."""
        card = self.read(phones.CARD, BridgeCard)
        stopped = card.boot_id if card and card.status is BridgeStatus.OFFLINE else None
        if stopped != self._stopped_bridge_boot_id:
            self._stopped_bridge_boot_id = stopped
            for name in sorted(self._phones):
                yield from self._refresh(EntityKind.PROPLET, name, None)

    def _on_problems_changed(self, topic: Topic, owner: str) -> Iterator[EntityChange]:
        """Yield a change for each entity that has a problem in a list, or had one before."""
        name = format_topic(topic, owner)
        before = self._problem_lists.get(name, ProblemList())
        after = self._problem_lists[name] = self.read(topic, ProblemList, owner) or ProblemList()
        problems = (*before.problems, *after.problems)
        subjects = {(PROBLEM_SUBJECTS.get(problem.kind), problem.subject) for problem in problems}
        for kind, id_ in subjects:
            if kind is not None and id_ in self._summaries[kind]:
                yield EntityChange(kind, id_)

    def _on_curve_changed(self, topic: str, experiment_id: str) -> Iterator[EntityChange]:
        """Decode and cache part of a learning curve, since experiment listings need every point."""
        retained = self._retained.get(topic)
        if retained is None:
            del self._curves[topic]
        else:
            points = ExperimentCurve.model_validate_json(retained.payload).points
            self._curves[topic] = {point.round: RoundResult.of(point) for point in points}
        self._invalidate(experiment_id)
        if experiment_id in self._summaries[EntityKind.EXPERIMENT]:
            yield EntityChange(EntityKind.EXPERIMENT, experiment_id)

    def _on_index_changed(self) -> Iterator[EntityChange]:
        """Yield a change for each model whose entries in the model index have changed."""
        before = self._index.models
        self._index = self.read(round_topics.MODEL_INDEX, ModelIndex) or ModelIndex()
        after = self._index.models
        for name in sorted({*before, *after}):
            if before.get(name) == after.get(name):
                continue
            old, new = (
                {version.version: version for version in models[name].versions}
                if name in models
                else {}
                for models in (before, after)
            )
            for number, version in (*old.items(), *new.items()):
                if old.get(number) != new.get(number):
                    self._invalidate(version.publish_id)
            if name in after and all(v.architecture != "dictionary" for v in new.values()):
                self._summaries[EntityKind.MODEL].put(EntitySummary(name, str(after[name].latest)))
            else:
                self._summaries[EntityKind.MODEL].remove(name)
            yield EntityChange(EntityKind.MODEL, name)

    def _build_summary(
        self, kind: EntityKind, id_: str, message: RetainedMessage | None
    ) -> EntitySummary | None:
        """Build an object's summary, or return None if no message shows that it exists."""
        sketch = self._draft(kind, id_)
        if sketch is None:
            return None
        before = self._summaries[kind].get(id_)
        happened = message.at if message is not None and message.is_live else None
        line, last, stated_end = sketch
        return replace(
            line,
            ended_at=self._find_end(kind, last, stated_end),
            began_at=happened if before is None else before.began_at,
            since=line.since
            or (before.since if before and before.status == line.status else happened),
        )

    def _draft(self, kind: EntityKind, id_: str) -> _DraftSummary | None:
        """Extract the fields that listings need from an object's messages."""
        if kind is EntityKind.PROPLET and (presence := self.presence(id_)):
            return _DraftSummary(self._device_summary(id_, presence))
        if kind is EntityKind.TASK and (task := self.read(tasks.STATE, TaskState, id_)):
            last = format_topic(tasks.STATE, id_) if task.state.final else None
            end = self._stated_end(last, task.since)
            return _DraftSummary(EntitySummary.of_task(id_, task), last, end)
        if kind is EntityKind.SCHEDULE and (
            schedule := self.read(tasks.SCHEDULE_STATE, ScheduleState, id_)
        ):
            return _DraftSummary(EntitySummary(id_, "paused" if schedule.paused else "planned"))
        if kind is EntityKind.EXPERIMENT and (
            experiment := self.read(round_topics.EXPERIMENT_STATE, ExperimentState, id_)
        ):
            last = (
                format_topic(round_topics.EXPERIMENT_STATE, id_) if experiment.state.final else None
            )
            return _DraftSummary(EntitySummary(id_, experiment.state), last, experiment.end_time)
        if kind is EntityKind.ROUND:
            return self._draft_round(id_)
        return None

    def _device_summary(self, id_: str, presence: Presence) -> EntitySummary:
        """Build a device's summary, taking the time of its last status change from the manager."""
        state = self.read(tasks.PROPLET_STATE, PropletState, id_)
        since = state.since if state is not None and state.status == presence.status else None
        telemetry = self.read(tasks.TELEMETRY, Telemetry, id_)
        return EntitySummary(
            id_,
            presence.status,
            since=unix_seconds(since) if since else None,
            waits=task_blockers.device_blocker(presence, telemetry, state, self._phones.get(id_)),
        )

    def _draft_round(self, id_: str) -> _DraftSummary | None:
        if outcome := self.read(round_topics.ROUND_COMPLETE, RoundComplete, id_):
            last = format_topic(round_topics.ROUND_COMPLETE, id_)
            summary = EntitySummary(id_, outcome.outcome, result=RoundResult.of(outcome))
            return _DraftSummary(summary, last, self._stated_end(last, outcome.end_time))
        state = self.read(round_topics.ROUND_STATE, RoundState, id_)
        if state is None:
            return None
        last_state = format_topic(round_topics.ROUND_STATE, id_) if state.state.final else None
        return _DraftSummary(EntitySummary(id_, state.state), last_state)

    def _stated_end(self, last: str | None, stated: str | None) -> str | None:
        """Return a final message's own end time, unless its live arrival is more precise."""
        return None if last is None or self._retained[last].is_live else stated

    def _find_end(self, kind: EntityKind, last: str | None, stated: str | None) -> float:
        """Return an entity's stated end time, or else estimate it from its message's expiry."""
        with suppress(ValueError):
            return unix_seconds(stated or "")
        kept_s = RETENTION_S if kind is EntityKind.TASK else self._retention_s
        if last is None:
            return inf
        retained = self._retained[last]
        return retained.at if retained.until is None else min(retained.at, retained.until - kept_s)


def redact(received: ReceivedMessage) -> ReceivedMessage:
    """Return a message as a viewer may read it, without anything that a task printed."""
    payload = redact_payload(_REDACTED_TOPICS, received.topic, received.payload)
    if payload is None or payload == received.payload:
        return received
    return replace(received, payload=payload)


def _is_unfinished(line: EntitySummary) -> bool:
    return line.ended_at == inf


def _by_name(line: EntitySummary) -> tuple[NaturalKey, str]:
    return line.sort_key[1:]


@lru_cache(maxsize=8)
def _source(name: str) -> tuple[Topic | None, EntityKind | None, str]:
    """Return the topic template that a topic matches, and the kind and ID of its entity."""
    for topic, kind in SOURCE_TOPICS:
        ids = topic.match(name)
        if ids is not None:
            return topic, kind, next(iter(ids.values()), "")
    return None, None, ""


def _message(received: ReceivedMessage) -> Message | None:
    """Decode a message; return None if it is cleared, corrupt or from an incompatible version."""
    topic, _, _ = _source(received.topic)
    try:
        return topic.payload.decode(received.payload) if topic and topic.payload else None
    except RejectedError:
        return None


def format_topic(topic: Topic, id_: str = "") -> str:
    """Fill an object's ID into a topic template, whatever the placeholder is called."""
    return id_.join(_split_template(topic.template))


@cache
def _split_template(template: str) -> list[str]:
    return re.split(r"\{\w+\}", template)
