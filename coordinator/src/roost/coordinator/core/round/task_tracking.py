"""Tracking of participants' tasks: failures, cancellations and resend requests."""

from collections.abc import Container, Iterable
from typing import Final

from roost.chassis.effects import Publish, SetTimer
from roost.coordinator.core import kinds
from roost.coordinator.core.events import TaskStateChanged
from roost.coordinator.core.external_state import TaskInfo
from roost.coordinator.core.round import admission
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.failure_phrases import mentions_divergence
from roost.coordinator.core.round.participants import Participant
from roost.coordinator.core.round.state import Round
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.refusals import CANCELLED, MODEL_TOO_LARGE, OTHER_LAUNCH
from roost.protocol.round.topics import COORDINATOR, ROUND_EVALUATE, ROUND_START, model_name
from roost.protocol.task.reason_codes import PROPLET_REMOVED
from roost.protocol.task.request import CancelTask
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import CANCEL, DISCARD, RESEND, SUM_RESEND
from roost.wire.backoff import backoff
from roost.wire.blob import INLINE_LIMIT
from roost.wire.requester import SENDER_PROPERTY, attributed_topic, sender_properties
from roost.wire.topic import Topic

FIRST_CHECK_S: Final = 3.0
MAX_CHECK_INTERVAL_S: Final = 30.0
UPDATE_TRANSIT_S: Final = 2.0
OWN_REQUEST: Final = ((SENDER_PROPERTY, COORDINATOR),)
"""The user properties of the requests that the coordinator sends for itself, not for a user."""
_CANCEL_EXPIRY_S: Final = 60.0
# Later failures are reported by reason code only, to bound the size of the outcome and state.
MAX_DETAILED_FAILURES: Final = 50
REMOVED_FAILURE: Final = f"{PROPLET_REMOVED}: an operator removed the device"
_EXCLUSIONS: Final = {
    MODEL_TOO_LARGE.name: "the model does not fit on the device",
    PROPLET_REMOVED: "the device was removed",
}
"""The failures that can precede a participant's task, each with the reason for cancelling it."""


def missing_data_timer_key(round_: Round) -> str:
    """Return the key of the timer that re-requests missing task states and updates."""
    return f"check/{round_.round_id}"


def on_task_changed(context: RoundContext, event: TaskStateChanged) -> None:
    """Apply a change in the state of a participant's task to the round."""
    proplet_id, task, round_ = event.participant, event.task, context.round
    participant = context.participant(proplet_id)
    foreign = task.start_sha256 != context.launched_by(proplet_id).start_sha256
    if (
        not (round_.is_collecting_updates or round_.stragglers.max_staleness)
        or participant is None
        or foreign
    ):
        unwanted = participant is None or participant.accepted is None or foreign
        if unwanted and not task.status.final:
            context.emit(build_cancel_request(task, "no longer needed"))
        is_over = round_.status.final and participant is not None and not foreign
        if is_over and task.status is TaskStatus.SUCCEEDED and _discards_at_end(round_):
            context.emit(_build_discard_request(task.task_id))
        if round_.is_collecting_updates and participant is not None:
            record_failure(context, proplet_id, OTHER_LAUNCH.name)
    elif participant.accepted is None and task.status is TaskStatus.SUCCEEDED:
        context.update_participant(proplet_id, succeeded=True)
        if round_.is_collecting_updates:
            # Its update may still be in transit. If it does not arrive, request a resend.
            schedule_missing_data_check_by(context, event.at + UPDATE_TRANSIT_S)
    elif participant.accepted is None and task.status.final:
        record_task_failure(context, proplet_id, task)
    elif participant.accepted is None and (why := _EXCLUSIONS.get(_failure_code(participant))):
        context.emit(build_cancel_request(task, why))
    elif _may_confirm(round_, participant, task):
        context.emit(_build_resend_request(task))


def _failure_code(participant: Participant) -> str:
    return (participant.failed or "").partition(":")[0]


def record_task_failure(context: RoundContext, proplet_id: str, task: TaskInfo) -> None:
    """Record that a participant's task ended, or awaits a retry, without an update."""
    reason = (
        task.failure_text if context.round.tally.failures < MAX_DETAILED_FAILURES else task.name
    )
    record_failure(context, proplet_id, reason)
    context.update_participant(proplet_id, failed_by_numbers=mentions_divergence(task.failure_text))


