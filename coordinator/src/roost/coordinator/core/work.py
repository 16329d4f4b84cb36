"""What rounds that give steps learn about the speed of their devices.

It comes from how long tasks ran, which a private sum does not hide.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from roost.chassis.effects import Publish
from roost.coordinator.core.changes import Changes
from roost.coordinator.core.participants import Participant
from roost.coordinator.core.round_context import RoundContext
from roost.protocol.round import speeds
from roost.protocol.round.messages import (
    MAX_PARTICIPANTS,
    MAX_STEPS,
    RoundStart,
    Speed,
    Speeds,
    Work,
)
from roost.protocol.round.topics import SPEEDS
from roost.protocol.task.state import TaskStatus
from roost.wire.message import MAX_SECONDS
from roost.wire.names import some

KIND: Final = "speeds"
KEPT: Final = 20
_SHOWN: Final = 5
_TOO_LONG: Final = 1.5


@dataclass(frozen=True, slots=True)
class KnownSpeeds:
    """The speeds of one name as they were told, and when."""

    payload: str
    at: float


def known(changes: Changes, name: str) -> dict[str, Speed]:
    """Return how fast devices are with one program and model."""
    stored: KnownSpeeds | None = changes.get(KIND, name)
    return dict(Speeds.decode(stored.payload.encode()).devices) if stored else {}


def give(context: RoundContext, start: RoundStart) -> None:
    """Note each participant's steps: its update may count in a later round."""
    steps, scales = start.steps or {}, start.update_scales or {}
    for who in start.participants:
        if who in steps and not context.round.measures:
            context.change_participant(who, steps=steps[who], update_scale=scales.get(who))


def learn(context: RoundContext) -> dict[str, Work] | None:
    """Judge the devices of a round that has ended; return how they did, if they got steps."""
    given = list(_given(context))
    if not given or not context.start:
        return None
    start = RoundStart.decode(context.start.encode())
    name, work_s, work = speeds.name_of(start), start.work_s, {}
    devices = known(context.changes, name)
    for who, participant in given:
        taken, seconds = _taken(context, who, participant), _seconds(context, who)
        # Who was cut off early may have been about to finish.
        is_slow = taken is None and work_s is not None and (seconds or 0) >= work_s / 2
        if seconds is not None and (taken or is_slow):
            before = devices.pop(who, None)
            steps = taken or participant.steps
            devices[who] = speeds.judged(before, steps, seconds, finished=bool(taken))
        work[who] = Work(
            steps=participant.steps,
            update_scale=participant.update_scale if taken != 0 else None,
            taken=taken,
            seconds=seconds,
            next_steps=speeds.steps_in(devices.get(who), work_s) if work_s else None,
        )
    _keep(context, name, dict(list(devices.items())[-MAX_PARTICIPANTS:]))
    return work


def doubts(context: RoundContext) -> str | None:
    """Say whose work does not fit the round, and what to do."""
    given = list(_given(context))
    deaf = [who for who, each in given if _taken(context, who, each) == 0]
    if deaf:
        return (
            f"{some(deaf, _SHOWN)} did not take the steps that the round gave. A script has to ask "
            "for them, with `fl.batches(loader)` or `fl.steps(n)`; else the guest, roost.train or "
            "the manager's federated-learning.toml is of an earlier release"
        )
    single = [who for who, each in given if each.steps == 1 and each.accepted]
    work_s = RoundStart.decode(context.start.encode()).work_s if single else None
    slow = [who for who in single if work_s and (_seconds(context, who) or 0) > _TOO_LONG * work_s]
    if slow:
        return (
            f"a single step took {some(slow, _SHOWN)} far longer than {work_s:g} s, with what a "
            "task costs anyway: give more time with --work"
        )
    return None


def _given(context: RoundContext) -> Iterator[tuple[str, Participant]]:
    return ((who, each) for who, each in context.participants() if each.steps)


def _taken(context: RoundContext, who: str, participant: Participant) -> int | None:
    """Return how many steps a participant took; 0: it does not say; None: it did not finish."""
    if participant.accepted is not None and not context.round.policy.is_summed:
        return int(min(max(0, participant.accepted.metrics.get("steps", 0)), MAX_STEPS))
    task = context.task(who)
    succeeded = task is not None and task.status is TaskStatus.SUCCEEDED
    return participant.steps if participant.accepted or succeeded else None


def _seconds(context: RoundContext, who: str) -> float | None:
    """Return how long a participant's task ran. Its update may have come before its last state."""
    task = context.task(who)
    if task is None or task.ran_s is None:
        return None
    since = 0.0 if task.status.final else max(0.0, context.at - task.at)
    return round(min(task.ran_s + since, MAX_SECONDS), 3)


def _keep(context: RoundContext, name: str, devices: dict[str, Speed]) -> None:
    changes, payload = context.changes, Speeds(devices=devices).encode()
    changes.put(KIND, name, KnownSpeeds(payload.decode(), context.at))
    changes.emit(Publish(SPEEDS.format(name=name), payload, retain=True))
    stored = changes.all(KIND)
    for old in sorted(stored, key=lambda each: stored[each].at)[:-KEPT]:
        changes.put(KIND, old, None)
        changes.emit(Publish(SPEEDS.format(name=old), retain=True))
