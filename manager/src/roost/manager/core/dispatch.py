"""Which task goes to which proplet, and what life signs and silence mean for tasks."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Final

from roost.chassis.effects import SetTimer, note
from roost.manager.core import (
    absence,
    capacity,
    forgetting,
    known_proplets,
    placement_reasons,
    start_orders,
    sums,
    task_group_proplets,
    task_queues,
)
from roost.manager.core.capacity import FELT_EVERY_S
from roost.manager.core.changes import Changes
from roost.manager.core.events import LifeSign, PresenceArrived, ReportArrived
from roost.manager.core.images import choose_image, look_again, may_move, reaches, why_waiting
from roost.manager.core.proplet import Link, Proplet, quiet_since
from roost.manager.core.states import KNOWN, LINK, ORDER, PROPLET, TASK, THE, WHY
from roost.manager.core.task import (
    Assigned,
    DeadlinePassed,
    ImageMissing,
    LeaseKept,
    Listed,
    Lost,
    Reported,
    StartDue,
    Task,
    new_task,
)
from roost.manager.core.task_effects import TIMER_PREFIX, state_of, stop_order, timer
from roost.manager.core.task_group import Spread, Unmatched
from roost.manager.core.task_steps import LEASE_S
from roost.protocol.task.codes import MessageCode
from roost.protocol.task.orders import StopReason
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.refusals import PROTOCOL_VERSION
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import Readers, TaskRequest
from roost.protocol.task.state import Launch, TaskStatus

STOPS_AT_ONCE: Final = 10
"""Of what one presence names."""
_LISTEN_S: Final = 1.0
_NAMED: Final = 20
_WHY_KEPT_S: Final = 10.0
"""After that it is found anew, as proplets fall silent without a word."""


def add_task(changes: Changes, request: TaskRequest, launch: Launch, at: float) -> None:
    """Take a task in; it goes to a proplet at once where one can take it."""
    _take_in(changes, new_task(request, launch, at), at)


def _take_in(changes: Changes, task: Task, at: float) -> None:
    task = changes.follow_on(task)
    waits = task_queues.queue_of(task) is not None and task_queues.is_behind(changes, task)
    placed = task if waits else place(changes, task, at)
    if placed is not task:
        changes.emit(*timer(placed, None))
        return
    waiting = _wait(changes, task, at)
    changes.emit(note("task.queued", "debug", task_id=task.id, message=waiting.message))


def _wait(changes: Changes, task: Task, at: float) -> Task:
    """Keep a task queued, say why, and look at it again when time alone may have changed that."""
    again_at = None
    if task.request.proplets is not None:
        again_at = task_group_proplets.settles_until(changes.link, at)
    elif task.request.memory_free_mb is not None and not task.pinned:
        again_at = at + FELT_EVERY_S
    code, message = _why_waiting(changes, task, at)
    waiting = replace(task, message=message, message_code=code, again_at=again_at)
    known = changes.get(TASK, task.id)
    changes.keep(waiting)
    if known is None or replace(known, again_at=again_at) != waiting:
        changes.emit(state_of(waiting, at))
    changes.emit(*timer(waiting, None))
    return waiting


def place(changes: Changes, task: Task, at: float) -> Task:
    """Give a queued task to a proplet if one can take it; return what became of it."""
    if task.status is not TaskStatus.QUEUED or at < (task.again_at or 0.0):
        return task
    if task.request.proplets is not None:
        return _spread(changes, task, at)
    target = _target(changes, task, at)
    if target is None or _may_yet_tell(changes, target, at):
        return task
    return _give(changes, task, target, at)


def _may_yet_tell(changes: Changes, proplet: Proplet, at: float) -> bool:
    """Whether only reports or telemetry of a proplet came, and its presence is on its way.

    After a restart the broker hands over queued reports before retained presences, and only a
    presence tells that a proplet is being drained.
    """
    return (
        proplet.presence is None and task_group_proplets.settles_until(changes.link, at) is not None
    )


def _give(changes: Changes, task: Task, target: Proplet, at: float) -> Task:
    why = why_refused(changes, task.request, target, at)
    if why is not None:
        return changes.advance(task, ImageMissing(at, FailureReason.IMAGE_REFUSED, why))
    image = choose_image(task, target) if target.reachable(at) else None
    if image is None or may_move(image) or not reaches(changes, image, target.id, at):
        return task
    return start_orders.give(changes, task, Assigned(at, target.id, image, changes.counted_from))


def why_refused(changes: Changes, request: TaskRequest, target: Proplet, at: float) -> str | None:
    """Say why a proplet will never run a task, as far as that is certain."""
    images, card = request.images, target.presence
    if target.refuses(images, at):
        who = changes.all_proplets(at).who_can(images)
        return f"proplet '{target.id}' cannot run {placement_reasons.name(images)}; {who}"
    lack = None if card is None else next(_lacks(request, card), None)
    return None if lack is None else f"proplet '{target.id}' {lack}"


def _lacks(request: TaskRequest, card: Presence) -> Iterator[str]:
    """Yield what a proplet cannot do that a task needs."""
    stream, update = request.stream, "update Roost there"
    if stream is not None and not card.reads_topics:
        yield f"cannot run it: {placement_reasons.NO_STREAMS}"
    if stream is not None and stream.readers is Readers.ONE and not card.shares_messages:
        yield f"shares no messages with others: {update}"
    if request.stays_up and not card.keeps_up:
        yield f"does not start programs again: {update}"
    if request.is_summed and not card.hides_numbers:
        yield f"cannot hide its numbers in a sum: {update}; a phone needs a page by HTTPS for it"
    if request.gpu and not card.has_gpu:
        yield f"tells of no GPU: {placement_reasons.GPU_CURE}"
    if card.cores < (request.cores or 0):
        yield f"tells of {card.cores} of the {request.cores} cores that the task wants"
    if request.health is not None and not card.checks_health:
        yield f"has no health checks: {update}"


def place_or_wait(changes: Changes, task: Task, at: float) -> None:
    """Give a queued task to a proplet, or say why it waits now."""
    after = place(changes, task, at)
    if after.status is TaskStatus.QUEUED:
        _wait(changes, after, at)


def fill(changes: Changes) -> None:
    """Give what waits for any proplet to those that have room, or have come."""
    while changes.freed:
        proplet_id, at = changes.freed.popitem()
        proplet = changes.proplet(proplet_id)
        if proplet is None or not proplet.serves_now(at):
            continue
        for task_id in task_queues.firsts(changes, partial(_fits, changes, proplet)):
            if changes.load(proplet_id) >= proplet.slots:
                break
            _give(changes, changes.get(TASK, task_id), proplet, at)


def _fits(changes: Changes, proplet: Proplet, task_id: str) -> bool:
    task: Task = changes.get(TASK, task_id)
    return proplet.fits(task.request) and capacity.may_begin(changes, proplet, task.request)


def _spread(changes: Changes, task: Task, at: float) -> Task:
    """Launch one task for each proplet that a task for several is for, once they are known."""
    asked = any(map(may_move, task.request.images))
    if asked or task_group_proplets.settles_until(changes.link, at) is not None:
        return task
    chosen = task_group_proplets.choose(changes, task, at)
    if isinstance(chosen, Unmatched):
        return changes.advance(task, chosen)
    group = changes.advance(task, Spread(at, len(chosen)))
    sums.begin(changes, task.id, task.request, chosen, group.deadline_at - at)
    for proplet in chosen:
        _take_in(changes, task_group_proplets.member(group, proplet, at), at)
    return group


def _target(changes: Changes, task: Task, at: float) -> Proplet | None:
    """Return the proplet that a task is pinned to, or the best one for it now."""
    pinned = task.request.proplet
    if pinned is not None:
        return changes.proplet(pinned)
    return capacity.choose(changes, task.request, _tried(task), at)


def _tried(task: Task) -> set[str | None]:
    """Return where a task has failed, and where it was last."""
    return {task.proplet, *(each.proplet for each in task.failures)}


def _why_waiting(changes: Changes, task: Task, at: float) -> tuple[MessageCode, str]:
    about_image = why_waiting(changes, task)
    if about_image is not None:
        return MessageCode.AWAITING_IMAGE, about_image
    pinned = task.request.proplet
    proplet = None if pinned is None else changes.proplet(pinned)
    unheard = proplet is not None and _may_yet_tell(changes, proplet, at)
    if task.request.proplets is not None or unheard:
        why = "the manager has just connected, and hears which proplets there are"
        return MessageCode.MANAGER_CONNECTING, why
    if pinned is None:
        return _why_nobody(changes, task.request, at)
    if proplet is None:
        why = f"proplet '{pinned}' was never seen; known: {changes.all_proplets(at).names}"
        return MessageCode.UNKNOWN_PROPLET, why
    if not proplet.takes_tasks:
        return MessageCode.PROPLET_UNAVAILABLE, proplet.why_not
    return MessageCode.PROPLET_OFFLINE, absence.why_away(pinned)


def _why_nobody(changes: Changes, request: TaskRequest, at: float) -> tuple[MessageCode, str]:
    """Say why no proplet takes a task; thousands may want the same, one after the other."""
    wanted = repr(placement_reasons.wanted_by(request))
    told: tuple[float, MessageCode, str] | None = changes.get(WHY, wanted)
    if told is None or at >= told[0] + _WHY_KEPT_S:
        why, slow = (
            changes.all_proplets(at).why_none(request),
            capacity.slow_to_get(changes, request.images),
        )
        if slow:
            why += f"; its image is long on its way to {', '.join(slow[:_NAMED])}"
        told = (at, changes.all_proplets(at).reason_code(request), why)
        changes.put(WHY, wanted, told)
    return told[1], told[2]


def _forget_answers(changes: Changes, *, learnt: bool) -> None:
    """Drop why tasks wait; and who fits them, if a proplet has told something new."""
    if learnt:
        capacity.forget_fitting(changes)
    for wanted in changes.all(WHY):
        changes.put(WHY, wanted, None)


def on_report(changes: Changes, event: ReportArrived) -> None:
    """Apply a report, or answer it so that it is not repeated."""
    task = changes.task(event.task_id)
    if task is not None:
        order = changes.get(ORDER, task.id)
        after = changes.advance(task, Reported(event.at, event.proplet, event.report))
        start_orders.heard(changes, order, after, event.at)
        look_again(changes, after, event.at)
    else:
        changes.emit(
            stop_order(event.proplet, event.task_id, event.report.attempt, StopReason.STALE),
            note(
                "report.ignored",
                "info",
                "unknown_task",
                task_id=event.task_id,
                proplet=event.proplet,
            ),
        )
    # Only now: what waits for this proplet must not take the report for its own.
    _show_life(changes, event.proplet, event.at)


def on_presence(changes: Changes, event: PresenceArrived) -> None:
    """Learn what a proplet is, has and holds."""
    presence, at = event.presence, event.at
    known = changes.proplet(presence.proplet_id) or Proplet(presence.proplet_id)
    if event.retained:
        if known.presence is None or not known.online(at):
            hinted = replace(known, presence=presence, hinted_at=at)
            if known.online(at):  # by telemetry or a report: newer than what the broker kept
                hinted = replace(hinted.alive(at), seen_at=known.seen_at)
            _update(changes, hinted, known, at)
            _take_back(changes, hinted, presence, at)
        known_proplets.kept_by_broker(changes, presence)
        _stop_unknown(changes, presence)
        return
    rebooted = known.presence is not None and known.presence.boot_id != presence.boot_id
    alive = presence.status is not PresenceStatus.OFFLINE
    if rebooted and not alive and known.online(at):
        # The last will of a process whose successor has spoken already.
        changes.emit(note("presence.ignored", "info", "earlier_process", proplet=known.id))
        return
    if not alive and known.presence is not None:
        # No last will tells of a drain, and those of earlier proplets not of their programs.
        learnt = ("draining", "mounts", "programs", "runtimes")
        presence = presence.model_copy(
            update={name: getattr(known.presence, name) for name in learnt}
        )
    seen = replace(known, presence=presence)
    if alive:
        seen = replace(seen, seen_at=at, silent=False)
    _update(changes, seen, known, at, again=rebooted)
    known_proplets.follow(changes, seen, known, at)
    if alive:
        _take_back(changes, seen, presence, at)
        _compare(changes, presence, at)


def _take_back(changes: Changes, proplet: Proplet, presence: Presence, at: float) -> None:
    """Give what a proplet will not accept any more to another one, or let it wait and say why."""
    if proplet.takes_tasks:
        return
    held = {(entry.task_id, entry.attempt) for entry in presence.running}
    for task in changes.tasks_at(proplet.id):
        sent = task.status is TaskStatus.DISPATCHED and not task.accepted
        if sent and (task.id, task.number) not in held:
            _lose(changes, task, at, proplet.why_not)
        elif task.status is TaskStatus.QUEUED and task.message != proplet.why_not:
            waiting = replace(
                task, message=proplet.why_not, message_code=MessageCode.PROPLET_UNAVAILABLE
            )
            changes.keep(waiting)
            changes.emit(state_of(waiting, at))


def _stop_unknown(changes: Changes, presence: Presence) -> None:
    """End what nobody here knows, though it may be over by now: a proplet says its presence once.

    A manager that lost its state would else hear of it at its end only.
    """
    held = ((entry.task_id, entry.attempt) for entry in presence.running)
    unknown = ((*each, StopReason.STALE) for each in held if changes.task(each[0]) is None)
    _stop_some(changes, presence.proplet_id, unknown)


def _stop_some(
    changes: Changes, proplet_id: str, unwanted: Iterable[tuple[str, int, StopReason]]
) -> None:
    """End a few attempts; the others are in the next presence, which follows these ends.

    It may name thousands, and be a lie.
    """
    for task_id, attempt, reason in islice(unwanted, STOPS_AT_ONCE):
        changes.emit(stop_order(proplet_id, task_id, attempt, reason))


def on_life_sign(changes: Changes, event: LifeSign) -> None:
    """Note that a proplet is there, and how its device does."""
    if event.ended:
        known_proplets.feels(changes, event.proplet, event.trouble, event.at)
        return
    known = changes.proplet(event.proplet) or Proplet(event.proplet)
    feels = replace(
        known.alive(event.at),
        memory_free_mb=event.memory_free_mb,
        felt_at=event.at,
        rests=event.rests,
        strain=event.strain,
    )
    _update(changes, feels, known, event.at)
    if feels.rests and not known.rests:
        _take_from_resting(changes, feels, event.at)
    known_proplets.follow(changes, feels, known, event.at)
    known_proplets.feels(changes, known.id, event.trouble, event.at)
    if event.clock is not None:
        known_proplets.tells_time(changes, known.id, event.clock - event.at, event.at)


def _take_from_resting(changes: Changes, proplet: Proplet, at: float) -> None:
    """Give what a device has not begun, and will not begin soon, to another one."""
    for task in changes.tasks_at(proplet.id):
        if task.status is TaskStatus.DISPATCHED and not task.pinned:
            _lose(changes, task, at, f"proplet '{proplet.id}' rests, and had not begun it")


def _show_life(changes: Changes, proplet_id: str, at: float) -> None:
    known = changes.proplet(proplet_id) or Proplet(proplet_id)
    alive = known.alive(at)
    _update(changes, alive, known, at)
    known_proplets.follow(changes, alive, known, at)


def recall(changes: Changes, at: float) -> None:
    """Count on the proplets that are known here and that the broker has forgotten."""
    for id_, known in changes.all(KNOWN).items():
        if changes.proplet(id_) is None:
            card = known.card.model_copy(update={"status": PresenceStatus.OFFLINE})
            _update(changes, Proplet(id_, presence=card), Proplet(id_), at)


def _update(
    changes: Changes, proplet: Proplet, before: Proplet, at: float, *, again: bool = False
) -> None:
    """Keep what is known of a proplet; if it came back, give it what waits for it."""
    if changes.proplet(proplet.id) is None:
        forgetting.make_room(changes, at)
    changes.put(PROPLET, proplet.id, replace(proplet, heard_at=at))
    absence.tell(changes, proplet, before, at)
    learnt = proplet.differs(before)
    if learnt or proplet.rests != before.rests or proplet.serves_now(at) != before.serves_now(at):
        _forget_answers(changes, learnt=learnt)
    if not proplet.takes_tasks:
        if not proplet.draining and (before.presence is None or before.takes_tasks):
            reason = PROTOCOL_VERSION.name
            changes.emit(note("proplet.refused", "warning", reason, why=proplet.why_not))
        return
    met = before.presence is None and proplet.presence is not None
    woke = before.rests is not None and proplet.rests is None
    came = proplet.online(at) and (met or woke or not before.online(at))
    reached = proplet.reachable(at) and not before.reachable(at)
    unnamed = proplet.presence is None  # nothing else may ever come of it
    if not (came or reached or again or learnt or unnamed):
        return
    if proplet.online(at):
        changes.freed[proplet.id] = at
    for task in changes.tasks_at(proplet.id):
        if task.status is TaskStatus.QUEUED:
            place(changes, task, at)
        elif not task.accepted and (reached or again):
            start_orders.give(changes, task, StartDue(at))


def _compare(changes: Changes, presence: Presence, at: float) -> None:
    """Hold what a proplet says that it holds against what it should hold."""
    proplet_id = presence.proplet_id
    held = {entry.task_id: entry.attempt for entry in presence.running}
    for task in changes.tasks_at(proplet_id):
        if task.accepted and (task.missing_at is not None or held.get(task.id) != task.number):
            changes.advance(task, Listed(at, proplet_id, held.get(task.id)))
    judged = (
        (*each, _unwanted(changes.task(each[0]), proplet_id, each[1])) for each in held.items()
    )
    unwanted = ((id_, attempt, why) for id_, attempt, why in judged if why is not None)
    _stop_some(changes, proplet_id, unwanted)


def _unwanted(task: Task | None, proplet_id: str, attempt: int) -> StopReason | None:
    """Say why a proplet should not hold an attempt any more."""
    if task is None or task.proplet != proplet_id or task.number != attempt:
        return StopReason.STALE
    if task.reason == FailureReason.LOST.value:
        return StopReason.STALE
    return {
        TaskStatus.QUEUED: StopReason.STALE,
        TaskStatus.CANCELLED: StopReason.CANCELLED,
        TaskStatus.EXPIRED: StopReason.EXPIRED,
    }.get(task.status)


def on_task_timer(changes: Changes, task: Task, at: float, heard_at: float) -> None:
    """Do all that is due for a task.

    Args:
        changes: What is decided so far.
        task: The task.
        at: The present.
        heard_at: Until when all that proplets said was taken in: after thousands of launches at
            once that may be a while ago, and nobody has been silent since.
    """
    if at >= task.deadline_at:
        changes.advance(task, DeadlinePassed(at))
        return
    if any(due is not None and heard_at < due <= at for due in (task.missing_at, task.lease_at)):
        changes.emit(SetTimer(TIMER_PREFIX + task.id, at + _LISTEN_S))
        return
    if task.missing_at is not None and at >= task.missing_at:
        _lose(changes, task, at, f"proplet '{task.proplet}' no longer holds it")
        return
    if task.lease_at is not None and at >= task.lease_at:
        task = _look_at_lease(changes, task, at, heard_at)
    if task.again_at is not None and at >= task.again_at:
        place_or_wait(changes, task, at)
        return
    # A timer that came early, or whose reason is gone, is set again.
    changes.emit(*timer(task, None))


def _look_at_lease(changes: Changes, task: Task, at: float, heard_at: float) -> Task:
    """Renew the lease if there were life signs, else give the task to another proplet."""
    quiet = quiet_since(changes.proplet(task.proplet or ""), changes.link)
    until = quiet + LEASE_S if changes.link.up else at + LEASE_S
    if until <= heard_at:
        return _lose(changes, task, at, f"proplet '{task.proplet}' shows no life")
    if _is_better_elsewhere(changes, task, at, heard_at):
        why = f"proplet '{task.proplet}' had not begun it after {LEASE_S:g} s"
        return _lose(changes, task, at, why)
    return changes.advance(task, LeaseKept(at, until))


def _is_better_elsewhere(changes: Changes, task: Task, at: float, heard_at: float) -> bool:
    """Tell whether a task has waited long at its proplet, while another one has room for it.

    It moves once for this reason: a large image may take as long at each of them.
    """
    is_first = task.attempt == len(task.failures) + 1
    not_begun = task.status is TaskStatus.DISPATCHED and not task.compiling
    waits = not_begun and task.since + LEASE_S <= heard_at
    if not (is_first and waits and changes.link.up):
        return False
    other = capacity.choose(changes, task.request, _tried(task), at)
    return other is not None and other.id not in _tried(task)


def _lose(changes: Changes, task: Task, at: float, why: str) -> Task:
    lost = changes.advance(task, Lost(at, why))
    if lost.status is TaskStatus.QUEUED:
        return place(changes, lost, at)
    return lost


def on_link(changes: Changes, *, up: bool, at: float) -> None:
    """Begin to count silence anew: nobody could be heard while there was no connection."""
    changes.put(LINK, THE, Link(up=up, since=at))
    if up:
        changes.emit(
            SetTimer(task_group_proplets.TIMER, at + task_group_proplets.SETTLE_S, durable=False)
        )
    for task in changes.open_tasks():
        if task.lease_at is not None:
            changes.advance(task, LeaseKept(at, at + LEASE_S))