def _may_confirm(round_: Round, participant: Participant, task: TaskInfo) -> bool:
    has_opened = round_.base is not None
    return task.awaits_confirmation and has_opened and participant.failed is None


def confirm_held_tasks(context: RoundContext) -> None:
    """Let the manager start an open round's tasks on devices with a privacy budget (BIND-027)."""
    for proplet_id, participant in context.participants_without_update():
        task = context.task(proplet_id)
        if task is not None and _may_confirm(context.round, participant, task):
            context.emit(_build_resend_request(task))


def _build_resend_request(task: TaskInfo) -> Publish:
    return Publish(RESEND.format(task_id=task.task_id), expiry_s=_CANCEL_EXPIRY_S, durable=False)


def record_failure(context: RoundContext, proplet_id: str, why: str) -> None:
    """Record why a task cannot deliver an update. Only the first reason is kept."""
    participant, first = context.participant(proplet_id), context.round.diagnostics.first_failed
    if participant is None or participant.failed is not None:
        return
    context.update_participant(proplet_id, failed=why)
    if len(first) < MAX_DETAILED_FAILURES:
        context.update_group("diagnostics", first_failed=(*first, proplet_id))


def schedule_missing_data_check_by(context: RoundContext, at: float) -> None:
    """Schedule the check for missing task states and updates by `at`, and reset its backoff."""
    due = context.round.timing.check_at
    if due is None or at < due:
        # Never postpone it, or a stream of successful tasks could delay the check indefinitely.
        schedule_missing_data_check(context, at)
    context.update_group("timing", checks=0)


def build_cancel_request(task: TaskInfo, reason: str) -> Publish:
    """Build the request to cancel a task."""
    topic = CANCEL.format(task_id=task.task_id)
    payload = CancelTask(reason=reason).encode()
    return Publish(topic, payload, expiry_s=_CANCEL_EXPIRY_S, properties=OWN_REQUEST)


def abandons_sum(context: RoundContext) -> bool:
    """Return whether a round that has failed keeps its secure sum masked, if the sum is still open.

    Otherwise the sum server would unmask the updates that it already has. A resume then trains the
    same version again, and the difference between the two sums could reveal an update.
    """
    round_ = context.round
    is_resumable = round_.outcome.reason == CANCELLED.name or bool(context.removed_participants)
    return round_.policy.is_summed and round_.status is RoundStatus.FAILED and is_resumable


def cancel_running_tasks(context: RoundContext, spare: Container[str] = ()) -> None:
    """Cancel the running tasks whose updates are no longer needed, except those in `spare`."""
    reason = ABANDON_SUM if abandons_sum(context) else f"round {context.round.status}"
    for proplet_id, _ in context.participants_without_update():
        task = context.task(proplet_id)
        if task is not None and not task.status.final and proplet_id not in spare:
            context.emit(build_cancel_request(task, reason))


def discard_updates(context: RoundContext) -> None:
    """Ask devices to delete the previous round's large updates before their deadlines.

    Devices are idle while this round is aggregated, and are busier once the next round starts.
    """
    name = model_name(context.round.model_uri)
    if context.round.is_evaluation or not (
        tasks := context.changes.get(kinds.FINISHED_TASKS, name)
    ):
        return
    context.emit(*map(_build_discard_request, tasks))
    context.changes.put(kinds.FINISHED_TASKS, name, None)


def _build_discard_request(task_id: str) -> Publish:
    return Publish(DISCARD.format(task_id=task_id), expiry_s=_CANCEL_EXPIRY_S, durable=False)


def _discards_at_end(round_: Round) -> bool:
    """Return whether devices should delete their updates as soon as the round has finished.

    They would otherwise store a large model's update, or any update until a distant deadline.
    """
    is_inline = round_.is_evaluation or round_.base is None or round_.base.size <= INLINE_LIMIT
    return round_.has_large_model or (round_.policy.deadline_s is not None and is_inline)


