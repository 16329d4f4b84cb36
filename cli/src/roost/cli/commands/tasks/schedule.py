"""`roost schedule`: run tasks on a cron schedule."""

from pathlib import Path
from typing import Any

import click
from roost.cli.argument_flag import ArgumentFlag
from roost.cli.commands.tasks.task import TASK_SECTIONS
from roost.cli.commands.tasks.task import run as task_run
from roost.cli.commands.tasks.task_logs import show_stored_logs
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.project_options import pop_project
from roost.cli.table_rows import format_for_display
from roost.cli.tasks.command_names import resolve_command_name
from roost.cli.tasks.follow import follow_task, format_task
from roost.cli.tasks.request import DEPENDENCY_PARAMS, build_task_request
from roost.client.errors import UsageError
from roost.client.formatting.quantities import shorten_digests
from roost.client.requests.defaults import build_request
from roost.client.schedules import (
    pause_schedule,
    remove_schedule,
    schedule_state,
    schedule_states,
    set_schedule,
)
from roost.client.state.device_rows import Row
from roost.client.tasks import run_schedule
from roost.client.time_zone import local_time_zone
from roost.protocol.task.cron import find_misleading_steps
from roost.protocol.task.schedule import MissedRule, ScheduleState, SetSchedule

# Options of `task run` that do not describe the task itself.
_NON_TASK_OPTIONS = {
    "task_id",
    "detach",
    "h",
    "as_json",
    "state",
    "team",
    "broker",
    "wait_s",
    *DEPENDENCY_PARAMS,
}


@click.group(name="schedule")
def group() -> None:
    """Run tasks on a cron schedule."""


@group.command("add", cls=SectionedCommand, sections=TASK_SECTIONS)
@click.argument("name")
@click.argument("cron")
@click.option("--cron", cls=ArgumentFlag)
@click.option(
    "--zone", show_default="this machine's", help="Time zone of CRON, such as Europe/Berlin."
)
@click.option(
    "--missed",
    type=click.Choice([rule.value for rule in MissedRule]),
    default=MissedRule.SKIP.value,
    help="What to do about runs that were missed while the manager was down.",
)
@with_broker_options
def add(
    call: CommandContext,
    name: str,
    cron: str,
    zone: str | None,
    missed: str,
    file: Path | None,
    **task: Any,
) -> None:
    """Create or replace schedule NAME, which runs IMAGE with ARGS.

    CRON has the five fields of a crontab: minute, hour, day of month, month, day of week. Quote it:
    '0 3 * * *' is 03:00 every day, and '*/5 * * * *' is every five minutes.
    """
    if len(cron.split()) == 1 and not cron.startswith("@"):
        raise UsageError(
            f"CRON must be one argument, got {cron!r}; quote its five fields, as in "
            f"`roost schedule add {name} '0 3 * * *' program:backup`"
        )
    pop_project(call, None, task)  # Schedules run no project folders.
    task = resolve_command_name(call, task)
    request = build_task_request(file, {**task, "task_id": name}, call.state.broker)
    fields = {"cron": cron, "zone": zone or local_time_zone(), "missed": missed}
    task = request.model_dump(mode="json", exclude_defaults=True)
    schedule = build_request(SetSchedule, {**fields, "task": task})
    with call.connect() as connection:
        state = set_schedule(
            connection, name, schedule, call.timeout_s, call.out.note, prefer_sum=True
        )
    _show(call, state)


add.params += [param for param in task_run.params if param.name not in _NON_TASK_OPTIONS]


@group.command("list")
@with_broker_options
def list_(call: CommandContext) -> None:
    """List the schedules with their next and last runs."""
    with call.connect() as connection:
        rows = [_row(state) for state in schedule_states(connection)]
    columns = ("schedule", "image", "cron", "zone", "on", "next", "last", "outcome")
    shown = rows if call.out.as_json else format_for_display(rows)
    call.out.table(columns, shown, empty="no schedules yet; create one with `roost schedule add`")


@group.command("show")
@click.argument("name")
@with_broker_options
def show(call: CommandContext, name: str) -> None:
    """Show a schedule's next run and the outcome of its last."""
    with call.connect() as connection:
        state = schedule_state(connection, name)
    _show(call, state)
    for warning in find_misleading_steps(state.cron):
        call.out.warn(warning)


