"""The task state machine, as a table of (phase, trigger) -> action (rules TASK-030 ff.).

Combinations missing from the table are counted and otherwise ignored. Only the highest attempt
matters: events of an earlier one are ``stale`` in every phase.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final, TypeAlias

from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import (
    DEADLINE_TIMER,
    RETRY_TIMER,
    GuestEnded,
    GuestProgressed,
    OutputsDelayed,
    OutputsSent,
    ResendRequested,
    RetryDue,
    StartRequested,
    StopRequested,
    Trigger,
    classify_event,
)
from roost.agent.reports import (
    build_report,
    final_report,
    routine_log_level,
    task_ended_log_event,
    task_log_fields,
)
from roost.agent.task import AgentIdentity, HeldTask, Phase
from roost.chassis.effects import ClearTimer, Effect, Note, SetTimer, note
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.report import FailureReason, ReportStatus
from roost.protocol.task.timeouts import FOREVER_S, LATE_START_S, TOMBSTONE_S, backoff_s


@dataclass(frozen=True, slots=True)
class TransitionResult:
    """The result of applying one event to a task.

    Attributes:
        held: The task's new state, or None to remove the task.
        effects: The effects to perform.
    """

    held: HeldTask | None
    effects: tuple[Effect, ...] = ()


Action: TypeAlias = Callable[[Any, Any, AgentIdentity], TransitionResult]
"""A transition: takes the task, the event and the agent's identity, and returns a step."""
PhaseTransitions: TypeAlias = Mapping[StrEnum, Action]
"""The action for each trigger in one phase."""


@dataclass(frozen=True, slots=True)
class TaskLifecycle:
    """The task state machine of one kind of agent.

    Attributes:
        kind: The class that holds a task's state.
        table: All transitions.
    """

    kind: type[HeldTask]
    table: Mapping[tuple[Phase, StrEnum], Action]

    def step(self, held: HeldTask | None, event: Any, me: AgentIdentity) -> TransitionResult:
        """Apply an event to the task it refers to.

        Args:
            held: The task, or None if this agent holds no such task.
            event: Any ``TaskEvent``.
            me: The identity to use in reports.
        """
        # Treat an unknown task as one that was stopped before its first attempt.
        unknown = self.kind(event.task_id, 0, Phase.STOPPED, 0.0, device=event.device)
        before = held or unknown
        trigger = classify_event(event, before.attempt)
        action = self.table.get((before.phase, trigger))
        if action is None or (held is None and trigger is Trigger.DEADLINE):
            return TransitionResult(held, (ignored_event_note(before, trigger),))
        result = action(before, event, me)
        return replace(result, held=None) if result.held == unknown else result


def ignored_event_note(held: HeldTask, trigger: StrEnum) -> Note:
    """Return an effect that logs and counts an event that the task state machine ignored."""
    reason = trigger.value.replace(" ", "_")
    phase = held.phase.value if held.attempt else "unknown"
    log_fields = task_log_fields(held.task_id, held.device)
    return note("event.ignored", "debug", reason, **log_fields, phase=phase)


def accept_attempt(held: HeldTask, event: StartRequested, me: AgentIdentity) -> TransitionResult:
    """Accept a new attempt, replacing the current one, unless it has already expired."""
    log_fields = task_log_fields(event.task_id, event.device)
    if event.remaining_s <= 0:
        return TransitionResult(held, (note("start.ignored", "warning", "expired", **log_fields),))
    deadline = event.at + (FOREVER_S if event.spec.is_service else event.remaining_s)
    new = type(held)(
        event.task_id, event.attempt, Phase.QUEUED, deadline, event.spec, device=event.device
    )
    log_note = note(
        "task.accepted",
        routine_log_level(new),
        **log_fields,
        attempt=new.attempt,
        image=event.spec.image,
    )
    accepted_report = build_report(new, me, ReportStatus.ACCEPTED)
    timer = SetTimer(new.timer_key(DEADLINE_TIMER), deadline)
    cleanup = cleanup_effects(held, event.attempt, has_successor=True)
    return TransitionResult(new, (*cleanup, timer, accepted_report, log_note))


