"""Schedules that do not run, or not always."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from roost.cli.checks.finding import WARNING, Finding, fault
from roost.cli.views import local_time
from roost.client.moments import unix_seconds
from roost.protocol.task.schedule import ScheduleState

_NAMED = 20


def all_of(
    schedules: Iterable[ScheduleState],
    boards: Mapping[str, Mapping[str, str]],
    held: Collection[str],
) -> Iterator[Finding]:
    """What is the matter with those that are not paused.

    Args:
        schedules: those.
        boards: all that were ever seen, with their labels.
        held: tasks that wait for their board, of which that is said.
    """
    for schedule in schedules:
        what = f"schedule {schedule.schedule_id}"
        again = f"`roost schedule add {schedule.schedule_id}` with the right"
        if schedule.problem is not None:
            yield fault(what, "does not run", f"{again} times replaces it", why=schedule.problem)
        several = schedule.proplets if isinstance(schedule.proplets, tuple) else ()
        strange = [name for name in (schedule.proplet, *several) if name and name not in boards]
        if strange:
            known = ", ".join([*boards][:_NAMED]) or "none"
            why = f"{', '.join(strange[:_NAMED])} was never seen; known: {known}"
            cause, cure = "is for a board that is not there", f"{again} --on replaces it"
            yield fault(what, cause, cure, why=why, level=WARNING)
        if not is_for_somebody(schedule, boards):
            why = _other_labels(schedule.selector or {}, boards.values())
            cause, cure = "is for labels that no board has", f"{again} --on replaces it"
            yield fault(what, cause, cure, why=why, level=WARNING)
        elif schedule.last_run is None or schedule.last_run.task_id not in held:
            yield from _left_out(schedule, what)


def is_for_somebody(schedule: ScheduleState, boards: Mapping[str, Mapping[str, str]]) -> bool:
    """Whether a board was ever seen that has all labels of a schedule."""
    wanted = (schedule.selector or {}).items()
    return not wanted or any(wanted <= labels.items() for labels in boards.values())


def _other_labels(wanted: Mapping[str, str], boards: Iterable[Mapping[str, str]]) -> str:
    """Say which labels are wanted, and which boards have instead."""
    found = {f"{name}={has[name]}" for has in boards for name in wanted if name in has}
    theirs = f"there are {', '.join(sorted(found)[:_NAMED])}" if found else "none has such a label"
    return f"it wants {', '.join(f'{name}={value}' for name, value in wanted.items())}; {theirs}"


def paused(schedules: Iterable[ScheduleState]) -> Iterator[Finding]:
    """Schedules that somebody has paused; that is forgotten as easily as a drained board."""
    for name in [each.schedule_id for each in schedules if each.paused][:_NAMED]:
        cure = f"`roost schedule pause {name} --off` lets it run again"
        yield fault(f"schedule {name}", "is paused", cure, level=WARNING)


def _left_out(schedule: ScheduleState, what: str) -> Iterator[Finding]:
    """Whether planned times have passed without a run since the last one."""
    last, skipped = schedule.last_run, schedule.last_skipped
    if skipped is None or (last and unix_seconds(last.planned) > unix_seconds(skipped.planned)):
        return
    if last is not None and last.outcome is None:
        yield fault(
            what,
            "has a run that does not end, and leaves out others,",
            f"`roost task logs {last.task_id}` shows whether it gets on, `roost task cancel "
            f"{last.task_id}` ends it",
            since=last.planned,
            why=f"at {local_time(skipped.planned)} {skipped.reason}",
            level=WARNING,
        )
    else:
        yield fault(
            what,
            "has left out its last run,",
            f"`roost schedule run {schedule.schedule_id}` makes up for it",
            since=skipped.planned,
            why=skipped.reason,
            level=WARNING,
        )