@group.command("logs")
@click.argument("name")
@click.option(
    "--on", "places", metavar="A,B,…", multiple=True, help="Show only these devices' logs."
)
@click.option(
    "--since",
    metavar="WHEN",
    help="Start time, such as yesterday, 3d or 03:00. Shows all scheduled runs since then.",
)
@with_broker_options
def logs(call: CommandContext, name: str, places: tuple[str, ...], since: str | None) -> None:
    """Show the logs of a schedule's last run.

    A manual run from `roost schedule run` is a separate task: use `roost task logs` for it.
    """
    with call.connect() as connection:
        last = schedule_state(connection, name).last_run
    if since is not None:  # The id of each run is derived from the schedule's name.
        show_stored_logs(call, name, places, since)
    elif last is not None:
        show_stored_logs(call, last.task_id, places, None)
    else:
        call.out.note(
            f"schedule {name} has had no scheduled run yet; `roost schedule run "
            f"{name}{call.target_flags}` runs it now and shows its output"
        )


@group.command("run")
@click.argument("name")
@click.option("--detach", is_flag=True, help="Return when the manager has accepted the task.")
@with_broker_options
def run(call: CommandContext, name: str, *, detach: bool) -> int:
    """Run a schedule's task now, and show its output.

    Scheduled runs are not affected.
    """
    with call.connect() as connection:
        several = schedule_state(connection, name).proplets is not None
        task = run_schedule(connection, name, call.timeout_s)
    if detach:
        call.out.result(task, format_task(task))
        return 0
    with call.hint_on_interrupt(f"task watch {task.task_id}", f"task stop {task.task_id}"):
        return follow_task(call, task.task_id, several=several)


@group.command("pause")
@click.argument("name")
@click.option("--off", is_flag=True, help="Resume the schedule.")
@with_broker_options
def pause(call: CommandContext, *, name: str, off: bool) -> None:
    """Pause schedule NAME until `pause --off`."""
    with call.connect() as connection:
        _show(call, pause_schedule(connection, name, call.timeout_s, pause=not off))


@group.command("remove")
@click.argument("name")
@with_broker_options
def remove(call: CommandContext, name: str) -> None:
    """Remove schedule NAME. A run in progress continues."""
    with call.connect() as connection:
        remove_schedule(connection, name, call.timeout_s)
    call.out.result({"schedule": name, "removed": True}, f"schedule {name} removed")


def _row(state: ScheduleState) -> Row:
    last = state.last_run
    return {
        "schedule": state.schedule_id,
        "image": state.image,
        "cron": state.cron,
        "zone": state.zone,
        "on": _describe_placement(state),
        "next": "paused" if state.paused else state.next_run,
        "last": last and last.planned,
        "outcome": last and (last.outcome.value if last.outcome else "running"),
    }


def _describe_placement(state: ScheduleState) -> str | None:
    """Describe where a schedule's tasks run, or return None for any eligible device."""
    labels = ", ".join(f"{name}={value}" for name, value in (state.selector or {}).items())
    if state.proplets is None:
        return state.proplet or labels or None
    several = str(state.proplets)
    if isinstance(state.proplets, tuple):
        several = ", ".join(state.proplets)
    elif isinstance(state.proplets, int):
        several += " proplets"
    return f"{several} with {labels}" if labels else several


def _show(call: CommandContext, state: ScheduleState) -> None:
    when = "is paused" if state.paused else f"runs next at {state.next_run}"
    if where := _describe_placement(state):
        when += f", on {'all ' if state.proplets == 'online' else ''}{where}"
    lines = [f"schedule {state.schedule_id} {when}"]
    if state.problem:
        lines = [f"schedule {state.schedule_id} does not run: {state.problem}"]
    lines.append(f"  image {shorten_digests(state.image)}, cron {state.cron!r} in {state.zone}")
    if last := state.last_run:
        outcome = last.outcome.value if last.outcome else "not finished"
        reason = f" ({last.reason})" if last.reason else ""
        lines.append(f"  last run {last.planned}: {outcome}{reason}, task {last.task_id}")
    if skipped := state.last_skipped:
        lines.append(f"  skipped {skipped.planned}: {skipped.reason}")
    call.out.result(state, "\n".join(lines))
