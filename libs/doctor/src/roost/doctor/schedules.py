"""Checks of how schedules are configured: whether they target a device, or are paused."""

import shlex
from collections.abc import Iterable, Iterator, Mapping

from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.task.presence import matches_labels
from roost.protocol.task.schedule import ScheduleState
from roost.wire.name_lists import abbreviate_names

_MAX_NAMES_SHOWN = 20


def check_schedules(
    schedules: Iterable[ScheduleState], devices: Mapping[str, Mapping[str, str]]
) -> Iterator[Finding]:
    """Check the active schedules.

    Args:
        schedules: The schedules that are not paused.
        devices: The labels of every known device, by name.
    """
    for schedule in schedules:
        what = f"schedule {schedule.schedule_id}"
        argv = ("roost", "schedule", "add", schedule.schedule_id, schedule.cron, schedule.image)
        replace = f"Replace it with `{shlex.join(argv)}`, its other options and the right"
        several = schedule.proplets if isinstance(schedule.proplets, tuple) else ()
        unknown = [name for name in (schedule.proplet, *several) if name and name not in devices]
        if unknown:
            known = ", ".join([*devices][:_MAX_NAMES_SHOWN]) or "none"
            why = f"{abbreviate_names(unknown, _MAX_NAMES_SHOWN)} was never seen; known: {known}"
            cause, remedy = "targets an unknown device", f"{replace} --on"
            yield fault_finding(what, cause, remedy, why=why, level=WARNING)
        if not selector_matches_any_device(schedule, devices):
            why = _describe_label_mismatch(schedule.selector or {}, devices.values())
            cause, remedy = "targets labels that no device has", f"{replace} --on"
            yield fault_finding(what, cause, remedy, why=why, level=WARNING)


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
