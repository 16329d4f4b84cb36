"""The state changes and effects that accumulate while the manager handles one event."""

from collections import defaultdict
from collections.abc import Container
from dataclasses import replace
from typing import Final, TypeVar

from roost.chassis import pending_changes
from roost.chassis.core import StateView
from roost.chassis.effects import ClearTimer, Publish
from roost.chassis.pending_changes import Kind
from roost.manager.core.bindings.model import Bindings
from roost.manager.core.placement import capacity, task_queues
from roost.manager.core.placement.proplet import LINK, PROPLET, BrokerLink, Proplet
from roost.manager.core.placement.wait_reasons import FleetSnapshot
from roost.manager.core.states import (
    COMPONENT,
    DECLARATION,
    ENDED,
    INACTIVE_MEMBER,
    KNOWN_PROPLET,
    MEMBER_COUNTS,
    PENDING_START,
    REQUEST,
    SINGLETON_ID,
    TASK,
    TASKS_BY_PROPLET,
    WAITING,
    Declaration,
    InactiveMember,
)
from roost.manager.core.task.effects import advance_task, state_message
from roost.manager.core.task.group import MemberEnded
from roost.manager.core.task.model import Task, TaskEvent, compact_ended_task, request_for_rerun
from roost.protocol.task.state import TaskStatus
from roost.wire.purposes import PurposeCatalog

BINDINGS: Final[Kind[Bindings]] = Kind("bindings")
START_TIMER: Final = "start "
MAX_TASKS: Final = 100_000
NO_PURPOSES: Final = PurposeCatalog()
GROUPS: Final = " groups"
"""The pseudo-proplet under which group tasks are indexed, since they do not run anywhere."""
_NOT_CONNECTED: Final = BrokerLink(up=False, since=0.0)
_State = TypeVar("_State")


