"""Tasks that are launched by the clock: setting, pausing and removing schedules, and their runs.

The schedule's next time moves on in the decision that launches its run, so a manager that is
killed launches it once: either both are stored or neither.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from roost.chassis.effects import ClearTimer, Publish, SetTimer, note
from roost.manager.core.binding import ScheduleRule
from roost.manager.core.changes import Changes
from roost.manager.core.dispatch import add_task
from roost.manager.core.effects import ReadClock
from roost.manager.core.events import ClockRead, Ordered
from roost.manager.core.images import look_up
from roost.manager.core.proplet import is_away
from roost.manager.core.schedule import Now, Run, Schedule, due, plan, read_schedule
from roost.manager.core.states import CLOCK, SCHEDULE, TASK, THE
from roost.manager.core.sums import refuse_forbidden_topic
from roost.manager.core.task import CancelAsked, Task
from roost.protocol.task import calendar
from roost.protocol.task.refusals import SCHEDULE_INVALID, UNKNOWN_SCHEDULE
from roost.protocol.task.schedule import PauseSchedule
from roost.protocol.task.state import Launch, TaskStatus
from roost.protocol.task.topics import SCHEDULE_PAUSE, SCHEDULE_REMOVE, SCHEDULE_SET, SCHEDULE_STATE
from roost.wire.ids import derive
from roost.wire.refusal import Refused

TIMER: Final = "schedules"
MAX_SCHEDULES: Final = 1000
LOOK_EVERY_S: Final = 60.0
"""So soon a jump of the wall clock is noticed."""
JUMP_S: Final = 1.0
MOMENT_S: Final = 1.0
_SOON_S: Final = 0.05


def is_order(topic: str) -> bool:
    """Tell whether a topic carries orders about schedules."""
    return any(each.match(topic) is not None for each in _ORDERS)


def on_order(changes: Changes, order: Ordered) -> None:
    """Obey an order about a schedule.

    Raises:
        Refused: malformed, launch_task, schedule_invalid or unknown_schedule.
    """
    for topic, obey in _ORDERS.items():
        if found := topic.match(order.topic):
            obey(changes, order, found["schedule_id"])


def _set(changes: Changes, order: Ordered, schedule_id: str) -> None:
    schedule = read_schedule(schedule_id, order.payload)
    refuse_forbidden_topic(changes, schedule_id, schedule.request)
    _keep(changes, schedule)


def _keep(changes: Changes, schedule: Schedule) -> None:
    id_ = schedule.id
    before: Schedule | None = changes.get(SCHEDULE, id_)
    if before is not None and before.sha256 == schedule.sha256:
        changes.put(SCHEDULE, id_, replace(before, file=schedule.file))
        changes.emit(_state(before))
        return
    if before is None and changes.count(SCHEDULE) >= MAX_SCHEDULES:
        text = f"there are {MAX_SCHEDULES} schedules already; remove one to set '{id_}'"
        raise Refused(SCHEDULE_INVALID, text)
    if before is not None:
        schedule = replace(schedule, paused=before.paused, paused_at=before.paused_at)
        schedule = replace(schedule, last=before.last, skipped=before.skipped)
    changes.put(SCHEDULE, id_, schedule)
    changes.emit(note("schedule.set", schedule_id=id_, cron=schedule.cron, zone=schedule.zone))
    _show(changes, schedule)


def follow_files(changes: Changes, rules: Iterable[ScheduleRule]) -> None:
    """Let there be the schedules that binding files have, and none that they no longer have."""
    wanted = {rule.name: rule for rule in rules}
    for schedule in list(changes.all(SCHEDULE).values()):
        if schedule.file is not None and schedule.id not in wanted:
            _forget(changes, schedule.id)
    for rule in wanted.values():
        try:
            _keep(changes, rule.schedule)
        except Refused as error:  # there are too many
            changes.emit(note("schedule.refused", "error", error.refusal.name, why=str(error)))


def _pause(changes: Changes, order: Ordered, schedule_id: str) -> None:
    schedule = known(changes, schedule_id)
    asked = PauseSchedule.decode(order.payload) if order.payload else PauseSchedule()
    if asked.pause != schedule.paused:
        since = order.at if asked.pause else None
        schedule = replace(schedule, paused=asked.pause, paused_at=since, planned=None)
        changes.put(SCHEDULE, schedule_id, schedule)
        event = "schedule.paused" if asked.pause else "schedule.resumed"
        changes.emit(note(event, schedule_id=schedule_id))
    _show(changes, schedule)


def _remove(changes: Changes, _order: Ordered, schedule_id: str) -> None:
    known(changes, schedule_id)
    _forget(changes, schedule_id)


def _forget(changes: Changes, schedule_id: str) -> None:
    changes.put(SCHEDULE, schedule_id, None)
    topic = SCHEDULE_STATE.format(schedule_id=schedule_id)
    changes.emit(Publish(topic, retain=True), note("schedule.removed", schedule_id=schedule_id))


def known(changes: Changes, schedule_id: str) -> Schedule:
    """Return a schedule.

    Raises:
        Refused: unknown_schedule.
    """
    schedule: Schedule | None = changes.get(SCHEDULE, schedule_id)
    if schedule is None:
        raise Refused(UNKNOWN_SCHEDULE, f"no schedule '{schedule_id}'")
    return schedule


_ORDERS: Final = {SCHEDULE_SET: _set, SCHEDULE_PAUSE: _pause, SCHEDULE_REMOVE: _remove}


def _state(schedule: Schedule) -> Publish:
    topic = SCHEDULE_STATE.format(schedule_id=schedule.id)
    return Publish(topic, schedule.state().encode(), retain=True)


def _show(changes: Changes, schedule: Schedule) -> None:
    """Publish a schedule's state; one that is to be planned first is shown when it is."""
    if schedule.paused or schedule.planned is not None:
        changes.emit(_state(schedule))
    else:
        changes.emit(ReadClock())


