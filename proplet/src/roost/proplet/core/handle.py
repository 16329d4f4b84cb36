"""The proplet's core event handler, which manages tasks, run slots, connection and presence."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any, Final

from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import (
    DEADLINE_TIMER,
    DeadlinePassed,
    GuestStarted,
    RetryDue,
    StartRequested,
    StopRequested,
    TaskScheduled,
    timer_to_event,
)
from roost.agent.lifecycle import report_accepted, report_running
from roost.agent.reports import reject_at_capacity
from roost.agent.task import AgentIdentity, HeldTask, Phase, is_finished
from roost.chassis.core import (
    Connected,
    DeadLettered,
    Decision,
    Disconnected,
    Migration,
    Started,
    StateView,
    TimerFired,
)
from roost.chassis.effects import ClearTimer, Effect, Publish, SetTimer, note
from roost.proplet.core import report_delay
from roost.proplet.core.effects import EndLingering, Execute, PutOff, StopGuest, Sweep
from roost.proplet.core.events import (
    AllowedProgramsReported,
    DataMountsReported,
    DrainRequested,
    FollowUpIgnored,
    MarkedOffline,
    PrivacyBudgetsReported,
    SecureSumKeysChanged,
    SharedStreamsChanged,
    UnreadOutputsChanged,
)
from roost.proplet.core.followed_inputs import stop_attempt
from roost.proplet.core.lifecycle import LIFE, is_awaiting_files, report_preparing
from roost.proplet.core.migrations import MIGRATIONS, TASK
from roost.proplet.core.service_restarts import describe_started, is_service, retry_refused
from roost.proplet.core.state_changes import DRAINING, LINK, OPEN, STARTED, Changes
from roost.proplet.core.states import Draining
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, RunningTask
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.secure_sum.sums import DeviceKeys

PRESENCE_TIMER: Final = "presence"
PRESENCE_DELAY_S: Final = 0.5
"""The delay before the presence lists a task. Every client reads it, and most tasks are short."""
MAX_HELD_TASKS: Final = 10_000
_BUSY: Final = (Phase.RUNNING, Phase.SENDING)
"""The phases that occupy a run slot."""
PREPARE_SLOT_TIMEOUT_S: Final = 2.0
"""A task that takes longer to fetch its image and inputs releases its slot until they arrive."""
MAX_SERVICES: Final = 64
"""Each service holds a thread for its whole lifetime, and other tasks need threads too."""
MAX_PREPARING: Final = 32
"""The maximum number of tasks that fetch images and inputs without a slot. Each uses a thread."""


@dataclass
class PropletCore:
    """The decision logic of one proplet.

    Attributes:
        base_presence: The static part of its presence.
        slots: The maximum number of tasks that run concurrently.
        max_preparing: The maximum number of additional tasks in prolonged preparation.
        keys: Its public secure sum keys at startup, if it has any.
    """

    base_presence: Presence
    slots: int
    max_preparing: int = MAX_PREPARING
    keys: DeviceKeys | None = None
    kinds: Mapping[str, type[Any]] = field(
        default_factory=lambda: {TASK: HeldTask, DRAINING: Draining}
    )
    volatile: frozenset[str] = frozenset({LINK, OPEN, STARTED, report_delay.DELAYED_REPORT})
    dormant: Mapping[str, Callable[[HeldTask], bool]] = field(
        default_factory=lambda: {TASK: is_finished}
    )
    migrations: tuple[Migration, ...] = MIGRATIONS
    effects: tuple[type[Any], ...] = (
        Execute,
        StopGuest,
        EndLingering,
        PutOff,
        SendOutputs,
        Discard,
        Sweep,
    )

    @property
    def identity(self) -> AgentIdentity:
        """The identity used in this proplet's reports."""
        return AgentIdentity(self.base_presence.proplet_id, self.base_presence.boot_id)

    def handle(self, event: Any, view: StateView) -> Decision:
        """Return the state changes and effects for one event."""
        changes = Changes(view)
        match event:
            case Started():
                _restore_tasks(changes)
                return changes.decision()
            case Connected():
                changes.link = replace(changes.link, connected=True, presence=None)
                # Publish the keys before the presence, which attracts tasks that need them.
                self._publish_keys(changes)
                # Publish the presence before any report, so that the manager knows of a drain.
                self._publish_presence(event.at, changes)
                self._resend_reports(event.at, changes)
            case Disconnected():
                report_delay.release_all_reports(changes)  # The session queues them.
                changes.link = replace(changes.link, connected=False)
            case MarkedOffline():
                # Forget the published presence so that it is republished below.
                changes.link = replace(changes.link, presence=None)
            case DataMountsReported() | PrivacyBudgetsReported() | AllowedProgramsReported():
                self._record_device_change(event, changes)
            case SharedStreamsChanged(tasks=tasks):
                changes.link = replace(changes.link, sharing=tasks)
            case TimerFired():
                self._on_timer(event, changes)
            case DeadLettered():
                pass  # a dead-lettered event is already logged and changes nothing
            case _:
                self._dispatch(event, changes)
        if not changes.is_empty:
            self._fill_slots(event.at, changes)
            self._publish_presence(event.at, changes)
        return changes.decision()

    def _dispatch(self, event: Any, changes: Changes) -> None:
        match event:
            case DrainRequested(at=at, drain=drain):
                # The manager reclaims the tasks that a draining proplet has not accepted.
                report_delay.release_all_reports(changes)
                _drain(changes, at, drain=drain)
            case SecureSumKeysChanged(keys=keys):
                changes.link = replace(changes.link, keys=keys)
                if changes.link.connected:
                    self._publish_keys(changes)
            case UnreadOutputsChanged(tasks=tasks):
                changes.link = replace(changes.link, serving=tasks)
            case FollowUpIgnored(task_id=task_id, run_id=run_id, reason=reason):
                changes.emit(note("follow_up.ignored", "info", reason, task=task_id, run=run_id))
            case StartRequested():
                self._start(event, changes)
            case GuestStarted():
                self._step(event, changes)
                changes.mark_started(event.task_id, event.attempt)
            case _:
                self._step(event, changes)

    def _on_timer(self, fired: TimerFired, changes: Changes) -> None:
        """Handle a timer, postponing its task if too many tasks are slow to fetch their files."""
        if fired.key == PRESENCE_TIMER:
            changes.link = replace(changes.link, is_presence_pending=False)
            self._publish_presence(fired.at, changes, at_once=True)
            return
        if fired.key.startswith(report_delay.TIMER_PREFIX):
            task_id = fired.key.removeprefix(report_delay.TIMER_PREFIX)
            _emit(changes, report_delay.release_report(changes, task_id))
            return
        event = timer_to_event(fired)
        before = changes.task(event.task_id)
        self._step(event, changes)
        held = changes.task(event.task_id)
        if held is None or held is before:
            return
        if held.phase is not Phase.PREPARING or is_service(held):
            return
        if changes.preparing() > self.max_preparing:
            changes.emit(PutOff(held.task_id, held.attempt))

    def _step(self, event: Any, changes: Changes) -> None:
        before = changes.task(event.task_id)
        if isinstance(event, GuestStarted) and before and event.attempt < before.attempt:
            # A restart resumed a replaced run. A service's would block its successors forever.
            changes.emit(stop_attempt(event.task_id, event.attempt, before))
        if isinstance(event, StartRequested) and changes.is_starting(event.task_id, event.attempt):
            # The owner's policy may still refuse the image. After a `running` report, the manager
            # would not try another one (TASK-113).
            assert before is not None
            step = report_accepted(before, event, self.identity)
        else:
            step = LIFE.step(before, event, self.identity)
        if before is not None and _ends_lingering(before, step.held):
            changes.emit(StopGuest(before.task_id, before.attempt))
        if _removes_session(before, event):
            changes.emit(StopGuest(event.task_id, event.attempt, ends_session=True))
        effects = report_delay.delay_reports(changes, event, step.effects)
        if step.held != before:
            changes.put_task(event.task_id, step.held)
        _emit(changes, effects)

    @staticmethod
    def _record_device_change(
        event: DataMountsReported | PrivacyBudgetsReported | AllowedProgramsReported,
        changes: Changes,
    ) -> None:
        changes.link = changes.link.updated_with(event)
        # A refusal itself changes the reported consents, so only the terms may cause a retry.
        if isinstance(event, DataMountsReported):
            changes.emit(*retry_refused(changes.open_tasks().values(), event.at))

    def _publish_keys(self, changes: Changes) -> None:
        keys = changes.link.keys or self.keys
        if keys is not None:
            topic = topics.KEYS.format(proplet_id=self.base_presence.proplet_id)
            changes.emit(Publish(topic, keys.encode(), retain=True, durable=False))

    def _resend_reports(self, at: float, changes: Changes) -> None:
        """Resend the reports that the broker may have lost or that were dropped while offline."""
        for task_id, held in changes.open_tasks().items():
            if held.needs_resend:
                self._step(RetryDue(at, task_id), changes)
            elif is_awaiting_files(held):
                changes.emit(*report_preparing(held, None, self.identity).effects)
            elif held.service is not None and held.phase.is_listed:
                changes.emit(*report_running(held, None, self.identity).effects)

    def _start(self, event: StartRequested, changes: Changes) -> None:
        if changes.draining and _is_new(event, changes):
            changes.emit(note("start.ignored", "info", "draining", task=event.task_id))
            return
        if changes.task(event.task_id) is None and not self._make_room(event.at, changes):
            full = f"this proplet already holds {MAX_HELD_TASKS} tasks; wait for some to finish"
            changes.emit(*reject_at_capacity(event, self.identity, full))
        elif (reason := self._why_too_many_services(event, changes)) is not None:
            changes.emit(*reject_at_capacity(event, self.identity, reason))
        else:
            self._step(event, changes)

    def _make_room(self, at: float, changes: Changes) -> bool:
        """Forget the oldest finished tasks until another fits; False if none does (TASK-240)."""
        tasks = changes.all(TASK)  # After a change, this would read every task from disk.
        excess = max(0, len(tasks) + 1 - MAX_HELD_TASKS)
        evicted = list(islice(filter(is_finished, tasks.values()), excess))
        for held in evicted:
            self._step(DeadlinePassed(at, held.task_id), changes)
            changes.emit(ClearTimer(held.timer_key(DEADLINE_TIMER)))
        return len(evicted) == excess

    @staticmethod
    def _why_too_many_services(event: StartRequested, changes: Changes) -> str | None:
        """Return why a task would be one service too many, or None if it would not."""
        before = changes.task(event.task_id)
        if event.spec.is_service and (before is None or not is_service(before)):
            services = sum(map(is_service, changes.open_tasks().values()))
            if services >= MAX_SERVICES:
                return f"this proplet already runs {MAX_SERVICES} services; cancel one first"
        return None

    def _fill_slots(self, at: float, changes: Changes) -> None:
        """Start queued tasks in arrival order, up to the limit on concurrently running tasks.

        Services (long-running tasks) do not count toward the limit. Lingering tasks give up their
        slots if a task has to wait, or if the proplet is draining (SUM-115).
        """
        tasks = changes.open_tasks().values()
        phases = [held.phase for held in tasks if not is_service(held)]
        free_slots = self.slots - sum(phase in _BUSY for phase in phases)
        preparing = phases.count(Phase.PREPARING)
        queued = [
            held
            for held in tasks
            if held.phase is Phase.QUEUED
            and not held.resting
            and held.deadline > at  # otherwise its deadline timer is about to fire
        ]
        services = [held for held in queued if is_service(held)]
        # A deferred task may hang again, so tasks with fewer tries go first.
        others = [held for held in queued if not is_service(held)]
        others.sort(key=lambda held: held.tries)
        if changes.draining or len(others) > max(0, free_slots):
            lingering = filter(_is_lingering, tasks)
            changes.emit(*(EndLingering(held.task_id, held.attempt) for held in lingering))
        for held in (*services, *others[: max(0, free_slots)]):
            # Release the slot sooner when many tasks are slow, since they may all be hanging.
            slot_timeout_s = PREPARE_SLOT_TIMEOUT_S / (1 + preparing + held.tries)
            self._step(TaskScheduled(at, held.task_id, slot_timeout_s), changes)

    def _publish_presence(self, at: float, changes: Changes, *, at_once: bool = False) -> None:
        """Publish the presence if it changed, briefly delaying changes to the task list alone."""
        link = changes.link
        presence, published = self._current_presence(changes), link.presence
        if not link.connected:
            return
        if presence == published:
            if link.is_presence_pending:  # Otherwise the next task would be listed too early.
                changes.link = replace(link, is_presence_pending=False)
                changes.emit(ClearTimer(PRESENCE_TIMER))
            return
        tasks = {"running": presence.running, "serving": presence.serving}
        same_but_tasks = published and published.model_copy(update=tasks)
        if at_once or presence.draining or presence != same_but_tasks:
            changes.link = replace(link, presence=presence)
            topic = topics.PRESENCE.format(proplet_id=self.base_presence.proplet_id)
            changes.emit(Publish(topic, presence.encode(), retain=True, durable=False))
            if presence.drain == "drained":
                changes.emit(note("proplet.drained"))
        elif not link.is_presence_pending:
            changes.link = replace(link, is_presence_pending=True)
            changes.emit(SetTimer(PRESENCE_TIMER, at + PRESENCE_DELAY_S, durable=False))

    def _current_presence(self, changes: Changes) -> Presence:
        running = tuple(
            RunningTask(
                task_id=task_id,
                attempt=held.attempt,
                service=is_service(held) or None,
                shares=task_id in changes.link.sharing or None,
                started=describe_started(held),
            )
            for task_id, held in changes.open_tasks().items()
        )
        changed_fields = {
            "running": running,
            "serving": changes.link.serving or None,
            "draining": changes.draining,
        }
        return changes.link.fill_presence(self.base_presence).model_copy(update=changed_fields)


