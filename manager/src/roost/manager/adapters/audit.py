"""The manager's audit records: requests, scheduled runs, and the devices and outcomes of tasks."""

import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any, Final

from roost.chassis.audit import (
    ACCEPTED,
    ANONYMOUS,
    BINDING_FILE,
    AuditEntry,
    AuditRecord,
    AuditTask,
    abbreviate_request,
    credit_coordinator,
    find_rejection,
    has_note,
    request_entry,
    root_id,
)
from roost.chassis.core import Decision, StateView
from roost.chassis.effects import Note
from roost.chassis.received_message import ReceivedMessage
from roost.manager.core.changes import BINDINGS
from roost.manager.core.events import LaunchDecided, RequestReceived
from roost.manager.core.schedule_planning import Schedule
from roost.manager.core.states import (
    ENDED,
    HELD_LAUNCH,
    LAUNCH,
    REQUEST,
    SCHEDULE,
    SINGLETON_ID,
    TASK,
    UPDATE,
    WAITING,
)
from roost.manager.core.task.model import Task
from roost.protocol.task import topics
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import TaskStatus

_ACTIONS: Final = {
    topics.LAUNCH: "run task",
    topics.RERUN: "rerun task",
    topics.CANCEL: "cancel task",
    topics.RESEND: "fetch outputs",
    topics.DISCARD: "discard outputs",
    topics.SCHEDULE_SET: "set schedule",
    topics.SCHEDULE_PAUSE: "pause or resume schedule",
    topics.SCHEDULE_RUN: "run schedule",
    topics.SCHEDULE_REMOVE: "remove schedule",
    topics.RELABEL: "label device",
    topics.WORKLOADS_RELOAD: "reload workloads",
}
_ROUTINE: Final = (_ACTIONS[topics.RESEND], _ACTIONS[topics.DISCARD])
"""Requests that services send for every launch. They are recorded only if they name a user."""


def audit(
    event: Any, received: ReceivedMessage | None, decision: Decision, before: StateView
) -> list[AuditRecord]:
    """Return the audit records of one decision. Entries precede the records of their tasks."""
    entries: list[AuditRecord] = []
    tasks: list[AuditRecord] = []
    request = received if isinstance(event, RequestReceived) else _released_request(event, before)
    for (kind, id_), state in decision.puts.items():
        if state is None:
            continue
        if kind in (TASK, ENDED):
            tasks += _task_records(before.get(TASK, id_), state)
        elif kind == LAUNCH:
            entry = _launch_entry(request, id_.rpartition(" ")[2], state.sha256, decision)
            if hosts := _continued_tasks(decision, before):
                entry = replace(entry, mounts=_mounts(host.request for host in hosts))
                launch = _key(entry.subject, state.sha256)
                tasks += (AuditTask(launch, one.id, one.proplet or "", ACCEPTED) for one in hosts)
            entries.append(entry)
        elif kind == SCHEDULE:
            entries += _run_entries(before.get(SCHEDULE, id_), state)
    if request is not None and not entries and (key := _accepted_key(decision)) is not None:
        # A numbered launch has no launch record.
        entry = _launch_entry(request, key, hashlib.sha256(request.payload).hexdigest(), decision)
        entries += () if _is_routine_reading(request, entry, before) else (entry,)
    elif request is not None and not entries:
        entries += _request_entries(request, decision)
    return entries + tasks


def _accepted_key(decision: Decision) -> str | None:
    """Return the key of the launch that a decision accepts, or None if it accepts none."""
    notes = (effect for effect in decision.effects if isinstance(effect, Note))
    return next((dict(n.fields)["key"] for n in notes if n.event == "launch.accepted"), None)


def _continued_tasks(decision: Decision, before: StateView) -> list[Task]:
    """Return the lingering tasks that run the launch which a decision accepts, if any."""
    notes = (effect for effect in decision.effects if isinstance(effect, Note))
    fields = next((dict(n.fields) for n in notes if n.event == "launch.accepted"), {})
    return [before.get(TASK, task_id) for task_id in fields.get("continues", ())]


def _is_routine_reading(received: ReceivedMessage, entry: AuditEntry, before: StateView) -> bool:
    """Return whether a numbered launch names no user, reads no dataset and chose no program."""
    rule = before.get(BINDINGS, SINGLETON_ID).find_launch_rule(received.topic)
    return received.requester is None and not entry.mounts and rule.has_fixed_image


def _released_request(event: Any, before: StateView) -> ReceivedMessage | None:
    """Return the held launch message that an event decides on, or None for any other event."""
    held = before.get(HELD_LAUNCH, event.sha256) if isinstance(event, LaunchDecided) else None
    if held is None:
        return None
    return ReceivedMessage(held.topic, held.payload, requester=held.requester)


