"""Status reports that an agent sends about an attempt.

Reports are not journaled. The final report is repeated until it is acknowledged, and the manager
can request the others again by resending the start of the same attempt.
"""

from typing import Any

from roost.agent.events import StartRequested
from roost.agent.task import AgentIdentity, HeldTask, Phase
from roost.chassis.effects import Effect, Level, Note, Publish, note
from roost.chassis.errors import BrokerRejectedError
from roost.protocol.task import topics
from roost.protocol.task.outcome import MAX_TEXT_CHARS, AttemptOutcome
from roost.protocol.task.report import FailureReason, Report, ReportStatus


def build_report(
    held: HeldTask,
    me: AgentIdentity,
    status: ReportStatus,
    progress: dict[str, Any] | None = None,
    message: str | None = None,
    *,
    preparing: bool = False,
    compiling: bool = False,
) -> Publish:
    """Return a message that reports an attempt's current status."""
    message = held.said if message is None else message
    status_report = Report(
        attempt=held.attempt,
        boot_id=me.boot_id,
        status=status,
        progress=progress,
        preparing=preparing or None,
        compiling=compiling or None,
        message=None if message is None else message[:MAX_TEXT_CHARS],
        service=held.service,
    )
    return _publish(held, me, status_report)


def final_report(held: HeldTask, me: AgentIdentity) -> Publish:
    """Return a message that reports an attempt's outcome."""
    assert held.outcome is not None
    return _publish(held, me, held.outcome.report(held.attempt, me.boot_id))


def reject_at_capacity(event: StartRequested, me: AgentIdentity, why: str) -> tuple[Effect, ...]:
    """Return effects that reject a start because the agent holds its maximum number of tasks."""
    outcome = AttemptOutcome(FailureReason.INTERNAL, why)
    refused = HeldTask(event.task_id, event.attempt, Phase.ENDED, event.at, outcome=outcome)
    log_fields = task_log_fields(event.task_id, event.device)
    return final_report(refused, me), note("start.ignored", "error", "full", **log_fields)


def task_log_fields(task_id: str, device: str) -> dict[str, Any]:
    """Return the log fields that identify a task."""
    return {"device": device, "task": task_id} if device else {"task": task_id}


def routine_log_level(held: HeldTask) -> Level:
    """Return the level of a task's routine log events, which a log group would repeat endlessly."""
    return "info" if held.spec is None or held.spec.log_group is None else "debug"


def task_ended_log_event(held: HeldTask, outcome: AttemptOutcome) -> Note:
    """Return the log event that summarizes a task's outcome and resource usage."""
    usage = {} if outcome.usage is None else outcome.usage.model_dump(exclude_none=True)
    return note(
        "task.finished",
        routine_log_level(held) if outcome.reason is None else "warning",
        "succeeded" if outcome.reason is None else outcome.reason.value,
        **task_log_fields(held.task_id, held.device),
        attempt=held.attempt,
        **({"why": outcome.message} if outcome.message else {}),
        **usage,
    )


def _publish(held: HeldTask, me: AgentIdentity, message: Report) -> Publish:
    topic = topics.REPORT.format(proplet_id=me.proplet_id, task_id=held.task_id)
    return Publish(topic, message.encode(), durable=False)


def rejected_output_reason(error: BrokerRejectedError) -> FailureReason:
    """Return the failure reason for an output that the broker rejected.

    An ACL denial is final. Other rejections may pass on a retry.
    """
    return FailureReason.OUTPUT_REFUSED if error.is_denied else FailureReason.INTERNAL
