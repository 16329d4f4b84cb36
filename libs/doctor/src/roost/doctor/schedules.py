"""Checks for schedules that target no device, are paused or skip runs."""

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from roost.client.formatting.timestamps import format_local_time, unix_seconds
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.task.presence import matches_labels
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import SCHEDULE_RUN

_MAX_NAMES_SHOWN = 20


def check_schedules(
    schedules: Iterable[ScheduleState],
    devices: Mapping[str, Mapping[str, str]],
    runs: Mapping[str | None, Sequence[TaskState]],
    reported: Collection[str],
) -> Iterator[Finding]:
    """Check the active schedules.

    Args:
        schedules: The schedules that are not paused.
        devices: The labels of every known device, by name.
        runs: The schedules' tasks, by schedule ID.
        reported: The devices already reported as keeping tasks waiting.
    """
    for schedule in schedules:
        what = f"schedule {schedule.schedule_id}"
        argv = ("roost", "schedule", "add", schedule.schedule_id, schedule.cron, schedule.image)
        replace = f"Replace it with `{shlex.join(argv)}`, its other options and the right"
        several = schedule.proplets if isinstance(schedule.proplets, tuple) else ()
        unknown = [name for name in (schedule.proplet, *several) if name and name not in devices]
        if unknown:
            known = ", ".join([*devices][:_MAX_NAMES_SHOWN]) or "none"
            why = f"{', '.join(unknown[:_MAX_NAMES_SHOWN])} was never seen; known: {known}"
            cause, remedy = "targets an unknown device", f"{replace} --on"
            yield fault_finding(what, cause, remedy, why=why, level=WARNING)
        if not selector_matches_any_device(schedule, devices):
            why = _describe_label_mismatch(schedule.selector or {}, devices.values())
            cause, remedy = "targets labels that no device has", f"{replace} --on"
            yield fault_finding(what, cause, remedy, why=why, level=WARNING)
        else:
            yield from _skipped_runs(schedule, what, runs.get(schedule.schedule_id, ()), reported)


def selector_matches_any_device(
    schedule: ScheduleState, devices: Mapping[str, Mapping[str, str]]
) -> bool:
    """Return whether any known device matches a schedule's label selector."""
    wanted = schedule.selector
    return not wanted or any(matches_labels(wanted, labels) for labels in devices.values())


def _describe_label_mismatch(
    wanted: Mapping[str, str], devices: Iterable[Mapping[str, str]]
) -> str:
    """Describe the required labels, and the values that devices have instead."""
    actual = {f"{name}={labels[name]}" for labels in devices for name in wanted if name in labels}
    available = (
        f"there are {', '.join(sorted(actual)[:_MAX_NAMES_SHOWN])}"
        if actual
        else "none has such a label"
    )
    return f"it needs {', '.join(f'{name}={value}' for name, value in wanted.items())}; {available}"


def check_paused_schedules(schedules: Iterable[ScheduleState]) -> Iterator[Finding]:
    """Warn about paused schedules, which are easily forgotten."""
    for schedule in [candidate for candidate in schedules if candidate.paused][:_MAX_NAMES_SHOWN]:
        name, since = schedule.schedule_id, schedule.paused_since
        remedy = f"Resume it with `roost schedule pause {name} --off`"
        yield fault_finding(f"schedule {name}", "is paused", remedy, since=since, level=WARNING)


def _skipped_runs(
    schedule: ScheduleState, subject: str, runs: Sequence[TaskState], reported: Collection[str]
) -> Iterator[Finding]:
    """Warn if a schedule has skipped planned runs since it last ran."""
    last, skipped = schedule.last_run, schedule.last_skipped
    if skipped is None or (last and unix_seconds(last.planned) > unix_seconds(skipped.planned)):
        return
    if last is not None and last.outcome is None:
        subtasks = (task for task in runs if last.task_id in (task.task_id, task.group))
        unfinished = {
            task.proplet: task for task in subtasks if task.proplet and not task.state.final
        }
        hanging = [task for name, task in unfinished.items() if name not in reported]
        if unfinished and not hanging:
            return
        where = ", ".join(str(task.proplet) for task in hanging[:_MAX_NAMES_SHOWN])
        yield fault_finding(
            subject,
            f"is skipping runs because one has not finished{where and f' on {where}'}",
            f"Check its progress with `roost task logs "
            f"{hanging[0].task_id if hanging else last.task_id}`, or stop it with "
            f"`roost task cancel {last.task_id}`",
            since=last.planned,
            why=f"at {format_local_time(skipped.planned)} {skipped.reason}",
            level=WARNING,
        )
    elif not any(_is_catch_up_run(task, skipped.planned) for task in runs):
        yield fault_finding(
            subject,
            "skipped its last run, due",
            f"Run it now with `roost schedule run {schedule.schedule_id}`",
            since=skipped.planned,
            why=skipped.reason,
            level=WARNING,
        )


def _is_catch_up_run(task: TaskState, planned: str) -> bool:
    """Return whether a task is a manual run of its schedule that makes up for a planned run.

    The task must date from the planned time or later.
    """
    is_manual = task.launch is not None and SCHEDULE_RUN.match(task.launch.topic) is not None
    return (
        is_manual and task.since is not None and unix_seconds(task.since) >= unix_seconds(planned)
    )