def stop_attempt(held: HeldTask, event: StopRequested, _me: AgentIdentity) -> TransitionResult:
    """Stop a task attempt and record it as stopped, so a late start request does not run it."""
    is_service = held.spec is not None and held.spec.is_service
    until = max(0.0 if is_service else held.deadline, event.at + TOMBSTONE_S)
    why = event.reason.value
    is_expiry = event.reason is StopReason.EXPIRED
    if held.phase is Phase.RECORDED and held.attempt == event.attempt:
        until = held.deadline  # Its start already arrived, so none can be delivered late.
        if is_expiry:
            why = "outputs_discarded"  # The task has finished; only its stored outputs expire.
    elif held.phase is Phase.ENDED and held.attempt == event.attempt and is_expiry:
        # Either the deadline has passed, or a discard followed a lost acknowledgement.
        until = max(held.deadline, event.at + LATE_START_S)
    # The manager repeats the stop for every report that was in flight when it sent the first.
    repeated = held.phase is Phase.STOPPED and held.attempt == event.attempt
    if repeated:
        until = held.deadline
    tombstone = type(held)(held.task_id, event.attempt, Phase.STOPPED, until, device=held.device)
    log_fields = task_log_fields(held.task_id, held.device)
    log_note = note(
        "task.stopped" if held.attempt else "task.stopped_early",
        routine_log_level(held) if held.phase is Phase.RECORDED else "info",
        **log_fields,
        attempt=event.attempt,
        why=why,
    )
    return TransitionResult(
        tombstone,
        (
            *cleanup_effects(held, event.attempt + 1),
            SetTimer(held.timer_key(DEADLINE_TIMER), until),
            *(() if repeated else (log_note,)),
        ),
    )


def cleanup_effects(
    held: HeldTask, below: int, *, has_successor: bool = False
) -> tuple[Effect, ...]:
    """Return effects that discard the files of earlier attempts and clear the retry timer."""
    if held.spec is None:
        return ()
    discard = Discard(held.task_id, below, has_successor, device=held.device)
    return discard, ClearTimer(held.timer_key(RETRY_TIMER))


def report_accepted(held: HeldTask, _event: Any, me: AgentIdentity) -> TransitionResult:
    """Report to the manager that the agent accepted a task attempt."""
    return TransitionResult(held, (build_report(held, me, ReportStatus.ACCEPTED),))


def report_running(held: HeldTask, _event: Any, me: AgentIdentity) -> TransitionResult:
    """Report to the manager that a task attempt is running."""
    return TransitionResult(held, (build_report(held, me, ReportStatus.RUNNING),))


