"""The lifecycle of one task on a proplet: the shared agent transitions, plus running the guest."""

from dataclasses import replace
from typing import Any, Final

from roost.agent.events import RETRY_TIMER, TaskScheduled, Trigger
from roost.agent.lifecycle import (
    RUNNING_TRANSITIONS,
    WAITING_TRANSITIONS,
    Action,
    PhaseTransitions,
    TaskLifecycle,
    TransitionResult,
    build_transition_table,
)
from roost.agent.reports import build_report, task_log_fields
from roost.agent.task import AgentIdentity, HeldTask, Phase
from roost.chassis.effects import ClearTimer, SetTimer, note
from roost.proplet.core.effects import Execute
from roost.proplet.core.events import PropletTaskTrigger, TaskPreparationDeferred
from roost.proplet.core.followed_inputs import stop_attempt
from roost.proplet.core.service_restarts import (
    end_backoff,
    is_service,
    with_health_report,
    with_health_reset,
    with_service_restart,
)
from roost.protocol.task.report import ReportStatus
from roost.wire.backoff import backoff

DEFER_BACKOFF_S: Final = (5.0, 300.0)
"""The initial and maximum backoff before a deferred preparation is retried."""


def _run(held: HeldTask, event: TaskScheduled, _me: AgentIdentity) -> TransitionResult:
    assert held.spec is not None
    execute = Execute(held.task_id, held.attempt, held.spec, held.deadline)
    timer = SetTimer(held.timer_key(RETRY_TIMER), event.at + event.patience_s)
    return TransitionResult(replace(held, phase=Phase.RUNNING), (execute, timer))


def is_awaiting_files(held: HeldTask) -> bool:
    """Return whether a task is still waiting for its image or inputs, without a run slot."""
    deferred = held.phase is Phase.QUEUED and held.tries > 0
    return (deferred or held.phase is Phase.PREPARING) and not is_service(held)


def report_preparing(held: HeldTask, _event: Any, me: AgentIdentity) -> TransitionResult:
    """Report that a task attempt was accepted but its image or inputs are still being fetched."""
    message = "its image or inputs are still on their way to the device"
    return TransitionResult(
        held, (build_report(held, me, ReportStatus.ACCEPTED, message=message, preparing=True),)
    )


def _wait_without_slot(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
    return report_preparing(replace(held, phase=Phase.PREPARING), event, me)


def _compiling(held: HeldTask, _event: Any, me: AgentIdentity) -> TransitionResult:
    """Report that a task's Wasm image is being compiled.

    Compiling takes a run slot, so the preparation is over.
    """
    held = replace(held, phase=Phase.RUNNING)
    status = build_report(
        held, me, ReportStatus.ACCEPTED, message="compiling its image", compiling=True
    )
    return TransitionResult(held, (status, ClearTimer(held.timer_key(RETRY_TIMER))))


def _defer(held: HeldTask, event: TaskPreparationDeferred, _me: AgentIdentity) -> TransitionResult:
    """Postpone a task, so that its files are fetched again after an exponential backoff."""
    tries = held.tries + 1
    pause_s = backoff(tries, *DEFER_BACKOFF_S)
    return TransitionResult(
        replace(held, phase=Phase.QUEUED, resting=True, tries=tries),
        (
            SetTimer(held.timer_key(RETRY_TIMER), event.at + pause_s),
            note("task.put_off", **task_log_fields(held.task_id, held.device), pause_s=pause_s),
        ),
    )


def _started(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
    if not is_service(held):  # a service counts its restarts
        held = replace(held, tries=0)
    step = RUNNING_TRANSITIONS[Trigger.STARTED](held, event, me)
    return replace(step, effects=(*step.effects, ClearTimer(held.timer_key(RETRY_TIMER))))


def _kill_before(action: Action) -> Action:
    """Wrap an action that ends an attempt so that it first stops the guest."""

    def kill(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
        step = action(held, event, me)
        if step.held == held:
            return step
        stop = stop_attempt(held.task_id, held.attempt, step.held)
        return replace(step, effects=(stop, *step.effects))

    return kill


_ENDS: Final = (Trigger.NEW_START, Trigger.STOP, Trigger.RECORDED, Trigger.DEADLINE)
_RUNNING: Final[PhaseTransitions] = {
    **RUNNING_TRANSITIONS,
    **{trigger: _kill_before(RUNNING_TRANSITIONS[trigger]) for trigger in _ENDS},
    **{
        trigger: with_service_restart(RUNNING_TRANSITIONS[trigger])
        for trigger in (Trigger.SUCCEEDED, Trigger.FAILED)
    },
    PropletTaskTrigger.COMPILING: _compiling,
    Trigger.STARTED: with_health_reset(_started),
    Trigger.PROGRESSED: with_health_report(RUNNING_TRANSITIONS[Trigger.PROGRESSED]),
}
LIFE: Final = TaskLifecycle(
    HeldTask,
    build_transition_table(
        {
            Phase.QUEUED: {**WAITING_TRANSITIONS, Trigger.TURN: _run, Trigger.RETRY: end_backoff},
            Phase.RUNNING: {**_RUNNING, Trigger.RETRY: _wait_without_slot},
            Phase.PREPARING: {
                **_RUNNING,
                Trigger.SAME_START: report_preparing,
                PropletTaskTrigger.PUT_OFF: _defer,
            },
        }
    ),
)
"""All transitions of a held task. The state diagram is generated from this table."""
