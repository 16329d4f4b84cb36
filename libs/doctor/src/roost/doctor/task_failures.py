"""Checks for failing tasks, crash-looping services and incomplete rollouts."""

import errno
import os
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import islice, takewhile

from roost.client.formatting.timestamps import format_local_time, unix_seconds
from roost.client.state.table_queries import is_table_query
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.doctor.legacy_messages import restart_delay_s
from roost.protocol.task.release import UPDATE
from roost.protocol.task.report import FailureReason
from roost.protocol.task.rolling_update import UpdateState
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import SCHEDULE_RUN, SCHEDULE_SET

_REFUSALS = frozenset({FailureReason.DATA_REFUSED, FailureReason.IMAGE_REFUSED})
_RECENT_S = 86_400.0
# Further findings of one kind probably have the same cause.
_MAX_FINDINGS = 5
_MOUNT_REMEDY = (
    "Is its data disk mounted on the device (`lsblk`)? A dataset is a folder of that name in the "
    "proplet's data folder; `roost data import` creates one from a table"
)
# Remedies, by a phrase in the failure reason. Other failures are up to the program's author.
_REMEDIES = {
    FailureReason.MOUNT_UNKNOWN.value: _MOUNT_REMEDY,
    "cannot open /data/": _MOUNT_REMEDY,
    FailureReason.MEMORY_LIMIT.value: "Raise the limit with `roost program allow --memory-mb` on "
    "the device and the task's `--memory-mb`. If it used to need less, it may have a leak that "
    "will hit any limit: undo the last change to the program or its settings",
    os.strerror(errno.ENOSPC): "Run `sudo roost doctor` on the device to find the full disk",
    "still on their way to the device": "Run `roost doctor` on that device to check its link",
    FailureReason.INPUT_UNAVAILABLE.value: "If other devices receive it, this device's link is too "
    "slow or drops large packets. If `ping -M do -s 1400 SERVER` fails there, lower the MTU with "
    "`sudo ip link set DEVICE mtu 1280`",
    "exit code 126": "Make the file executable with `chmod +x` on the device",
    FailureReason.TIME_LIMIT.value: "Raise the limit with `--wall-s`, on both the task and "
    "`roost program allow`",
    "No such file": "Restore that file on the device, or point the program to the new one. Run "
    "`roost doctor` there for details",
    "No module named": "Install that module on the device, for the Python that runs the program",
    os.strerror(errno.EADDRINUSE): "Another process on the device holds the port; find it with "
    "`ss -ltnp`",
    os.strerror(errno.ECONNREFUSED): "The program cannot reach a server; check that the server is "
    "running and that its address has not changed",
    " has no column ": "Restore the column's old name, then run `roost data import FILE --replace` "
    "on that device",
}
# This many failures are no coincidence. One is enough for a schedule, whose runs are unattended.
_MIN_FAILURES = 3
_HOUR_S = 3600.0
# Longer than a service's maximum restart backoff.
_RECOVERED_S = 360.0
_STEADY_S = 60.0
_JUST_NOW_S = 900.0


def check_tasks(
    tasks: Iterable[TaskState], schedules: Collection[str], now: float
) -> Iterator[Finding]:
    """Run all task checks.

    Args:
        tasks: All tasks that the broker retains.
        schedules: The IDs of the schedules that are not paused.
        now: The current time, in Unix seconds.
    """
    tasks = list(tasks)
    yield from check_incomplete_rollouts(tasks)
    single_device = [
        task
        for task in tasks
        if task.tally is None and not is_refused_probe(task.task_id, task.reason)
    ]
    yield from islice(check_rejected_tasks(single_device, now), _MAX_FINDINGS)
    yield from islice(check_failing_tasks(single_device, schedules, now), _MAX_FINDINGS)
    yield from islice(check_crash_looping_services(single_device, now), _MAX_FINDINGS)


def is_refused_probe(task_id: str, reason: str | None) -> bool:
    """Return whether an owner's policy refused one of Roost's own table queries.

    That is no fault: the command continues without the reply, or reports the refusal itself.
    """
    return reason == FailureReason.DATA_REFUSED and is_table_query(task_id)


def check_incomplete_rollouts(tasks: Iterable[TaskState]) -> Iterator[Finding]:
    """Report service updates and Roost upgrades that are incomplete or were rolled back."""
    for task in tasks:
        update = task.update
        if task.state.final or update is None or update.message is None:
            continue
        cause = f"has its new version on {update.updated} of {update.devices} devices"
        if update.state is UpdateState.ROLLED_BACK:
            cause = "was rolled back to the previous version"
        name, remedy = (
            f"service {task.task_id}",
            f"`roost task show {task.task_id}` has the details",
        )
        if task.task_id == UPDATE:
            name, remedy = "Roost on boards", "Retry with `roost proplet update`"
        yield fault_finding(
            name, cause, remedy, since=update.since, why=update.message, level=WARNING
        )


