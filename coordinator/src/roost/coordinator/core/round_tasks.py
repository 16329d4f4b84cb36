"""What a round makes of its participants' tasks: failures, cancels, asking again."""

import re
from collections.abc import Container, Iterable
from typing import Final

from roost.chassis.effects import Publish, SetTimer
from roost.coordinator.core.events import TaskChanged
from roost.coordinator.core.facts import TaskInfo
from roost.coordinator.core.model_versioning import model_name
from roost.coordinator.core.participants import Participant
from roost.coordinator.core.round_context import RoundContext
from roost.coordinator.core.states import Round
from roost.protocol.round.refusals import OTHER_LAUNCH
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START
from roost.protocol.task.request import CancelTask
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import CANCEL, DISCARD, RESEND, SUM_RESEND
from roost.wire.backoff import backoff
from roost.wire.blob import INLINE_LIMIT
from roost.wire.topic import Topic

FIRST_CHECK_S: Final = 3.0
LAST_CHECK_S: Final = 30.0
UPDATE_ON_ITS_WAY_S: Final = 2.0
_CANCEL_EXPIRY_S: Final = 60.0
# Of many failures the later ones are told by name alone: outcome and state must stay bounded.
TOLD_IN_FULL: Final = 50
# What scripts with `roost.train` and the training guest say last, also those of earlier releases.
_NOT_FINITE: Final = re.compile("holds NaN or infinity|training diverged")


def check_timer(round_: Round) -> str:
    """Return the key of the timer that asks again for what is missing."""
    return f"check/{round_.round_id}"


def take_in(context: RoundContext, event: TaskChanged) -> None:
    """Learn how a participant's task stands."""
    who, task, round_ = event.participant, event.task, context.round
    participant = context.participant(who)
    foreign = task.start_sha256 != context.training(who).start_sha256
    if not (round_.collecting or round_.max_staleness) or participant is None or foreign:
        unwanted = participant is None or participant.accepted is None or foreign
        if unwanted and not task.status.final:
            context.emit(cancel(task, "not wanted"))
        if round_.collecting and participant is not None:
            fail(context, who, OTHER_LAUNCH.name)
    elif participant.accepted is None and task.status is TaskStatus.SUCCEEDED:
        context.change_participant(who, succeeded=True)
        if round_.collecting:
            # Its update may be on its way still; if it does not come, it is asked for.
            check_by(context, event.at + UPDATE_ON_ITS_WAY_S)
    elif participant.accepted is None and task.status.final:
        fail(context, who, task.why if round_.failures < TOLD_IN_FULL else task.name)
        context.change_participant(who, failed_by_numbers=_NOT_FINITE.search(task.why) is not None)


def fail(context: RoundContext, who: str, why: str) -> None:
    """Note why a task cannot bring an update; the first reason stands."""
    participant, first = context.participant(who), context.round.first_failed
    if participant is None or participant.failed is not None:
        return
    context.change_participant(who, failed=why)
    if len(first) < TOLD_IN_FULL:
        context.change(first_failed=(*first, who))


def check_by(context: RoundContext, at: float) -> None:
    """Look for what is missing at this time at the latest."""
    due = context.round.check_at
    if due is None or at < due:
        # Never later: successes that keep coming must not put the looking off.
        plan_check(context, at)
    context.change(checks=0)


def cancel(task: TaskInfo, reason: str) -> Publish:
    """Return the wish to end a task."""
    topic = CANCEL.format(task_id=task.task_id)
    return Publish(topic, CancelTask(reason=reason).encode(), expiry_s=_CANCEL_EXPIRY_S)


def cancel_running(context: RoundContext, spare: Container[str] = ()) -> None:
    """Cancel the tasks that run although their update is not wanted any more."""
    for who, _ in context.missing():
        task = context.task(who)
        if task is not None and not task.status.final and who not in spare:
            context.emit(cancel(task, f"round {context.round.status}"))


def discard_updates(context: RoundContext) -> None:
    """Have the large updates of the last round deleted, which else stay until their deadlines.

    Devices have time for that while this one's are averaged, and less when the next round begins.
    """
    name = model_name(context.round.model_uri)
    if context.round.measures or not (tasks := context.changes.get("read", name)):
        return
    for task_id in tasks:
        topic = DISCARD.format(task_id=task_id)
        context.emit(Publish(topic, expiry_s=_CANCEL_EXPIRY_S, durable=False))
    context.changes.put("read", name, None)


def leave_updates(context: RoundContext, participants: Iterable[str]) -> None:
    """Let the large updates of a round that has ended stay for the next: others may read them.

    Args:
        context: The round.
        participants: From whom nothing more is expected.
    """
    round_ = context.round
    if round_.measures or round_.base is None or round_.base.size <= INLINE_LIMIT:
        return
    tasks = [task.task_id for who in participants if (task := context.task(who))]
    context.changes.put("read", model_name(round_.model_uri), tuple(tasks))


def stuck(round_: Round) -> bool:
    """Tell whether the quorum cannot be reached any more, nor waiting can help."""
    policy, possible = round_.policy, round_.invited - round_.out
    if possible >= round_.quorum:
        return False
    return possible < policy.fewest or possible == round_.updates


def ask_again(context: RoundContext) -> None:
    """Ask for what should be there: task states by the start, updates and totals by a resend."""
    if context.connection is None:
        # What is asked now would wait in memory; the next connection begins with a check.
        context.change(check_at=None)
        return
    round_ = context.round
    context.fetch_next()
    absent = [
        (who, participant) for who, participant in context.missing() if participant.failed is None
    ]
    if any(context.task(who) is None and not context.is_late(who) for who, _ in absent):
        left = max(1.0, round_.deadline - context.at)
        start = context.start.encode()
        topic = (ROUND_EVALUATE if round_.measures else ROUND_START).template
        context.emit(Publish(topic, start, expiry_s=left, durable=False))
    owing = [
        task
        for who, participant in absent
        if _owes(context, who, participant) and (task := context.task(who))
    ]
    late = [task for task in owing if context.at >= task.at + UPDATE_ON_ITS_WAY_S]
    for task in late:
        topic = RESEND.format(task_id=task.task_id)
        context.emit(Publish(topic, expiry_s=_CANCEL_EXPIRY_S, durable=False))
    if (found := context.summed) is not None and found.is_lost:
        context.emit(order_total(SUM_RESEND, round_.round_id))
    context.change(checks=round_.checks + 1)
    wait = backoff(context.round.checks, FIRST_CHECK_S, LAST_CHECK_S)
    plan_check(context, context.at + (wait if len(late) == len(owing) else UPDATE_ON_ITS_WAY_S))


def order_total(topic: Topic, round_id: str) -> Publish:
    """Return the wish to get the total of a round again, or never more."""
    name = topic.format(sum_id=round_id)
    return Publish(name, expiry_s=_CANCEL_EXPIRY_S, durable=False)


def _owes(context: RoundContext, who: str, participant: Participant) -> bool:
    """Tell whether a participant's update is missing, and not only on its way."""
    if context.round.policy.is_summed:
        return False  # the sum server asks for what it lacks
    is_due = participant.succeeded and participant.may_be_resent and participant.held is None
    return is_due and not context.is_awaited(who)


def plan_check(context: RoundContext, at: float) -> None:
    """Look for what is missing at this time."""
    context.emit(SetTimer(check_timer(context.round), at))
    context.change(check_at=at)