def release_updates(context: RoundContext, participants: Iterable[str]) -> None:
    """Discard a finished round's updates now, or mark them to be discarded in the next round.

    Updates of medium size are retained until then, so that others can read them from the broker.

    Args:
        context: The finished round.
        participants: The participants from which nothing more is expected.
    """
    round_ = context.round
    if _discards_at_end(round_):
        for proplet_id in participants:
            discard_unneeded_update(context, proplet_id)
    elif not round_.is_evaluation and round_.base is not None and round_.base.size > INLINE_LIMIT:
        tasks = [task.task_id for proplet_id in participants if (task := context.task(proplet_id))]
        context.changes.put(kinds.FINISHED_TASKS, model_name(round_.model_uri), tuple(tasks))


def discard_unneeded_update(context: RoundContext, proplet_id: str) -> None:
    """Ask a device to delete its update for a finished round, unless it will soon expire."""
    task = context.task(proplet_id)
    if task is not None and task.status is TaskStatus.SUCCEEDED and _discards_at_end(context.round):
        context.emit(_build_discard_request(task.task_id))


def is_quorum_unreachable(round_: Round) -> bool:
    """Return whether the quorum is unreachable and further waiting cannot help."""
    policy, possible = round_.policy, round_.tally.possible
    if possible >= round_.quorum:
        return False
    return possible < policy.sufficient_update_count or possible == round_.tally.updates


def request_missing_data(context: RoundContext) -> None:
    """Request again the task states, updates and secure aggregation total that a round lacks.

    Task states are requested by repeating the start request, the others by a resend request.
    """
    if context.connection is None:
        # Requests would only queue up in memory. The next connection starts with a check.
        context.update_group("timing", check_at=None)
        return
    round_ = context.round
    context.resume_download_queue()
    absent = [
        (proplet_id, participant)
        for proplet_id, participant in context.participants_without_update()
        if participant.failed is None
    ]
    if any(
        context.task(proplet_id) is None and not context.has_task_from_other_request(proplet_id)
        for proplet_id, _ in absent
    ):
        remaining_s = max(1.0, round_.deadline - context.at)
        start = context.start_payload.encode()
        ordinary = ROUND_EVALUATE if round_.is_evaluation else ROUND_START
        topic = attributed_topic(round_.origin.requester, ordinary.template)
        label = sender_properties(round_.origin.requester)
        context.emit(Publish(topic, start, expiry_s=remaining_s, properties=label, durable=False))
        admission.decide(context.changes, round_.start_sha256, accepted=True)
    owing = [
        task
        for proplet_id, participant in absent
        if _is_update_missing(context, proplet_id, participant)
        and (task := context.task(proplet_id))
    ]
    overdue = [task for task in owing if context.at >= task.at + UPDATE_TRANSIT_S]
    context.emit(*map(_build_resend_request, overdue))
    confirm_held_tasks(context)
    if (total := context.secure_sum) is not None and total.is_lost:
        context.emit(build_secure_total_request(SUM_RESEND, round_.round_id))
    context.update_group("timing", checks=round_.timing.checks + 1)
    wait = backoff(context.round.timing.checks, FIRST_CHECK_S, MAX_CHECK_INTERVAL_S)
    schedule_missing_data_check(
        context, context.at + (wait if len(overdue) == len(owing) else UPDATE_TRANSIT_S)
    )


def build_secure_total_request(topic: Topic, round_id: str) -> Publish:
    """Build the request to resend or discard a round's secure aggregation total."""
    name = topic.format(sum_id=round_id)
    return Publish(name, expiry_s=_CANCEL_EXPIRY_S, durable=False)


def _is_update_missing(context: RoundContext, proplet_id: str, participant: Participant) -> bool:
    """Return whether a participant's update is missing, rather than still being fetched."""
    if context.round.policy.is_summed:
        return False  # The sum server requests its missing inputs itself.
    is_due = participant.succeeded and participant.could_resend_update and participant.held is None
    return is_due and not context.is_fetch_pending(proplet_id)


def schedule_missing_data_check(context: RoundContext, at: float) -> None:
    """Schedule a round's next check for missing task states and updates."""
    context.emit(SetTimer(missing_data_timer_key(context.round), at))
    context.update_group("timing", check_at=at)
