"""`roost schedule`: run tasks at times of the day, as cron does."""

from pathlib import Path
from typing import Any

import click
from roost.cli.commands.task import launch
from roost.cli.errors import UsageProblem
from roost.cli.options import Call, remote
from roost.cli.tasks.follow import follow_to_end, task_text
from roost.cli.tasks.places import known_devices, left_out, nowhere
from roost.cli.tasks.request import AFTER, read_request, tell_unread
from roost.cli.tasks.sums import as_owners_want, demand_enough
from roost.cli.views import Row, for_people
from roost.client.orders import decode_order
from roost.client.schedules import (
    pause_schedule,
    remove_schedule,
    schedule_state,
    schedule_states,
    set_schedule,
)
from roost.client.tasks import run_schedule
from roost.client.words import image_text
from roost.client.zone import zone_here
from roost.protocol.task.calendar import step_warnings
from roost.protocol.task.schedule import MissedRule, ScheduleState, SetSchedule

#: Options of `task launch` that say nothing about the task itself.
_NOT_OF_TASKS = {"task_id", "detach", "as_json", "state", "team", "broker", "wait_s", *AFTER}


@click.group(name="schedule")
def group() -> None:
    """Run tasks at times of the day, as cron does."""


@group.command("add")
@click.argument("name")
@click.argument("cron")
@click.option(
    "--zone", show_default="this machine's", help="Time zone of the times, such as Europe/Berlin."
)
@click.option(
    "--missed",
    type=click.Choice([each.value for each in MissedRule]),
    default=MissedRule.SKIP.value,
    help="What to do about times that passed while the manager was down.",
)
@remote
def add(
    call: Call, name: str, cron: str, zone: str | None, missed: str, file: Path | None, **task: Any
) -> None:
    """Run IMAGE with ARGS at the times of CRON, or change the schedule NAME.

    CRON has the five fields of a crontab: minute, hour, day of month, month, day of week. Quote it:
    '0 3 * * *' is 03:00 every day, and '*/5 * * * *' every five minutes.
    """
    if len(cron.split()) == 1 and not cron.startswith("@"):
        raise UsageProblem(
            f"CRON is one argument, not {cron!r}: quote its five fields, as in "
            f"`roost schedule add {name} '0 3 * * *' program:backup`"
        )
    request = read_request(file, {**task, "task_id": name}, call.state.broker)
    tell_unread(call, request)
    with call.wire() as wire:
        cards = known_devices(wire)
        request = as_owners_want(call, cards, request)
        demand_enough(request)
        fields = request.model_dump(mode="json", exclude={"task_id", "v"}, exclude_defaults=True)
        given = {"cron": cron, "zone": zone or zone_here(), "missed": missed, "task": fields}
        state = set_schedule(wire, name, decode_order(SetSchedule, given), call.timeout_s)
    _show(call, state)
    if (note := nowhere(cards, request) or left_out(cards, request)) is not None:
        call.out.note(note)
    if request.proplet is None and request.proplets is None:
        call.out.note("Each run is on one proplet that can do it; with --all it is on every one.")


add.params += [each for each in launch.params if each.name not in _NOT_OF_TASKS]


@group.command("list")
@remote
def list_(call: Call) -> None:
    """List the schedules with their next and last runs."""
    with call.wire() as wire:
        rows = [_row(state) for state in schedule_states(wire)]
    columns = ("schedule", "image", "cron", "zone", "on", "next", "last", "outcome")
    shown = rows if call.out.as_json else for_people(rows)
    call.out.table(columns, shown, empty="no schedule yet; `roost schedule add` makes one")


@group.command("show")
@click.argument("name")
@remote
def show(call: Call, name: str) -> None:
    """Show when schedule NAME runs next, and how its last run ended."""
    with call.wire() as wire:
        _show(call, schedule_state(wire, name))


@group.command("run")
@click.argument("name")
@click.option("--detach", is_flag=True, help="Return when the manager has accepted the task.")
@remote
def run(call: Call, name: str, *, detach: bool) -> int:
    """Run the task of schedule NAME now, and show what it prints.

    The planned runs stay as they are.
    """
    with call.wire() as wire:
        several = schedule_state(wire, name).proplets is not None
        task = run_schedule(wire, name, call.timeout_s)
    if detach:
        call.out.result(task, task_text(task))
        return 0
    with call.goes_on(f"task watch {task.task_id}", f"task cancel {task.task_id}"):
        return follow_to_end(call, task.task_id, several=several)


@group.command("pause")
@click.argument("name")
@click.option("--off", is_flag=True, help="Let the schedule go on.")
@remote
def pause(call: Call, *, name: str, off: bool) -> None:
    """Let schedule NAME launch nothing until `pause --off`."""
    with call.wire() as wire:
        _show(call, pause_schedule(wire, name, call.timeout_s, pause=not off))


@group.command("remove")
@click.argument("name")
@remote
def remove(call: Call, name: str) -> None:
    """End schedule NAME. A run that has begun goes on."""
    with call.wire() as wire:
        remove_schedule(wire, name, call.timeout_s)
    call.out.result({"schedule": name, "removed": True}, f"schedule {name} removed")


def _row(state: ScheduleState) -> Row:
    last = state.last_run
    return {
        "schedule": state.schedule_id,
        "image": state.image,
        "cron": state.cron,
        "zone": state.zone,
        "on": _where(state),
        "next": "paused" if state.paused else state.next_run,
        "last": last and last.planned,
        "outcome": last and (last.outcome.value if last.outcome else "running"),
    }


def _where(state: ScheduleState) -> str | None:
    """Where its tasks run; None: on any device that can."""
    labels = ", ".join(f"{name}={value}" for name, value in (state.selector or {}).items())
    if state.proplets is None:
        return state.proplet or labels or None
    several = str(state.proplets)
    if isinstance(state.proplets, tuple):
        several = ", ".join(state.proplets)
    elif isinstance(state.proplets, int):
        several += " proplets"
    return f"{several} with {labels}" if labels else several


def _show(call: Call, state: ScheduleState) -> None:
    when = "is paused" if state.paused else f"runs next at {state.next_run}"
    if where := _where(state):
        when += f", on {'all ' if state.proplets == 'online' else ''}{where}"
    lines = [f"schedule {state.schedule_id} {when}"]
    if state.problem:
        lines = [f"schedule {state.schedule_id} does not run: {state.problem}"]
    lines.append(f"  image {image_text(state.image)}, cron {state.cron!r} in {state.zone}")
    if last := state.last_run:
        ended = last.outcome.value if last.outcome else "has not ended"
        why = f" ({last.reason})" if last.reason else ""
        lines.append(f"  last run {last.planned}: {ended}{why}, task {last.task_id}")
    if skipped := state.last_skipped:
        lines.append(f"  skipped {skipped.planned}: {skipped.reason}")
    call.out.result(state, "\n".join(lines))
    for warning in step_warnings(state.cron):
        call.out.note(f"warning: {warning}")