def look(changes: Changes) -> None:
    """Have the wall clock read, if anything is planned by it."""
    if changes.all(SCHEDULE):
        changes.emit(ReadClock())


def on_clock(changes: Changes, event: ClockRead) -> None:
    """Launch what is due, plan what comes next, and have the clock read again in time."""
    now, before = Now(event.at, event.wall), changes.get(CLOCK, THE)
    changes.put(CLOCK, THE, now)
    passed = 0.0 if before is None else (now.wall - before.wall) - (now.at - before.at)
    jumped = before is None or abs(passed) > JUMP_S
    active: list[Schedule] = [each for each in changes.all(SCHEDULE).values() if not each.paused]
    times = [_follow(changes, each, now, jumped=jumped) for each in active]
    if not times:
        changes.emit(ClearTimer(TIMER))
        return
    left = min((each for each in times if each is not None), default=now.wall + LOOK_EVERY_S)
    wait = min(max(left - now.wall, _SOON_S), LOOK_EVERY_S)
    changes.emit(SetTimer(TIMER, now.at + wait, durable=False))


def _follow(changes: Changes, schedule: Schedule, now: Now, *, jumped: bool) -> float | None:
    """Do what the time means to one schedule; return its next planned time."""
    came = schedule.planned is not None and schedule.planned <= now.wall
    if not (came or jumped or schedule.planned is None) or (
        came and _ends_now(changes, schedule, now)
    ):
        return schedule.planned
    try:
        after = _plan(changes, schedule, now, came=came)
    except Refused as error:
        after = replace(schedule, planned=None, problem=str(error))
    if after != schedule:
        changes.put(SCHEDULE, schedule.id, after)
        changes.emit(_state(after))
    return after.planned


def _ends_now(changes: Changes, schedule: Schedule, now: Now) -> bool:
    """Tell whether the run before expires at this moment: it must not cost the next one."""
    last: Task | None = changes.get(TASK, schedule.last.task_id) if schedule.last else None
    return last is not None and abs(last.deadline_at - now.at) < MOMENT_S


def _plan(changes: Changes, schedule: Schedule, now: Now, *, came: bool) -> Schedule:
    if now.wall < calendar.NOT_SET:
        # What was planned stays: the clock will most likely be set to a time close to it.
        text = "this machine's clock shows a date before 2025; runs wait until it is set"
        return replace(schedule, problem=text)
    if came:
        schedule = _run(changes, schedule, now)
    return plan(schedule, now)


def _run(changes: Changes, schedule: Schedule, now: Now) -> Schedule:
    planned, last = due(schedule, now), schedule.last
    if planned is None:
        return _skip(changes, schedule, "the manager was not running then, or its clock was set")
    if last is not None and not _make_way(changes, last.task_id, now.at):
        return _skip(changes, schedule, f"the run before, task '{last.task_id}', had not ended")
    task_id = _new_id(changes, derive(schedule.id, calendar.in_id(planned)))
    request = schedule.request.model_copy(update={"task_id": task_id})
    topic = SCHEDULE_SET.format(schedule_id=schedule.id)
    changes.emit(note("schedule.due", schedule_id=schedule.id, task_id=task_id))
    look_up(changes, task_id, (request,))
    add_task(changes, request, Launch(topic=topic, sha256=schedule.sha256, key=task_id), now.at)
    return replace(schedule, last=Run(planned, now.at, task_id))


def _make_way(changes: Changes, task_id: str, at: float) -> bool:
    """Tell whether the run before has ended; end it if it only waits for devices that take none.

    One board that is off for a week must not cost all others their runs.
    """
    run: Task | None = changes.get(TASK, task_id)
    if run is None:
        return True
    parts = [run] if run.tally is None else changes.members(run)
    if not all(_is_held_up(changes, part, at) for part in parts):
        return False
    for part in parts:
        changes.advance(part, CancelAsked(at, "its device took no tasks until the next run"))
    return True


def _is_held_up(changes: Changes, task: Task, at: float) -> bool:
    """Tell whether the only device that may run a task is away, or is being drained."""
    name = task.request.proplet
    if name is None or not changes.link.up:
        return False
    proplet = changes.proplet(name)
    drained = proplet is not None and proplet.draining and task.status is TaskStatus.QUEUED
    return drained or is_away(proplet, changes.link, at)


def _skip(changes: Changes, schedule: Schedule, why: str) -> Schedule:
    assert schedule.planned is not None  # it has come
    changes.emit(note("schedule.skipped", "warning", schedule_id=schedule.id, why=why))
    return replace(schedule, skipped=(schedule.planned, why))


def _new_id(changes: Changes, wanted: str) -> str:
    """Return an id that no task has: a time that the clock shows once more may be run again."""
    task_id, again = wanted, 1
    while changes.task(task_id) is not None:
        again += 1
        task_id = f"{wanted}-{again}"
    return task_id


def on_end(changes: Changes, task: Task) -> None:
    """Show how the last run of a schedule ended."""
    found = SCHEDULE_SET.match(task.launch.topic) if task.launch is not None else None
    schedule: Schedule | None = changes.get(SCHEDULE, found["schedule_id"]) if found else None
    if schedule is None or schedule.last is None or schedule.last.task_id != task.id:
        return
    ended = replace(schedule.last, outcome=task.status, reason=task.reason)
    shown = replace(schedule, last=ended)
    changes.put(SCHEDULE, schedule.id, shown)
    changes.emit(_state(shown))
