"""State machine of a task on a phone: the common agent lifecycle plus phone-specific steps.

It implements the rules from TASK-030 and from PHONE-030 onward.
"""

from dataclasses import replace
from typing import Any, Final

from roost.agent.events import Trigger
from roost.agent.lifecycle import (
    RUNNING_TRANSITIONS,
    WAITING_TRANSITIONS,
    TaskLifecycle,
    TransitionResult,
    build_transition_table,
    end_attempt,
    finish_resend,
    report_accepted,
)
from roost.agent.reports import build_report, task_log_fields
from roost.agent.task import AgentIdentity, Phase
from roost.chassis.effects import note
from roost.ios_bridge.core.effects import Prepare
from roost.ios_bridge.core.events import PhonePausedTask, PhoneTaskTrigger, TaskFilesPrepared
from roost.ios_bridge.core.states import HeldForPhone
from roost.protocol.task.report import ReportStatus


def _prepare(held: HeldForPhone, _event: Any, _me: AgentIdentity) -> TransitionResult:
    """Reserve the phone for this task and request the task's files."""
    assert held.spec is not None
    args = (held.task_id, held.attempt, held.spec, held.deadline)
    return TransitionResult(
        replace(held, phase=Phase.PREPARING), (Prepare(*args, device=held.device),)
    )


def _ready(held: HeldForPhone, event: TaskFilesPrepared, _me: AgentIdentity) -> TransitionResult:
    image, inputs = event.image, event.inputs
    return TransitionResult(
        replace(held, phase=Phase.READY, image=image, inputs=inputs, sum=event.sum)
    )


def _report_pause(
    held: HeldForPhone, event: PhonePausedTask, me: AgentIdentity
) -> TransitionResult:
    log_entry = note("task.paused", **task_log_fields(held.task_id, held.device), why=event.why)
    return TransitionResult(
        held, (build_report(held, me, ReportStatus.PROGRESS, {"paused": event.why}), log_entry)
    )


def _missing(held: HeldForPhone, _event: Any, _me: AgentIdentity) -> TransitionResult:
    """Assign a task with missing outputs to its phone again, so that the phone re-uploads them."""
    log_entry = note("outputs.missing", "warning", **task_log_fields(held.task_id, held.device))
    return TransitionResult(replace(held, phase=Phase.RUNNING, outcome=None), (log_entry,))


LIFE: Final = TaskLifecycle(
    HeldForPhone,
    build_transition_table(
        {
            Phase.QUEUED: {**WAITING_TRANSITIONS, Trigger.TURN: _prepare},
            Phase.PREPARING: {
                **WAITING_TRANSITIONS,
                PhoneTaskTrigger.PREPARED: _ready,
                PhoneTaskTrigger.UNPREPARED: end_attempt,
                PhoneTaskTrigger.CONSENT_READ: end_attempt,
            },
            Phase.READY: {**RUNNING_TRANSITIONS, Trigger.SAME_START: report_accepted},
            Phase.RUNNING: {**RUNNING_TRANSITIONS, PhoneTaskTrigger.PAUSED: _report_pause},
            Phase.SENDING: {PhoneTaskTrigger.MISSING: _missing},
            Phase.ENDED: {PhoneTaskTrigger.MISSING: finish_resend},
            Phase.RECORDED: {PhoneTaskTrigger.MISSING: finish_resend},
        }
    ),
)
"""The transition table of a task that the bridge holds for a phone."""