def _started(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
    return report_running(replace(held, phase=Phase.RUNNING), event, me)


def _progressed(held: HeldTask, event: GuestProgressed, me: AgentIdentity) -> TransitionResult:
    running = replace(held, phase=Phase.RUNNING)
    return TransitionResult(
        running, (build_report(running, me, ReportStatus.PROGRESS, event.progress),)
    )


def _succeeded(held: HeldTask, event: GuestEnded, me: AgentIdentity) -> TransitionResult:
    assert held.spec is not None
    if not held.spec.outputs:
        return end_attempt(held, event, me)
    sending = replace(held, phase=Phase.SENDING, outcome=event.outcome, access=event.access)
    return _send(sending, event, me)


def end_attempt(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
    """End an attempt that has no outputs to send, and report its outcome."""
    return _end(held, event.outcome, event.at, me)


def _sent(held: HeldTask, event: OutputsSent, me: AgentIdentity) -> TransitionResult:
    assert held.outcome is not None
    return _end(held, held.outcome, event.at, me)


def _refused(held: HeldTask, event: OutputsSent, me: AgentIdentity) -> TransitionResult:
    assert held.outcome is not None
    assert event.refused is not None
    if event.has_lingered:  # The stored outcome describes the first run, which succeeded.
        return _end(held, replace(event.refused, usage=held.outcome.usage), event.at, me)
    outcome = replace(held.outcome, reason=event.refused.reason, message=event.refused.message)
    return _end(held, outcome, event.at, me)


def _end(held: HeldTask, outcome: AttemptOutcome, at: float, me: AgentIdentity) -> TransitionResult:
    """Send an attempt's final report, and schedule retries until the manager records it."""
    ended = replace(held, phase=Phase.ENDED, outcome=outcome, tries=1, again=False)
    timer = SetTimer(held.timer_key(RETRY_TIMER), at + backoff_s(1))
    return TransitionResult(
        ended, (final_report(ended, me), timer, task_ended_log_event(ended, outcome))
    )


def _report_end(held: HeldTask, _event: Any, me: AgentIdentity) -> TransitionResult:
    return TransitionResult(held, (final_report(held, me),))


def _emit_and_retry(held: HeldTask, at: float, effect: Effect) -> TransitionResult:
    """Emit an effect now and schedule a retry with increasing backoff."""
    tried = replace(held, tries=held.tries + 1)
    return TransitionResult(
        tried, (effect, SetTimer(held.timer_key(RETRY_TIMER), at + backoff_s(tried.tries)))
    )


def _repeat_report(held: HeldTask, event: RetryDue, me: AgentIdentity) -> TransitionResult:
    return _emit_and_retry(held, event.at, final_report(held, me))


def _delayed(held: HeldTask, event: OutputsDelayed, _me: AgentIdentity) -> TransitionResult:
    log_note = note("outputs.delayed", "debug", **task_log_fields(held.task_id, held.device))
    return _emit_and_retry(replace(held, again=False), event.at, log_note)


def _send(held: HeldTask, _event: Any, _me: AgentIdentity) -> TransitionResult:
    assert held.spec is not None
    args = (held.task_id, held.attempt, held.spec, held.deadline, held.access)
    return TransitionResult(held, (SendOutputs(*args, device=held.device),))


def _send_again(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
    """Resend a task's outputs, unless a resend is already in progress (TASK-037)."""
    if held.again:
        return TransitionResult(held, (ignored_event_note(held, event.trigger),))
    return _send(replace(held, again=True), event, me)


def _resend(held: HeldTask, event: ResendRequested, me: AgentIdentity) -> TransitionResult:
    assert held.outcome is not None
    assert held.spec is not None
    if held.outcome.reason is not None or not held.spec.outputs:
        return TransitionResult(held, (ignored_event_note(held, event.trigger),))
    return _send_again(held, event, me)


def finish_resend(held: HeldTask, _event: Any, _me: AgentIdentity) -> TransitionResult:
    """Mark the resend of a task's outputs as finished, even if it failed, to allow another."""
    return TransitionResult(replace(held, again=False))


def _recorded(held: HeldTask, _event: Any, _me: AgentIdentity) -> TransitionResult:
    return TransitionResult(
        replace(held, phase=Phase.RECORDED), (ClearTimer(held.timer_key(RETRY_TIMER)),)
    )


def _expire(held: HeldTask, _event: Any, me: AgentIdentity) -> TransitionResult:
    """Fail and remove an attempt whose deadline has passed."""
    where = f" for {held.device}" if held.device else ""
    why = f"the deadline passed while the task was {held.phase.value}{where}; set a longer deadline"
    outcome = AttemptOutcome(FailureReason.TIME_LIMIT, why)
    expired = replace(held, outcome=outcome)
    cleanup = cleanup_effects(held, held.attempt + 1)
    return TransitionResult(
        None, (final_report(expired, me), *cleanup, task_ended_log_event(expired, outcome))
    )


def _forget(held: HeldTask, _event: Any, _me: AgentIdentity) -> TransitionResult:
    never_recorded = held.phase is Phase.ENDED
    log_note = note(
        "task.forgotten",
        "warning" if never_recorded else "debug",
        "never_recorded" if never_recorded else "deadline",
        **task_log_fields(held.task_id, held.device),
    )
    return TransitionResult(None, (*cleanup_effects(held, held.attempt + 1), log_note))


WAITING_TRANSITIONS: Final[PhaseTransitions] = {
    Trigger.NEW_START: accept_attempt,
    Trigger.SAME_START: report_accepted,
    Trigger.STOP: stop_attempt,
    # The manager recorded an outcome that this agent does not know, and expects nothing more.
    Trigger.RECORDED: stop_attempt,
    Trigger.DEADLINE: _expire,
}
"""Transitions for any attempt that has not ended."""
RUNNING_TRANSITIONS: Final[PhaseTransitions] = {
    **WAITING_TRANSITIONS,
    Trigger.SAME_START: report_running,
    Trigger.STARTED: _started,
    Trigger.PROGRESSED: _progressed,
    Trigger.SUCCEEDED: _succeeded,
    Trigger.FAILED: end_attempt,
}
"""Transitions while the guest is running."""
_ENDED_TRANSITIONS: Final[PhaseTransitions] = {
    Trigger.NEW_START: accept_attempt,
    Trigger.SAME_START: _report_end,
    Trigger.STOP: stop_attempt,
    Trigger.RESEND: _resend,
    Trigger.SENT: finish_resend,
    Trigger.REFUSED: finish_resend,
    Trigger.DELAYED: finish_resend,
    Trigger.DEADLINE: _forget,
}
_POST_RUN_TRANSITIONS: Final[Mapping[Phase, PhaseTransitions]] = {
    Phase.SENDING: {
        **WAITING_TRANSITIONS,
        Trigger.SAME_START: report_running,
        Trigger.SENT: _sent,
        Trigger.REFUSED: _refused,
        Trigger.DELAYED: _delayed,
        Trigger.RETRY: _send_again,
    },
    Phase.ENDED: {**_ENDED_TRANSITIONS, Trigger.RECORDED: _recorded, Trigger.RETRY: _repeat_report},
    Phase.RECORDED: _ENDED_TRANSITIONS,
    Phase.STOPPED: {
        Trigger.NEW_START: accept_attempt,
        Trigger.STOP: stop_attempt,
        Trigger.DEADLINE: _forget,
    },
}


def build_transition_table(
    own: Mapping[Phase, PhaseTransitions],
) -> dict[tuple[Phase, StrEnum], Action]:
    """Build the (phase, trigger) -> action table of an agent's task state machine.

    Args:
        own: The agent's own rows: the phases before ``sending``, and extra triggers for the rest.
    """
    return {
        (phase, trigger): action
        for phase in Phase
        for trigger, action in {
            **_POST_RUN_TRANSITIONS.get(phase, {}),
            **own.get(phase, {}),
        }.items()
    }
