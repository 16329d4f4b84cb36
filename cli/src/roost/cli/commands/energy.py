"""`roost energy`: what tasks, rounds and experiments took."""

import math
from collections.abc import Callable, Mapping
from dataclasses import asdict

import click
from roost.cli.errors import CliError, UsageProblem
from roost.cli.options import Call, remote
from roost.client.energy import WATTS, Energy, in_joules, is_part, round_of, summed
from roost.client.retained import task_states
from roost.protocol.task.state import TaskState
from roost.wire.ids import DERIVED_SEPARATOR

_BY: Mapping[str, Callable[[TaskState], str]] = {
    "round": lambda task: round_of(task) or task.group or task.task_id,
    "experiment": lambda task: task.task_id.partition(DERIVED_SEPARATOR)[0],
    "device": lambda task: task.proplet or "",
    "task": lambda task: task.task_id,
}


@click.command("energy")
@click.argument("name", metavar="[ID]", required=False)
@click.option(
    "--by",
    type=click.Choice(list(_BY)),
    show_default="round with an ID, else device",
    help="What each line is for.",
)
@click.option(
    "--watts",
    type=click.FloatRange(min=0, max=10_000, min_open=True),
    default=WATTS,
    help="Power of one busy core, for the estimate where a device measures nothing.",
)
@remote
def energy(call: Call, name: str | None, by: str | None, watts: float) -> None:
    """Show the energy that an experiment, a round or a task took, or all tasks of the last week.

    Linux devices measure it while they run on a battery, or by their processors' counters
    (powercap). For all others it is estimated from processor seconds, and shown apart.
    """
    if math.isnan(watts):
        raise UsageProblem("--watts must be a number, such as 2.5")
    with call.wire() as wire:
        tasks = [each for each in task_states(wire) if name is None or is_part(each, name)]
    if name is not None and not tasks:
        raise CliError(
            f"no task of {name!r} is known: they are kept for a week, and `roost energy --by "
            f"experiment{call.at}` lists what there is"
        )
    by = by or ("device" if name is None else "round")
    found = summed(tasks, _BY[by], watts)
    total = sum(found.values(), Energy())
    if call.out.as_json:
        for key, each in found.items():
            call.out.result({by: key, **asdict(each)})
        call.out.result({"total": True, **asdict(total), "watts": watts})
        return
    rows = [{by: key, **_cells(each)} for key, each in found.items()]
    call.out.table([by, *_cells(total)], rows, empty="no task has run to its end yet")
    if found:
        how = f" at {watts:g} W for each busy core (--watts)" if total.estimated_j else ""
        call.out.line(f"in all {total}{how}")


def _cells(each: Energy) -> dict[str, object]:
    amounts = {"measured": each.measured_j, "estimated": each.estimated_j}
    return {"tasks": each.tasks, **{k: in_joules(j) if j else None for k, j in amounts.items()}}
