"""Tasks that somebody has to look after."""

import errno
import os
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import islice, takewhile

from roost.cli.checks.finding import WARNING, Finding, fault
from roost.cli.checks.legacy_messages import restart_pause_s
from roost.cli.views import local_time
from roost.client.moments import unix_seconds
from roost.protocol.task.release import UPDATE
from roost.protocol.task.report import FailureReason
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import SCHEDULE_RUN, SCHEDULE_SET
from roost.protocol.task.update import UpdateState

_REFUSALS = frozenset({FailureReason.DATA_REFUSED, FailureReason.IMAGE_REFUSED})
_RECENT_S = 86_400.0
#: The cause is most likely the same.
_NAMED = 5
#: What helps, by words of the reason; the rest is between the program and its author.
_MOUNT = (
    "Is the disk with its data mounted there (`lsblk`)? A mount "
    "is a folder of that name in the proplet's data folder; `roost data import` makes one "
    "of a table"
)
_CURES = {
    FailureReason.MOUNT_UNKNOWN.value: _MOUNT,
    "cannot open /data/": _MOUNT,
    FailureReason.MEMORY_LIMIT.value: "`roost program allow --memory-mb` on the device, and "
    "`--memory-mb` of the task, let it have more. If it did with less before, it leaks now, and "
    "reaches any limit: undo the last change of the program or of its settings",
    os.strerror(errno.ENOSPC): "`sudo roost doctor` on the device names the disk that is full",
    "still on their way to the device": "`roost doctor` on that board says whether its line holds",
    FailureReason.INPUT_UNAVAILABLE.value: "If other boards get it, this one's line is too slow or "
    "drops large packets. Unless `ping -M do -s 1400 SERVER` is answered there, lower the MTU: "
    "`sudo ip link set DEVICE mtu 1280`",
    "exit code 126": "`chmod +x` on the device lets the file be run",
    FailureReason.TIME_LIMIT.value: "`--wall-s` of the task, and of `roost program allow`, "
    "gives it more time",
    "No such file": "Put that file back on the device, or let the program name the new one. `roost "
    "doctor` there says more",
    "No module named": "Install that module on the device, for the Python that runs the program",
    os.strerror(errno.EADDRINUSE): "Another process there holds the port: `ss -ltnp` on the device "
    "names it",
    os.strerror(errno.ECONNREFUSED): "What the program calls does not answer: look whether that "
    "server runs, and whether its address is still the same",
    " has no column ": "Give the column its old name, and on that device say `roost data import "
    "FILE --replace`",
}
#: So many ends are no chance; of a schedule nobody watches the runs, and one is enough.
_OFTEN = 3
_HOUR_S = 3600.0
#: Longer than a service rests before its next start.
_MENDED_S = 360.0
_STEADY_S = 60.0
_JUST_NOW_S = 900.0


def all_of(tasks: Iterable[TaskState], schedules: Collection[str], now: float) -> Iterator[Finding]:
    """What is the matter with them, each kind of trouble apart.

    Args:
        tasks: all that the broker knows.
        schedules: those that are not paused.
        now: the time, in Unix seconds.
    """
    tasks = list(tasks)
    yield from updates(tasks)
    found = [each for each in tasks if each.tally is None]
    yield from islice(refused(found, now), _NAMED)
    yield from islice(failing(found, schedules, now), _NAMED)
    yield from islice(restarting(found, now), _NAMED)


def updates(tasks: Iterable[TaskState]) -> Iterator[Finding]:
    """Services, and the boards' Roost, that have the version before everywhere or somewhere."""
    for task in tasks:
        update = task.update
        if task.state.final or update is None or update.message is None:
            continue
        cause = f"has its new version on {update.updated} of {update.devices} boards"
        if update.state is UpdateState.ROLLED_BACK:
            cause = "went back to the version before"
        name, cure = f"service {task.task_id}", f"`roost task show {task.task_id}` has the details"
        if task.task_id == UPDATE:
            name, cure = "Roost on boards", "`roost proplet update` tries again"
        yield fault(name, cause, cure, since=update.since, why=update.message, level=WARNING)


