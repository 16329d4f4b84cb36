"""Faults of schedules that are not paused."""

from collections.abc import Iterator
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import Fault
from roost.manager.core.schedule_planning import FailedRuns, Schedule
from roost.manager.core.states import KNOWN_PROPLET, SCHEDULE
from roost.protocol.task.failure_remedies import suggest_remedy
from roost.protocol.task.presence import matches_labels
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.state import TaskStatus
from roost.wire.name_lists import abbreviate_names

LONG_RUN_S: Final = 300.0
"""How long a run may take before the runs that it displaces are a problem."""


def find_schedule_faults(state: TypedChanges) -> Iterator[Fault]:
    """Yield a fault for each schedule that cannot run, or fails or skips its runs."""
    for id_, schedule in state.all(SCHEDULE).items():
        if schedule.paused:
            continue
        if schedule.problem is not None:
            code = ProblemCode.SCHEDULE_INVALID
            fix = f"Replace it with `roost schedule add {id_}`, its options and the right times"
            yield Fault(code, "schedule", id_, "does not run", fix, schedule.problem)
        elif (cause := _describe_missing_devices(state, schedule)) is not None:
            fix = (
                "Enroll or label a device, which `roost device list` shows, or replace the "
                f"schedule with `roost schedule add {id_}`, its options and the right --on"
            )
            code = ProblemCode.SCHEDULE_UNMATCHED
            yield Fault(code, "schedule", id_, "targets a device that does not exist", fix, cause)
        elif (failed := _failed_runs(schedule)) is not None:
            device = f" on {failed.proplet}" if failed.proplet else ""
            text = f"fails{device}" + (f", {failed.count} times in a row" * (failed.count > 1))
            fix = suggest_remedy(
                failed.cause, f"`roost task show {failed.task_id}` has the details"
            )
            fix += f". Then retry with `roost schedule run {id_}`"
            code = ProblemCode.SCHEDULE_FAILING
            yield Fault(code, "schedule", id_, text, fix, failed.cause, failed.since)
        elif (skipping := _skipped_run(state, schedule)) is not None:
            yield skipping


def _describe_missing_devices(state: TypedChanges, schedule: Schedule) -> str | None:
    """Name the devices or labels that a schedule needs and the fleet lacks; None if it has all."""
    request, fleet = schedule.request, state.all(KNOWN_PROPLET)
    several = request.proplets if isinstance(request.proplets, tuple) else ()
    if unknown := [name for name in (request.proplet, *several) if name and name not in fleet]:
        return f"no enrolled device is named {abbreviate_names(unknown)}"
    wanted = request.selector
    if not wanted or any(
        matches_labels(wanted, k.labeled_card.effective_labels) for k in fleet.values()
    ):
        return None
    return f"no device has {', '.join(f'{name}={value}' for name, value in wanted.items())}"


def _skipped_run(state: TypedChanges, schedule: Schedule) -> Fault | None:
    """Return the fault of a schedule that skipped a run, until another starts or succeeds."""
    if schedule.skipped is None:
        return None
    (planned, cause), last, id_ = schedule.skipped, schedule.last, schedule.id
    success = schedule.failed_runs
    if (last and last.planned > planned) or (
        success and state.clock_steps.wall_time(success.since) >= planned
    ):
        return None
    code = ProblemCode.SCHEDULE_SKIPPING
    if last is None or last.outcome is not None:
        fix = f"Run it now with `roost schedule run {id_}`"
        return Fault(code, "schedule", id_, "skipped its last run", fix, cause)
    fix = (
        f"Check its progress with `roost task show {last.task_id}`, or stop it with "
        f"`roost task stop {last.task_id}`"
    )
    text = "skips runs because one has not finished"
    return Fault(code, "schedule", id_, text, fix, cause, last.at, LONG_RUN_S)


def _failed_runs(schedule: Schedule) -> FailedRuns | None:
    """Return a schedule's latest failures. An earlier release stored only its last run."""
    if (failed := schedule.failed_runs) is not None:
        return failed if failed.count else None
    # Stored: 0.4.0
    last = schedule.last
    if last is None or last.outcome not in (TaskStatus.FAILED, TaskStatus.EXPIRED):
        return None
    return FailedRuns(1, last.at, last.task_id, last.reason or "")
