"""State machine of a task on a phone: the common agent lifecycle plus phone-specific steps.

It implements the rules from TASK-030 and from PHONE-030 onward.
"""

from dataclasses import replace
from typing import Any, Final

from roost.agent.events import Trigger
from roost.agent.lifecycle import (
    WAITING,
    WORKING,
    Lifecycle,
    Step,
    failed,
    sent_again,
    table,
    tell_accepted,
)
from roost.agent.reports import about, report
from roost.agent.task import Identity, Phase
from roost.chassis.effects import note
from roost.ios_bridge.core.effects import Prepare
from roost.ios_bridge.core.events import PhonePaused, PhoneTrigger, Prepared
from roost.ios_bridge.core.states import HeldForPhone
from roost.protocol.task.report import ReportStatus


def _prepare(held: HeldForPhone, _event: Any, _me: Identity) -> Step:
    """Reserve the phone for this task and request the task's files."""
    assert held.spec is not None
    args = (held.task_id, held.attempt, held.spec, held.deadline)
    return Step(replace(held, phase=Phase.PREPARING), (Prepare(*args, device=held.device),))


def _ready(held: HeldForPhone, event: Prepared, _me: Identity) -> Step:
    image, inputs = event.image, event.inputs
    return Step(replace(held, phase=Phase.READY, image=image, inputs=inputs, sum=event.sum))


def _tell_pause(held: HeldForPhone, event: PhonePaused, me: Identity) -> Step:
    log_entry = note("task.paused", **about(held.task_id, held.device), why=event.why)
    return Step(held, (report(held, me, ReportStatus.PROGRESS, {"paused": event.why}), log_entry))


def _missing(held: HeldForPhone, _event: Any, _me: Identity) -> Step:
    """Assign the task to the phone again, so that it re-uploads the outputs it still has."""
    log_entry = note("outputs.missing", "warning", **about(held.task_id, held.device))
    return Step(replace(held, phase=Phase.RUNNING, outcome=None), (log_entry,))


LIFE: Final = Lifecycle(
    HeldForPhone,
    table(
        {
            Phase.QUEUED: {**WAITING, Trigger.TURN: _prepare},
            Phase.PREPARING: {
                **WAITING,
                PhoneTrigger.PREPARED: _ready,
                PhoneTrigger.UNPREPARED: failed,
            },
            Phase.READY: {**WORKING, Trigger.SAME_START: tell_accepted},
            Phase.RUNNING: {**WORKING, PhoneTrigger.PAUSED: _tell_pause},
            Phase.SENDING: {PhoneTrigger.MISSING: _missing},
            Phase.ENDED: {PhoneTrigger.MISSING: sent_again},
            Phase.RECORDED: {PhoneTrigger.MISSING: sent_again},
        }
    ),
)
"""The transition table of a task that the bridge holds for a phone."""