class ManagerChanges(pending_changes.TypedChanges):
    """The new states and effects of one event; also maintains the task indexes and queues.

    Attributes:
        max_tasks: The maximum number of open tasks.
        counted_from: The base for the numbers of attempts that start now.
        alert_after_s: Seconds a device is offline before an alert; None disables alerts.
        generated_acl: Whether the broker enforces the ACL that Roost generates.
        start_window: The maximum number of unanswered start requests, or 0 for no limit.
        max_proplets: The maximum number of known proplets, or None for the default.
        topic_prefix: The prefix of all topics, which counts toward the size of a packet.
        purposes: The release's catalog, which lists the guests that replace released ones.
        freed: Proplets that may have capacity for queued tasks, and since when.
        changed_proplets: Proplets that changed by more than a heartbeat, in order.
        changed_services: Ids of the long-running tasks that changed, in order.
    """

    def __init__(
        self,
        view: StateView,
        max_tasks: int = MAX_TASKS,
        counted_from: int = 0,
        alert_after_s: float | None = None,
        *,
        generated_acl: bool = False,
        start_window: int = 0,
        max_proplets: int | None = None,
        topic_prefix: str = "",
        purposes: PurposeCatalog = NO_PURPOSES,
    ) -> None:
        super().__init__(view)
        self.alert_after_s, self.generated_acl = alert_after_s, generated_acl
        self.max_tasks, self.counted_from = max_tasks, counted_from
        self.start_window, self.purposes = start_window, purposes
        self.max_proplets, self.topic_prefix = max_proplets, topic_prefix
        self.freed: dict[str, float] = {}
        self.changed_proplets: dict[str, None] = {}
        self.changed_services: dict[str, None] = {}
        self._named: dict[int, tuple[tuple[str, ...], frozenset[str]]] = {}
        self._all_proplets: FleetSnapshot | None = None

    def put(self, kind: Kind[_State], id_: str, state: _State | None) -> None:
        """Store an entity, or delete it if ``state`` is None."""
        super().put(kind, id_, state)
        if kind == COMPONENT:
            self._all_proplets = None
            capacity.clear_match_cache(self)
        elif kind == PROPLET:
            self._all_proplets = None
            capacity.update_rank(self, id_)
            self.changed_proplets[id_] = None
        elif kind == KNOWN_PROPLET:
            self.changed_proplets[id_] = None
        elif kind == INACTIVE_MEMBER:
            self.changed_services[id_] = None

    def previous(self, kind: Kind[_State], id_: str) -> _State | None:
        """Return an entity as it was before this event, or None if it did not exist."""
        state: _State | None = self._view.get(kind, id_)
        return state

    def named_proplets(self, names: tuple[str, ...]) -> frozenset[str]:
        """Return a request's list of proplets as a set, which is built once per event."""
        if id(names) not in self._named:
            self._named[id(names)] = names, frozenset(names)
        return self._named[id(names)][1]

    def refresh_proplet(self, proplet: Proplet) -> None:
        """Store a proplet whose placement rank is unchanged."""
        super().put(PROPLET, proplet.id, proplet)
        self._all_proplets = None

    @property
    def bindings(self) -> Bindings:
        """The active workload bindings."""
        bindings = self.get(BINDINGS, SINGLETON_ID)
        return bindings if bindings is not None else Bindings()

    @property
    def link(self) -> BrokerLink:
        """The state of the manager's broker connection."""
        link = self.get(LINK, SINGLETON_ID)
        return link if link is not None else _NOT_CONNECTED

    @property
    def components(self) -> Container[str]:
        """The references of the images that are known to be WebAssembly components."""
        return self.all(COMPONENT)

    def proplet(self, proplet_id: str) -> Proplet | None:
        """Return a proplet's state, or None if it is unknown."""
        return self.get(PROPLET, proplet_id)

    def all_proplets(self, at: float) -> FleetSnapshot:
        """Return a snapshot of all proplets at the event's time."""
        if self._all_proplets is None:
            self._all_proplets = FleetSnapshot(self.all(PROPLET).values(), at, self.components)
        return self._all_proplets

    def count(self, kind: Kind[_State]) -> int:
        """Return how many entities of a kind there were before this event."""
        return len(self._view.all(kind))

    def written(self, kind: Kind[_State]) -> list[tuple[str, _State | None]]:
        """Return the ids and new states of the entities of a kind that this event changed."""
        return list(self._puts[kind].items())

    def removed(self, kind: Kind[_State]) -> list[str]:
        """Return the ids of the entities of a kind that this event has deleted so far."""
        return [id_ for id_, state in self._puts.get(kind, {}).items() if state is None]

    def ended_tasks(self) -> list[Task]:
        """Return the tasks that this event has ended so far."""
        return [state for state in self._puts.get(ENDED, {}).values() if state is not None]

    def changed_tasks(self) -> list[tuple[Task, Task | None]]:
        """Return (before, after) states for each already open task that this event changed.

        ``after`` is None if the task ended.
        """
        pairs = [(self._view.get(TASK, id_), state) for id_, state in self._puts[TASK].items()]
        return [(before, after) for before, after in pairs if before is not None]

    def open_tasks(self) -> list[Task]:
        """Return the tasks that have not ended, oldest first."""
        return list(self.all(TASK).values())

    def tasks_at(self, place: str) -> list[Task]:
        """Return the open tasks that are assigned to a proplet or queued for it alone."""
        return capacity.tasks_at(self, place)

    def rebuild_indexes(self) -> None:
        """Rebuild the indexes of open tasks, which are not persisted."""
        places: defaultdict[str, list[str]] = defaultdict(list)
        for task in self.open_tasks():
            place = _place(task)
            if place is not None:
                places[place].append(task.id)
            if (slot := _in_slot(task)) is not None:
                capacity.adjust_load(self, slot, 1)
            capacity.update_slow_fetch_counts(self, None, task)
            task_queues.update_queue(self, task)
        for place, ids in places.items():
            self.put(TASKS_BY_PROPLET, place, tuple(ids))

    def task(self, task_id: str) -> Task | None:
        """Return an open, ended or dependency-blocked task by id, or None."""
        task: Task | None = self.get(TASK, task_id) or self.get(ENDED, task_id)
        if task is None and (waiting := self.get(WAITING, task_id)) is not None:
            task = waiting.task
        return task

    def proplet_load(self, proplet: str) -> int:
        """Return the number of tasks that a proplet has now; services take no slot (TASK-172)."""
        return capacity.used_slots(self, proplet)

    def advance_task(self, task: Task, event: TaskEvent, *, may_start: bool = True) -> Task:
        """Apply an event to a task, store and return the result, and emit its effects.

        Unless `may_start` is set, a start request among them is omitted.
        """
        after, effects = advance_task(task, event, self.clock_steps)
        self.emit(*(e for e in effects if may_start or not (isinstance(e, Publish) and e.tell)))
        if after is not task:
            place = (_holder(task), _in_slot(task))
            self.store_task(after)
            if place[0] is not None and (_holder(after), _in_slot(after)) != place:
                self.freed[place[0]] = event.at
        if after.status.final and not task.status.final and task.group is not None:
            self._notify_group(task.group, after, event.at)
        return after

    def publish_task_state(self, task: Task, at: float) -> None:
        """Emit a task's retained state message."""
        self.emit(state_message(task, at, self.clock_steps))

    def _notify_group(self, group_id: str, ended: Task, at: float) -> None:
        group = self.get(TASK, group_id)
        if self.get(DECLARATION, group_id) is not None:
            self.deactivate_member(group_id, ended)
        elif group is not None:
            assert ended.request.proplet is not None  # every member is pinned to a proplet
            event = MemberEnded(at, ended.request.proplet, ended.status, ended.reason)
            self.advance_task(group, event)

    def deactivate_member(self, service_id: str, ended: Task) -> None:
        """Record that a declared service's task on one device has ended."""
        is_stopped = ended.status is TaskStatus.CANCELLED
        member = InactiveMember(service_id, ended.request.proplet or "", ended.reason, is_stopped)
        self.put(INACTIVE_MEMBER, ended.id, member)
        if ended.number > self.require(DECLARATION, service_id).last_attempt:
            self.put(DECLARATION, service_id, Declaration(ended.number))

    def _forget_service(self, service_id: str) -> None:
        self.put(MEMBER_COUNTS, service_id, None)
        if self.get(DECLARATION, service_id) is not None:
            self.put(DECLARATION, service_id, None)
            for id_, member in self.all(INACTIVE_MEMBER).items():
                if member.service == service_id:
                    self.put(INACTIVE_MEMBER, id_, None)

    def open_group_members(self, group: Task) -> list[Task]:
        """Return the open member tasks of a group task."""
        return [task for task in self.open_tasks() if task.group == group.id]

    def ended_members(self, group: Task) -> list[Task]:
        """Return the ended member tasks of a group task."""
        return [task for task in self.all(ENDED).values() if task.group == group.id]

    def continue_attempt_numbers(self, task: Task) -> Task:
        """Continue a service's attempt numbering from the ended task with the same id.

        The proplet remembers attempts and ignores a start request for one that it has seen.
        """
        earlier = self.get(ENDED, task.id)
        if earlier is None:
            return task
        self.put(ENDED, task.id, None)
        self.put(REQUEST, task.id, None)
        return replace(task, attempt=earlier.attempt, counted_from=earlier.counted_from)

    def store_task(self, task: Task) -> None:
        """Store a task as open or ended, and update the indexes."""
        before = self.get(TASK, task.id)
        self._move(before, task)
        if task.request.is_service:
            self.changed_services[task.id] = None
            if task.status.final:
                self._forget_service(task.id)
        if task.status.final:
            self.put(TASK, task.id, None)
            self.put(ENDED, task.id, compact_ended_task(task))
            self.put(REQUEST, task.id, request_for_rerun(task))
            if self.get(WAITING, task.id) is not None:
                self.put(WAITING, task.id, None)
        else:
            self.put(TASK, task.id, task)
        awaited = task.status is TaskStatus.DISPATCHED and not task.accepted
        if not awaited and self.get(PENDING_START, task.id) is not None:
            self.put(PENDING_START, task.id, None)
            self.emit(ClearTimer(START_TIMER + task.id))

    def _move(self, before: Task | None, task: Task) -> None:
        """Update the queues, proplet loads and tasks-per-proplet index after a task changes."""
        task_queues.update_queue(self, task)
        capacity.update_slow_fetch_counts(self, before, task)
        slots = (None if before is None else _in_slot(before), _in_slot(task))
        if slots[0] != slots[1]:
            for slot, change in zip(slots, (-1, 1), strict=True):
                if slot is not None:
                    capacity.adjust_load(self, slot, change)
        left = None if before is None else _place(before)
        entered = None if task.status.final else _place(task)
        if left == entered:
            return
        if left is not None:
            ids = self.require(TASKS_BY_PROPLET, left)
            index = ids.index(task.id)
            self.put(TASKS_BY_PROPLET, left, (*ids[:index], *ids[index + 1 :]) or None)
        if entered is not None:
            self.put(
                TASKS_BY_PROPLET, entered, (*(self.get(TASKS_BY_PROPLET, entered) or ()), task.id)
            )


def _place(task: Task) -> str | None:
    """Return the proplet that an open task is assigned or pinned to; None if any may take it."""
    return GROUPS if task.tally is not None else _holder(task) or task.request.proplet


def _in_slot(task: Task) -> str | None:
    """Return the proplet on which a task occupies a run slot, or None."""
    return None if task.request.is_service or task.preparing else _holder(task)


def _holder(task: Task) -> str | None:
    return task.proplet if task.status in (TaskStatus.DISPATCHED, TaskStatus.RUNNING) else None