def check_rejected_tasks(tasks: Iterable[TaskState], now: float) -> Iterator[Finding]:
    """Report tasks that a device owner's policy rejected within the last day."""
    for task in tasks:
        if task.reason not in _REFUSALS or not task.since:
            continue
        if now - unix_seconds(task.since) < _RECENT_S:
            yield fault_finding(
                f"proplet {task.proplet}",
                f"refused the task {task.task_id}",
                f"`roost task show {task.task_id}` has the details",
                since=task.since,
                why=task.message or task.reason,
                level=WARNING,
            )


def check_failing_tasks(
    tasks: Iterable[TaskState], schedules: Collection[str], now: float
) -> Iterator[Finding]:
    """Report schedules whose last run failed, and tasks that failed repeatedly or recently."""
    runs: dict[tuple[str | None, ...], list[TaskState]] = defaultdict(list)
    for task in tasks:
        if task.since and task.state.final and task.state is not TaskStatus.CANCELLED:
            schedule = schedule_id_of_task(task)
            # A schedule may have been given another program or device since it failed.
            key = (task.image, task.proplet) if schedule is None else (task.group and task.proplet,)
            runs[schedule, *key].append(task)
    for (schedule, *_), history in runs.items():
        history.sort(key=lambda run: unix_seconds(run.since or ""), reverse=True)
        failed = list(takewhile(lambda run: run.state is not TaskStatus.SUCCEEDED, history))
        if not failed or (
            schedule is None and len(failed) < _MIN_FAILURES and not _just_failed(failed[0], now)
        ):
            continue
        if schedule is not None and schedule not in schedules:
            continue
        last = failed[0]
        if last.reason in _REFUSALS:
            continue  # It is reported as a rejection.
        times = f", {len(failed)} times in a row," if len(failed) > 1 else ""
        is_program = str(last.image).startswith("program:")
        what = str(last.image) if is_program else f"task {last.task_id}"
        yield fault_finding(
            what if schedule is None else f"schedule {schedule}",
            f"fails{f' on {last.proplet}' if last.proplet else ''}{times}",
            suggest_remedy(
                _failure_reason(last), f"`roost task show {last.task_id}` has the details"
            ),
            since=failed[-1].since,
            why=_failure_reason(last),
            level=WARNING,
        )


def is_old_task_of_revoked_device(task: TaskState, devices: Collection[str], now: float) -> bool:
    """Return whether a task ended some time ago on a device that has since been revoked.

    The run of a schedule stays relevant, because the schedule may fail again.
    """
    if not task.state.final or task.proplet is None or task.proplet in devices:
        return False
    return schedule_id_of_task(task) is None and not (task.since and _just_failed(task, now))


def _just_failed(task: TaskState, now: float) -> bool:
    """Return whether a task has just failed, which can go unnoticed if its round continues."""
    return task.state is TaskStatus.FAILED and now - unix_seconds(task.since or "") < _JUST_NOW_S


def check_crash_looping_services(tasks: Iterable[TaskState], now: float) -> Iterator[Finding]:
    """Report services that are in a crash loop."""
    for task in tasks:
        restarts = 0 if task.service is None else task.service.restarts
        if task.state.final or task.since is None or restarts < _MIN_FAILURES:
            continue
        first, last = task.ends or (task.since, None)  # Older managers do not report them.
        pause_s = restart_delay_s(task)
        recovered_s = _RECOVERED_S if pause_s is None else pause_s + _STEADY_S
        if last is not None and now - unix_seconds(last) > recovered_s:
            continue
        if now - unix_seconds(first) < restarts * _HOUR_S:
            yield fault_finding(
                f"service {task.task_id}",
                f"exited {restarts} times on {task.proplet}",
                suggest_remedy(
                    _failure_reason(task), f"`roost task logs {task.task_id}` shows what it printed"
                ),
                since=first,
                why="; ".join(
                    filter(None, (last and f"last at {format_local_time(last)}", task.message))
                ),
            )


def schedule_id_of_task(task: TaskState) -> str | None:
    """Return the ID of the schedule that launched a task, or None."""
    topic = "" if task.launch is None else task.launch.topic
    match = SCHEDULE_SET.match(topic) or SCHEDULE_RUN.match(topic)
    return None if match is None else match["schedule_id"]


def _failure_reason(task: TaskState) -> str:
    """Return a task's failure reason, plus its last line of stderr if that adds anything."""
    printed = (task.stderr_tail or "").strip().splitlines()[-1:]
    new = (line for line in printed if line not in (task.message or ""))
    return ": ".join(filter(None, (task.reason, task.message, *new)))


def suggest_remedy(reason: str, otherwise: str) -> str:
    """Suggest a remedy for a task failure message.

    Return `otherwise` if the message already includes a remedy or is not recognized.
    """
    if "`roost " in reason:
        return otherwise
    return next((remedy for phrase, remedy in _REMEDIES.items() if phrase in reason), otherwise)