def _emit(changes: Changes, effects: Iterable[Effect]) -> None:
    """Emit a task's effects. While offline, drop its reports, which would pile up in memory."""
    connected = changes.link.connected
    changes.emit(*(effect for effect in effects if connected or not isinstance(effect, Publish)))


def _restore_tasks(changes: Changes) -> None:
    """Restore the tasks that an earlier process left, and remove the files of other attempts."""
    current_attempts = []
    for task_id, held in changes.all(TASK).items():
        if held.phase.is_listed:
            changes.put(OPEN, task_id, held)
        if held.spec is not None:
            current_attempts.append((task_id, held.attempt))
        changes.emit(*_stop_again(held))
    changes.emit(Sweep(tuple(current_attempts)))


def _drain(changes: Changes, at: float, *, drain: bool) -> None:
    if drain == changes.draining:
        return
    changes.drain(Draining(at) if drain else None)
    changes.emit(note("drain.begun" if drain else "drain.ended"))


def _is_new(event: StartRequested, changes: Changes) -> bool:
    held = changes.task(event.task_id)
    return held is None or event.attempt > held.attempt


def _is_lingering(held: HeldTask) -> bool:
    return held.phase is Phase.SENDING and held.spec is not None and held.spec.lingers


def _ends_lingering(before: HeldTask, after: HeldTask | None) -> bool:
    """Return whether an attempt that may be performing follow-up runs was stopped (SUM-112)."""
    return _is_lingering(before) and (
        after is None or after.attempt != before.attempt or after.phase is Phase.STOPPED
    )


def _removes_session(held: HeldTask | None, event: Any) -> bool:
    """Return whether an event removes a service that reads local topics (STREAM-027)."""
    stream = held.spec.stream if held and held.spec else None
    return (
        held is not None
        and stream is not None
        and bool(stream.local_topics)
        and isinstance(event, StopRequested)
        and event.reason is StopReason.CANCELLED
        and event.attempt >= held.attempt
    )


def _stop_again(held: HeldTask) -> Iterator[StopGuest]:
    """Yield a stop effect for a task's ended attempt, which a restart could otherwise rerun.

    A stop completes immediately, but the run that it ends completes a moment later. If the process
    is killed in between, the next one would restart that run ahead of the task's other effects.
    """
    ended_attempt = held.attempt if held.phase is Phase.STOPPED else held.attempt - 1
    if ended_attempt > 0:
        yield stop_attempt(held.task_id, ended_attempt, held)
