"""Device speed estimates, learned from rounds that assign training steps.

They are based on task run times, which secure aggregation does not hide.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.pending_changes import Kind
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.participants import Participant
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import (
    MAX_PARTICIPANTS,
    MAX_STEPS,
    RoundStart,
    Speed,
    Speeds,
    Work,
)
from roost.protocol.round.planning import device_speeds
from roost.protocol.round.topics import SPEEDS
from roost.protocol.task.state import TaskStatus
from roost.wire.message import MAX_SECONDS
from roost.wire.name_lists import abbreviate_names

KIND: Final[Kind["PublishedDeviceSpeeds"]] = Kind("speeds")
MAX_SPEED_RECORDS: Final = 20
_OVERRUN_FACTOR: Final = 1.5


@dataclass(frozen=True, slots=True)
class PublishedDeviceSpeeds:
    """The published device speeds for one program and model, and when they were published."""

    payload: str
    at: float


def load_speeds(changes: StateChanges, name: str) -> dict[str, Speed]:
    """Return the speed of each device for the program and model that `name` identifies."""
    stored = changes.get(KIND, name)
    return dict(Speeds.decode(stored.payload.encode()).devices) if stored else {}


def record_assigned_steps(context: RoundContext, start: RoundStart) -> None:
    """Record each participant's assigned steps, since its update may count in a later round."""
    steps, scales = start.steps or {}, start.update_scales or {}
    for proplet_id in start.participants:
        if proplet_id in steps and not context.round.is_evaluation:
            context.update_participant(
                proplet_id, steps=steps[proplet_id], update_scale=scales.get(proplet_id)
            )


def update_speeds(context: RoundContext) -> dict[str, Work] | None:
    """Update the speed estimates from a finished round, and return the work done by each device.

    Return None if the round assigned no steps.
    """
    assigned = list(_participants_with_steps(context))
    if not assigned or not context.start_payload:
        return None
    start = RoundStart.decode(context.start_payload.encode())
    name, work_s, work = device_speeds.speed_record_key(start), start.work_s, {}
    devices = load_speeds(context.changes, name)
    for proplet_id, participant in assigned:
        taken, seconds = (
            _steps_taken(context, proplet_id, participant),
            _run_time_s(context, proplet_id),
        )
        # A task that was cancelled early may have been about to finish.
        is_slow = taken is None and work_s is not None and (seconds or 0) >= work_s / 2
        if seconds is not None and (taken or is_slow):
            before = devices.pop(proplet_id, None)
            steps = taken or participant.steps
            devices[proplet_id] = device_speeds.update_speed(
                before, steps, seconds, finished=bool(taken)
            )
        work[proplet_id] = Work(
            steps=participant.steps,
            update_scale=participant.update_scale if taken != 0 else None,
            taken=taken,
            seconds=seconds,
            next_steps=device_speeds.estimate_steps(devices.get(proplet_id), work_s)
            if work_s
            else None,
        )
    _store_speeds(context, name, dict(list(devices.items())[-MAX_PARTICIPANTS:]))
    return work


def step_budget_warning(context: RoundContext) -> str | None:
    """Return a warning if devices ignored their assigned training steps or were far too slow.

    The warning includes advice. Return None if there is nothing to warn about.
    """
    assigned = list(_participants_with_steps(context))
    ignoring = [name for name, record in assigned if _steps_taken(context, name, record) == 0]
    if ignoring:
        return (
            f"{abbreviate_names(ignoring)} ignored the assigned steps. "
            "A script must call "
            "`fl.batches(loader)` or `fl.steps(n)`; otherwise upgrade the guest, roost.train or "
            "the manager's federated-learning.toml"
        )
    single = [name for name, record in assigned if record.steps == 1 and record.accepted]
    work_s = RoundStart.decode(context.start_payload.encode()).work_s if single else None
    slow = [
        name
        for name in single
        if work_s and (_run_time_s(context, name) or 0) > _OVERRUN_FACTOR * work_s
    ]
    if slow:
        return (
            f"a single step on {abbreviate_names(slow)} took far longer than "
            f"{work_s:g} s, including task overhead; increase --work"
        )
    return None


def _participants_with_steps(context: RoundContext) -> Iterator[tuple[str, Participant]]:
    return (
        (name, participant) for name, participant in context.participants() if participant.steps
    )


def _steps_taken(context: RoundContext, proplet_id: str, participant: Participant) -> int | None:
    """Return the steps that a participant took, 0 if it reported none, or None if unfinished."""
    if participant.accepted is not None and not context.round.policy.is_summed:
        return int(min(max(0, participant.accepted.metrics.get("steps", 0)), MAX_STEPS))
    task = context.task(proplet_id)
    succeeded = task is not None and task.status is TaskStatus.SUCCEEDED
    return participant.steps if participant.accepted or succeeded else None


def _run_time_s(context: RoundContext, proplet_id: str) -> float | None:
    """Return a task's run time in seconds, extrapolated if its final state has not arrived yet."""
    task = context.task(proplet_id)
    if task is None or task.run_time_s is None:
        return None
    since = 0.0 if task.status.final else max(0.0, context.at - task.at)
    return round(min(task.run_time_s + since, MAX_SECONDS), 3)


def _store_speeds(context: RoundContext, name: str, devices: dict[str, Speed]) -> None:
    changes, payload = context.changes, Speeds(devices=devices).encode()
    changes.put(KIND, name, PublishedDeviceSpeeds(payload.decode(), context.at))
    changes.emit(Publish(SPEEDS.format(name=name), payload, retain=True))
    stored = changes.all(KIND)
    for old in sorted(stored, key=lambda key: stored[key].at)[:-MAX_SPEED_RECORDS]:
        changes.put(KIND, old, None)
        changes.emit(Publish(SPEEDS.format(name=old), retain=True))
