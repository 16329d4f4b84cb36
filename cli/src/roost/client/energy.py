"""The energy of tasks: joules that devices measured, and an estimate for the others."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from roost.protocol.round.reserve import round_of_launch
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START
from roost.protocol.task.report import Usage
from roost.protocol.task.state import TaskState
from roost.wire.ids import DERIVED_SEPARATOR

WATTS: Final = 5.0
"""What one busy core is taken to draw: more than a small board's, less than a workstation's."""
_UNITS: Final = ((1e6, "MJ"), (1e3, "kJ"), (1.0, "J"))


@dataclass(frozen=True, slots=True)
class Energy:
    """What some tasks took; the two parts are kept apart, so that no guess passes for a figure.

    Attributes:
        tasks: How many have run.
        measured_j: Joules of those whose devices measured them.
        estimated_j: Joules of the others, from their seconds.
    """

    tasks: int = 0
    measured_j: float = 0.0
    estimated_j: float = 0.0

    def __add__(self, other: "Energy") -> "Energy":
        return Energy(
            self.tasks + other.tasks,
            self.measured_j + other.measured_j,
            self.estimated_j + other.estimated_j,
        )

    def __str__(self) -> str:
        total = in_joules(self.measured_j + self.estimated_j)
        if not self.estimated_j:
            return f"{total}, measured"
        if not self.measured_j:
            return f"about {total}, estimated"
        return f"about {total}, of which {in_joules(self.estimated_j)} estimated"


def of_task(task: TaskState, watts: float = WATTS) -> Energy:
    """Return what the last attempt of a task took, once it has ended.

    One that tells no processor seconds, such as a cancelled one, counts as one busy core.
    """
    if not task.state.final or task.tally is not None:  # its proplets' tasks count
        return Energy()
    usage = task.usage or Usage()
    if usage.joules is not None:
        return Energy(1, measured_j=usage.joules)
    seconds = usage.cpu_s or usage.wall_s or task.durations.running_s
    return Energy(1, estimated_j=seconds * watts) if seconds else Energy()


def is_part(task: TaskState, whole: str) -> bool:
    """Tell whether a task has this id, or belongs to the task, round or experiment that has it."""
    is_below = f"{task.task_id}{DERIVED_SEPARATOR}".startswith(whole + DERIVED_SEPARATOR)
    return is_below or round_of(task) == whole


def round_of(task: TaskState) -> str | None:
    """Return the id of the round that launched a task, if one did."""
    starts = (ROUND_START.template, ROUND_EVALUATE.template)
    launch = task.launch
    return round_of_launch(launch.key) if launch is not None and launch.topic in starts else None


def summed(
    tasks: Iterable[TaskState], by: Callable[[TaskState], str], watts: float = WATTS
) -> dict[str, Energy]:
    """Return the energy of the tasks that have run, by what `by` says of each."""
    found: dict[str, Energy] = {}
    for task in tasks:
        if (energy := of_task(task, watts)).tasks:
            found[by(task)] = found.get(by(task), Energy()) + energy
    return dict(sorted(found.items()))


def in_joules(joules: float) -> str:
    """Return an amount for people, with three digits."""
    joules = float(f"{joules:.3g}")
    size, unit = next((each for each in _UNITS if joules >= each[0]), _UNITS[-1])
    return f"{joules / size:g} {unit}"
