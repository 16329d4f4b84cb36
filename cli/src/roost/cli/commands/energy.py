"""`roost energy`: show the energy used by tasks, rounds and experiments."""

import math
from collections.abc import Callable, Mapping
from dataclasses import asdict

import click
from roost.cli.options import CommandContext, with_broker_options
from roost.client.errors import RoostError, UsageError
from roost.client.state.energy import (
    DEFAULT_WATTS,
    Energy,
    format_joules,
    launching_round_id,
    task_belongs_to,
    total_energy_by,
)
from roost.client.state.queries import task_states
from roost.protocol.task.state import TaskState
from roost.wire.ids import DERIVED_SEPARATOR

_GROUP_KEYS: Mapping[str, Callable[[TaskState], str]] = {
    "round": lambda task: launching_round_id(task) or task.group or task.task_id,
    "experiment": lambda task: task.task_id.partition(DERIVED_SEPARATOR)[0],
    "device": lambda task: task.proplet or "",
    "task": lambda task: task.task_id,
}


@click.command("energy")
@click.argument("name", metavar="[ID]", required=False)
@click.option(
    "--by",
    type=click.Choice(list(_GROUP_KEYS)),
    show_default="round with an ID, else device",
    help="How to group the rows.",
)
@click.option(
    "--watts",
    type=click.FloatRange(min=0, max=10_000, min_open=True),
    default=DEFAULT_WATTS,
    help="Power draw of one busy core in watts, for devices that cannot measure energy.",
)
@with_broker_options
def energy(call: CommandContext, name: str | None, by: str | None, watts: float) -> None:
    """Show the energy used by an experiment, round or task.

    Without ID, show all tasks of the last week. Linux devices measure energy while on battery, or
    with their CPU's counters (powercap). For other devices, it is estimated from CPU time and shown
    separately.
    """
    if math.isnan(watts):
        raise UsageError("--watts must be a number, such as 2.5")
    with call.connect() as connection:
        tasks = [
            task for task in task_states(connection) if name is None or task_belongs_to(task, name)
        ]
    if name is not None and not tasks:
        raise RoostError(
            f"no tasks found for {name!r} (tasks are retained for a week); run `roost energy --by "
            f"experiment{call.target_flags}` to see what exists"
        )
    by = by or ("device" if name is None else "round")
    usage_by_key = total_energy_by(tasks, _GROUP_KEYS[by], watts)
    total = sum(usage_by_key.values(), Energy())
    if call.out.as_json:
        for key, usage in usage_by_key.items():
            call.out.result({by: key, **asdict(usage)})
        call.out.result({"total": True, **asdict(total), "watts": watts})
        return
    rows = [{by: key, **_cells(usage)} for key, usage in usage_by_key.items()]
    call.out.table([by, *_cells(total)], rows, empty="no task has finished yet")
    if usage_by_key:
        assumption = f" at {watts:g} W per busy core (--watts)" if total.estimated_j else ""
        call.out.line(f"total: {total}{assumption}")


def _cells(usage: Energy) -> dict[str, object]:
    amounts = {"measured": usage.measured_j, "estimated": usage.estimated_j}
    return {
        "tasks": usage.tasks,
        **{k: format_joules(j) if j else None for k, j in amounts.items()},
    }
