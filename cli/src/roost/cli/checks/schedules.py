"""Schedules that do not run, or not always."""

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from roost.cli.checks.finding import WARNING, Finding, fault
from roost.cli.views import local_time
from roost.client.moments import unix_seconds
from roost.protocol.task.presence import matches_labels
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import SCHEDULE_RUN

_NAMED = 20


def all_of(
    schedules: Iterable[ScheduleState],
    boards: Mapping[str, Mapping[str, str]],
    runs: Mapping[str | None, Sequence[TaskState]],
    told: Collection[str],
) -> Iterator[Finding]:
    """What is the matter with those that are not paused.

    Args:
        schedules: those.
        boards: all that were ever seen, with their labels.
        runs: their tasks, by schedule.
        told: boards of which it is said that they keep tasks waiting.
    """
    for schedule in schedules:
        what = f"schedule {schedule.schedule_id}"
        words = ("roost", "schedule", "add", schedule.schedule_id, schedule.cron, schedule.image)
        again = f"`{shlex.join(words)}`, with its other options and the right"
        if schedule.problem is not None:
            yield fault(what, "does not run", f"{again} times, replaces it", why=schedule.problem)
        several = schedule.proplets if isinstance(schedule.proplets, tuple) else ()
        strange = [name for name in (schedule.proplet, *several) if name and name not in boards]
        if strange:
            known = ", ".join([*boards][:_NAMED]) or "none"
            why = f"{', '.join(strange[:_NAMED])} was never seen; known: {known}"
            cause, cure = "is for a board that is not there", f"{again} --on, replaces it"
            yield fault(what, cause, cure, why=why, level=WARNING)
        if not is_for_somebody(schedule, boards):
            why = _other_labels(schedule.selector or {}, boards.values())
            cause, cure = "is for labels that no board has", f"{again} --on, replaces it"
            yield fault(what, cause, cure, why=why, level=WARNING)
        else:
            yield from _left_out(schedule, what, runs.get(schedule.schedule_id, ()), told)


def is_for_somebody(schedule: ScheduleState, boards: Mapping[str, Mapping[str, str]]) -> bool:
    """Whether a board was ever seen that has all labels of a schedule."""
    wanted = schedule.selector
    return not wanted or any(matches_labels(wanted, labels) for labels in boards.values())


def _other_labels(wanted: Mapping[str, str], boards: Iterable[Mapping[str, str]]) -> str:
    """Say which labels are wanted, and which boards have instead."""
    found = {f"{name}={has[name]}" for has in boards for name in wanted if name in has}
    theirs = f"there are {', '.join(sorted(found)[:_NAMED])}" if found else "none has such a label"
    return f"it wants {', '.join(f'{name}={value}' for name, value in wanted.items())}; {theirs}"


def paused(schedules: Iterable[ScheduleState]) -> Iterator[Finding]:
    """Schedules that somebody has paused; that is forgotten as easily as a drained board."""
    for schedule in [each for each in schedules if each.paused][:_NAMED]:
        name, since = schedule.schedule_id, schedule.paused_since
        cure = f"`roost schedule pause {name} --off` lets it run again"
        yield fault(f"schedule {name}", "is paused", cure, since=since, level=WARNING)


def _left_out(
    schedule: ScheduleState, what: str, runs: Sequence[TaskState], told: Collection[str]
) -> Iterator[Finding]:
    """Whether planned times have passed without a run since the last one."""
    last, skipped = schedule.last_run, schedule.last_skipped
    if skipped is None or (last and unix_seconds(last.planned) > unix_seconds(skipped.planned)):
        return
    if last is not None and last.outcome is None:
        its = (each for each in runs if last.task_id in (each.task_id, each.group))
        places = {each.proplet: each for each in its if each.proplet and not each.state.final}
        hanging = [each for name, each in places.items() if name not in told]
        if places and not hanging:
            return
        where = ", ".join(str(each.proplet) for each in hanging[:_NAMED])
        yield fault(
            what,
            f"has a run that does not end{where and f' on {where}'}, and leaves out others,",
            f"`roost task logs {hanging[0].task_id if hanging else last.task_id}` shows whether it "
            f"gets on, `roost task cancel {last.task_id}` ends it",
            since=last.planned,
            why=f"at {local_time(skipped.planned)} {skipped.reason}",
            level=WARNING,
        )
    elif not any(_makes_up(each, skipped.planned) for each in runs):
        yield fault(
            what,
            "has left out its last run,",
            f"`roost schedule run {schedule.schedule_id}` makes up for it",
            since=skipped.planned,
            why=skipped.reason,
            level=WARNING,
        )


def _makes_up(task: TaskState, planned: str) -> bool:
    """Whether somebody ran a schedule by hand after a time."""
    by_hand = task.launch is not None and SCHEDULE_RUN.match(task.launch.topic) is not None
    return by_hand and task.since is not None and unix_seconds(task.since) >= unix_seconds(planned)