def refused(tasks: Iterable[TaskState], now: float) -> Iterator[Finding]:
    """Tasks of the last day that a board's owner does not let do what they want."""
    for task in tasks:
        if task.reason not in _REFUSALS or not task.since:
            continue
        if now - unix_seconds(task.since) < _RECENT_S:
            yield fault(
                f"proplet {task.proplet}",
                f"refused the task {task.task_id}",
                f"`roost task show {task.task_id}` has the details",
                since=task.since,
                why=task.message or task.reason,
                level=WARNING,
            )


def failing(
    tasks: Iterable[TaskState], schedules: Collection[str], now: float
) -> Iterator[Finding]:
    """Schedules of which the last run failed, and what failed on one board: often, or just now."""
    runs: dict[tuple[str | None, ...], list[TaskState]] = defaultdict(list)
    for task in tasks:
        if task.since and task.state.final and task.state is not TaskStatus.CANCELLED:
            schedule = schedule_of(task)
            # A schedule may have been given another program or board since it failed.
            of = (task.image, task.proplet) if schedule is None else (task.group and task.proplet,)
            runs[schedule, *of].append(task)
    for (schedule, *_), them in runs.items():
        them.sort(key=lambda each: unix_seconds(each.since or ""), reverse=True)
        failed = list(takewhile(lambda each: each.state is not TaskStatus.SUCCEEDED, them))
        if not failed or (
            schedule is None and len(failed) < _OFTEN and not _is_new(failed[0], now)
        ):
            continue
        if schedule is not None and schedule not in schedules:
            continue
        last = failed[0]
        if last.reason in _REFUSALS:
            continue  # it is named as such
        times = f", {len(failed)} times in a row," if len(failed) > 1 else ""
        is_named = str(last.image).startswith("program:")
        what = str(last.image) if is_named else f"task {last.task_id}"
        yield fault(
            what if schedule is None else f"schedule {schedule}",
            f"fails{f' on {last.proplet}' if last.proplet else ''}{times}",
            cure(_why(last), f"`roost task show {last.task_id}` has the details"),
            since=failed[-1].since,
            why=_why(last),
            level=WARNING,
        )


def is_obsolete(task: TaskState, devices: Collection[str], now: float) -> bool:
    """Tell whether a task ended some time ago on a device that has since been revoked.

    The run of a schedule stays relevant, because the schedule may fail again.
    """
    if not task.state.final or task.proplet is None or task.proplet in devices:
        return False
    return schedule_of(task) is None and not (task.since and _is_new(task, now))


def _is_new(task: TaskState, now: float) -> bool:
    """Whether a task failed just now; a round goes on without it, and nobody may have noticed."""
    return task.state is TaskStatus.FAILED and now - unix_seconds(task.since or "") < _JUST_NOW_S


def restarting(tasks: Iterable[TaskState], now: float) -> Iterator[Finding]:
    """Services that end again and again."""
    for task in tasks:
        ends = 0 if task.service is None else task.service.restarts
        if task.state.final or task.since is None or ends < _OFTEN:
            continue
        first, last = task.ends or (task.since, None)  # an older manager does not tell them
        pause_s = restart_pause_s(task)
        mended_s = _MENDED_S if pause_s is None else pause_s + _STEADY_S
        if last is not None and now - unix_seconds(last) > mended_s:
            continue
        if now - unix_seconds(first) < ends * _HOUR_S:
            yield fault(
                f"service {task.task_id}",
                f"ended {ends} times on {task.proplet}",
                cure(_why(task), f"`roost task logs {task.task_id}` shows what it printed"),
                since=first,
                why="; ".join(filter(None, (last and f"last at {local_time(last)}", task.message))),
            )


def schedule_of(task: TaskState) -> str | None:
    """The schedule of which a task is a run."""
    topic = "" if task.launch is None else task.launch.topic
    order = SCHEDULE_SET.match(topic) or SCHEDULE_RUN.match(topic)
    return None if order is None else order["schedule_id"]


def _why(task: TaskState) -> str:
    """The reason, and what the program printed last if it gave none itself."""
    printed = (task.stderr_tail or "").strip().splitlines()[-1:]
    new = (line for line in printed if line not in (task.message or ""))
    return ": ".join(filter(None, (task.reason, task.message, *new)))


def cure(why: str, otherwise: str) -> str:
    """What to do about the end of a task, unless the reason says so itself."""
    if "`roost " in why:
        return otherwise
    return next((cure for words, cure in _CURES.items() if words in why), otherwise)