def _key(launch_key: str, sha256: str) -> str:
    """Return the key of a launch's entry. The versions of a service share their launch key."""
    return f"{launch_key} {sha256[:16]}"


def _describe(received: ReceivedMessage) -> AuditEntry:
    for topic, action in _ACTIONS.items():
        if (ids := topic.match(received.topic)) is not None:
            return request_entry(received, action, next(iter(ids.values()), ""))
    return request_entry(received, f"launch {received.topic[:200]}")


def _request_entries(received: ReceivedMessage, decision: Decision) -> Iterator[AuditEntry]:
    """Yield the entry of a request that launched nothing, unless it is a repeat or routine."""
    routine = ("launch.repeated", "launch.skipped", "launch.held", "cancel.ignored")
    if has_note(decision, *routine, "order.ignored"):
        return
    entry = _describe(received)
    if has_note(decision, "launch.declined"):
        entry = replace(
            entry, outcome=TaskStatus.CANCELLED.value, detail="declined by its consumer"
        )
    if received.requester is None and entry.action in _ROUTINE:
        return
    if entry.action == _ACTIONS[topics.CANCEL]:
        entry = credit_coordinator(entry, received)
    if entry.action in (*_ROUTINE, _ACTIONS[topics.CANCEL]):
        entry = replace(entry, batch=root_id(entry.subject))
    elif (schedule := decision.puts.get((SCHEDULE, entry.subject))) is not None:
        entry = replace(entry, mounts=_mounts([schedule.request]))
    reason = find_rejection(decision, "order.refused")
    yield entry if reason is None else entry.rejected(reason)


def _launch_entry(
    received: ReceivedMessage | None, key: str, sha256: str, decision: Decision
) -> AuditEntry:
    requests = list(_launched_requests(key, decision))
    entry = AuditEntry("run service", role=BINDING_FILE, sha256=sha256)
    if received is not None:
        entry = _describe(received)
    if requests and (received is None or entry.subject):  # The message does not hold the task.
        entry = replace(entry, request=_abbreviate(requests[0]))
    return replace(
        entry, subject=key, mounts=_mounts(requests), batch=root_id(key), key=_key(key, sha256)
    )


def _launched_requests(key: str, decision: Decision) -> Iterator[TaskRequest]:
    """Yield the task requests of the launch or service update that a decision accepts."""
    for (kind, id_), state in decision.puts.items():
        if state is None or kind not in (TASK, WAITING, ENDED, UPDATE):
            continue
        item = state.task if kind == WAITING else state
        if item.launch is None or item.launch.key != key:
            continue
        stored = decision.puts.get((REQUEST, id_)) if kind == ENDED else None
        yield item.request if stored is None else TaskRequest.model_validate_json(stored)


def _run_entries(before: Schedule | None, after: Schedule) -> Iterator[AuditEntry]:
    """Yield an entry in the name of a schedule's owner if the schedule has launched a run."""
    run, earlier = after.last, before and before.last
    if run is None or (earlier and (earlier.task_id, earlier.at) == (run.task_id, run.at)):
        return
    role = ANONYMOUS if after.requester is None else after.requester.role.value
    yield AuditEntry(
        "scheduled run",
        run.task_id,
        user="" if after.requester is None else after.requester.name,
        role=role if after.file is None else BINDING_FILE,
        topic=topics.SCHEDULE_SET.format(schedule_id=after.id),
        sha256=after.sha256,
        request=_abbreviate(after.request),
        mounts=_mounts([after.request]),
        batch=after.id,
        key=_key(run.task_id, after.sha256),
    )


def _task_records(before: Task | None, task: Task) -> Iterator[AuditTask]:
    """Yield a record if a task is new, was assigned or has ended. A group's members count."""
    if not task.status.final:
        if before is not None and before.attempt == task.attempt:
            if before.launch is not task.launch and before.launch != task.launch:
                yield from _task_record(before, "replaced")
            return
        if task.group is None and task.request.proplets is not None:
            return
    yield from _task_record(task, task.status.value if task.status.final else "unfinished")


def _task_record(task: Task, outcome: str) -> Iterator[AuditTask]:
    if task.launch is not None and task.tally is None:
        key = _key(task.launch.key, task.launch.sha256)
        device = task.proplet or task.request.proplet or ""
        yield AuditTask(key, task.id, device, outcome, task.reason or "")


def _mounts(requests: Iterable[TaskRequest]) -> str:
    names = {mount.removesuffix("?") for request in requests for mount in request.mounts}
    return " ".join(sorted(names))


def _abbreviate(request: TaskRequest) -> str:
    return abbreviate_request(request.model_dump_json(exclude_defaults=True).encode())
