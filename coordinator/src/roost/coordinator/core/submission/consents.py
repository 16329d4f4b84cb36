"""Asking owners for the consent that an experiment lacks, and waiting for it (EXP-111 ff.)."""

from roost.coordinator.core.experiment import consent_requests
from roost.coordinator.core.planning.device_consents import assess_devices
from roost.coordinator.core.submission.context import TASK, SubmissionContext
from roost.protocol.round.planning.approvals import PENDING, READY, RECEIVING, Approval
from roost.protocol.round.planning.consents import describe_wait, summarize_consent
from roost.protocol.round.preparation import WaitReason
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.protocol.task.state import TaskStatus


def await_consent(context: SubmissionContext) -> bool:
    """Ask the owners who have not been asked, and return whether the experiment can proceed.

    Raises:
        PreparationError: If too few devices can get consent, or the wait has expired.
    """
    if not context.fleet.is_complete:
        return False
    asked = consent_requests.ask_owners(context.changes, context.experiment, context.at)
    awaited = context.submission.waiting.devices
    quorum, states = assess_devices(context.request, context.fleet, awaited)
    for name in (name for name, state in states.items() if state == RECEIVING):
        states[name] = _assess_delivery(context, asked.get(name))
    others = {name: state.code for name, state in states.items() if state != READY}
    context.devices = [name for name in context.devices if name not in others]
    since = (context.submission.quorum_since or context.at) if quorum.is_met(states) else None
    context.update(quorum_since=since)
    context.update_waiting(ready=len({*quorum.trainers} - others.keys()), needed=quorum.needed)
    summary = summarize_consent(quorum, states)
    reason = WaitReason.APPROVAL if PENDING.code in others.values() else WaitReason.DEVICES
    context.wait(reason, others, describe_wait(quorum, states))
    timeout_s = context.preparation.consent_timeout_s
    return quorum.is_wait_over(
        states,
        summary,
        waited_s=context.at - context.experiment.timing.started_at,
        met_s=context.at - (since or context.at),
        timeout_s=MAX_DEADLINE_S if timeout_s is None else timeout_s,
    )


def _assess_delivery(context: SubmissionContext, asked: consent_requests.Asked | None) -> Approval:
    """Explain why an online device lists no request. A task that expired is simply repeated."""
    for task_id in asked.task_ids if asked else ():
        ended = context.changes.get(TASK, task_id)
        if ended is not None and ended.task.state is TaskStatus.FAILED:
            return Approval("undelivered", f"cannot be asked: {ended.task.message}")
    return RECEIVING
