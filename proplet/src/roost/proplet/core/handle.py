"""The proplet's core: many tasks, their run slots, the connection, the presence."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import RetryDue, StartArrived, TurnCame, due
from roost.agent.lifecycle import tell_running
from roost.agent.reports import no_room
from roost.agent.task import HeldTask, Identity, Phase
from roost.chassis.core import (
    Connected,
    Decision,
    Disconnected,
    Migration,
    SetAside,
    Started,
    TimerFired,
    View,
)
from roost.chassis.effects import Publish, SetTimer, note
from roost.proplet.core.changes import DRAINING, LINK, OPEN, Changes
from roost.proplet.core.effects import Execute, PutOff, StopGuest, Sweep
from roost.proplet.core.events import (
    BudgetsFound,
    DrainOrdered,
    KeysChanged,
    MountsFound,
    ProgramsFound,
    SaidOffline,
    SharingChanged,
)
from roost.proplet.core.lifecycle import LIFE, is_slow, tell_preparing
from roost.proplet.core.migrations import MIGRATIONS, TASK
from roost.proplet.core.service import is_service
from roost.proplet.core.states import Draining
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, RunningTask
from roost.protocol.task.sums import DeviceKeys

PRESENCE_TIMER: Final = "presence"
BEHIND_S: Final = 0.5
"""So long its presence may not tell of a task: everyone reads it, and most tasks are short."""
MAX_HELD: Final = 10_000
_BUSY: Final = (Phase.RUNNING, Phase.SENDING)
"""What takes a run slot."""
PREPARED_S: Final = 2.0
"""What takes longer to fetch its image and inputs gives its run slot up until it has them."""
MAX_SERVICES: Final = 64
"""Each takes a thread for as long as it stays up, and other tasks shall have theirs."""
MAX_PREPARING: Final = 32
"""So many may wait for images and inputs beside the tasks that run; each takes a thread."""


@dataclass
class PropletCore:
    """All decisions of one proplet.

    Attributes:
        card: Its presence as far as it never changes.
        slots: How many tasks may run at once.
        max_preparing: How many others may be long in preparation.
        keys: Its public keys for private sums at the start, if it has any.
    """

    card: Presence
    slots: int
    max_preparing: int = MAX_PREPARING
    keys: DeviceKeys | None = None
    kinds: Mapping[str, type[Any]] = field(
        default_factory=lambda: {TASK: HeldTask, DRAINING: Draining}
    )
    volatile: frozenset[str] = frozenset({LINK, OPEN})
    migrations: tuple[Migration, ...] = MIGRATIONS
    effects: tuple[type[Any], ...] = (Execute, StopGuest, PutOff, SendOutputs, Discard, Sweep)

    @property
    def me(self) -> Identity:
        """Who reports."""
        return Identity(self.card.proplet_id, self.card.boot_id)

    def handle(self, event: Any, view: View) -> Decision:
        """Decide what one event changes."""
        changes = Changes(view)
        match event:
            case Started():
                _begin(changes)
                return changes.decision()
            case Connected():
                changes.link = replace(changes.link, connected=True, presence=None)
                # Before its presence: then it gets tasks that need them.
                self._show_keys(changes)
                # First: a manager that hears a report before it would not know of a drain.
                self._show_presence(event.at, changes)
                self._say_again(event.at, changes)
            case Disconnected():
                changes.link = replace(changes.link, connected=False)
            case SaidOffline():
                # As if nothing had been said: it is said again below.
                changes.link = replace(changes.link, presence=None)
            case MountsFound() | BudgetsFound() | ProgramsFound():
                changes.link = changes.link.learn(event)
            case SharingChanged(tasks=tasks):
                changes.link = replace(changes.link, sharing=tasks)
            case TimerFired():
                self._on_timer(event, changes)
            case SetAside():
                pass  # the log tells it, and it changes nothing
            case _:
                self._obey(event, changes)
        if not changes.is_empty:
            self._fill_slots(event.at, changes)
            self._show_presence(event.at, changes)
        return changes.decision()

    def _obey(self, event: Any, changes: Changes) -> None:
        match event:
            case DrainOrdered(at=at, drain=drain):
                _drain(changes, at, drain=drain)
            case KeysChanged(keys=keys):
                changes.link = replace(changes.link, keys=keys)
                if changes.link.connected:
                    self._show_keys(changes)
            case StartArrived():
                self._start(event, changes)
            case _:
                self._step(event, changes)

    def _on_timer(self, fired: TimerFired, changes: Changes) -> None:
        """Do what is due; who leaves his run slot unprepared may be one too many of these."""
        if fired.key == PRESENCE_TIMER:
            changes.link = replace(changes.link, is_behind=False)
            self._show_presence(fired.at, changes, at_once=True)
            return
        event = due(fired)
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
        made = LIFE.step(before, event, self.me)
        if made.held != before:
            changes.keep(event.task_id, made.held)
        connected = changes.link.connected
        # Without a broker reports would pile up in memory; they are said when it is back.
        changes.emit(
            *(effect for effect in made.effects if connected or not isinstance(effect, Publish))
        )

    def _show_keys(self, changes: Changes) -> None:
        keys = changes.link.keys or self.keys
        if keys is not None:
            topic = topics.KEYS.format(proplet_id=self.card.proplet_id)
            changes.emit(Publish(topic, keys.encode(), retain=True, durable=False))

    def _say_again(self, at: float, changes: Changes) -> None:
        """Repeat what the broker may have lost, and what could not be said without it."""
        for task_id, held in changes.open().items():
            if held.unanswered:
                self._step(RetryDue(at, task_id), changes)
            elif is_slow(held):
                changes.emit(*tell_preparing(held, None, self.me).effects)
            elif held.service is not None and held.phase.present:
                changes.emit(*tell_running(held, None, self.me).effects)

    def _start(self, event: StartArrived, changes: Changes) -> None:
        if changes.draining and _is_new(event, changes):
            changes.emit(note("start.ignored", "info", "draining", task=event.task_id))
        elif (why := self._why_full(event, changes)) is not None:
            changes.emit(*no_room(event, self.me, why))
        else:
            self._step(event, changes)

    @staticmethod
    def _why_full(event: StartArrived, changes: Changes) -> str | None:
        """Say why a task cannot be taken in; None: it can, or takes the place of an attempt."""
        before = changes.task(event.task_id)
        if before is None and len(changes.all(TASK)) >= MAX_HELD:
            return f"this proplet holds {MAX_HELD} tasks already: wait until some have ended"
        if event.spec.stays_up and (before is None or not is_service(before)):
            services = sum(map(is_service, changes.open().values()))
            if services >= MAX_SERVICES:
                return f"this proplet keeps {MAX_SERVICES} services up already: cancel one first"
        return None

    def _fill_slots(self, at: float, changes: Changes) -> None:
        """Let tasks run in the order of their starts; services take no slot."""
        tasks = changes.open().values()
        limited = [held.phase for held in tasks if not is_service(held)]
        free = self.slots - sum(phase in _BUSY for phase in limited)
        slow = limited.count(Phase.PREPARING)
        queued = [
            held
            for held in tasks
            if held.phase is Phase.QUEUED
            and not held.resting
            and held.deadline > at  # else its timer is due now
        ]
        services = [held for held in queued if is_service(held)]
        # What was put off may well hang, so what has not had its chance goes first.
        others = [held for held in queued if not is_service(held)]
        others.sort(key=lambda held: held.tries)
        for held in (*services, *others[: max(0, free)]):
            # The more are slow, the sooner the next one gets its chance: they may all hang.
            patience_s = PREPARED_S / (1 + slow + held.tries)
            self._step(TurnCame(at, held.task_id, patience_s), changes)

    def _show_presence(self, at: float, changes: Changes, *, at_once: bool = False) -> None:
        """Publish the presence if it is news; which tasks are held may wait a moment."""
        link = changes.link
        card, said = self._present_card(changes), link.presence
        if not link.connected or card == said:
            return
        as_before = said and said.model_copy(update={"running": card.running})
        if at_once or card.draining or card != as_before:
            changes.link = replace(link, presence=card)
            topic = topics.PRESENCE.format(proplet_id=self.card.proplet_id)
            changes.emit(Publish(topic, card.encode(), retain=True, durable=False))
            if card.drain == "drained":
                changes.emit(note("proplet.drained"))
        elif not link.is_behind:
            changes.link = replace(link, is_behind=True)
            changes.emit(SetTimer(PRESENCE_TIMER, at + BEHIND_S, durable=False))

    def _present_card(self, changes: Changes) -> Presence:
        running = tuple(
            RunningTask(
                task_id=task_id,
                attempt=held.attempt,
                service=is_service(held) or None,
                shares=task_id in changes.link.sharing or None,
            )
            for task_id, held in changes.open().items()
        )
        news = {"running": running, "draining": changes.draining}
        return changes.link.describe(self.card).model_copy(update=news)


def _begin(changes: Changes) -> None:
    """Take up what an earlier process left."""
    tasks: Mapping[str, HeldTask] = changes.all(TASK)
    for id_, held in tasks.items():
        if held.phase.present:
            changes.put(OPEN, id_, held)
    changes.emit(*_stop_again(tasks), _sweep(tasks))


def _drain(changes: Changes, at: float, *, drain: bool) -> None:
    if drain == changes.draining:
        return
    changes.drain(Draining(at) if drain else None)
    changes.emit(note("drain.begun" if drain else "drain.ended"))


def _is_new(event: StartArrived, changes: Changes) -> bool:
    held = changes.task(event.task_id)
    return held is None or event.attempt > held.attempt


def _stop_again(tasks: Mapping[str, HeldTask]) -> Iterator[StopGuest]:
    """Yield the stops of attempts whose run may be left in the journal.

    A stop is done at once, the run that it ended a moment later: a process that was killed in
    between would begin the run again, before anything else of its task.
    """
    for task_id, held in tasks.items():
        over = held.attempt if held.phase is Phase.STOPPED else held.attempt - 1
        if over > 0:
            yield StopGuest(task_id, over)


def _sweep(tasks: Mapping[str, HeldTask]) -> Sweep:
    """Return what removes the files of all other attempts than those that are held."""
    held = ((task_id, held.attempt) for task_id, held in tasks.items() if held.spec is not None)
    return Sweep(tuple(held))
