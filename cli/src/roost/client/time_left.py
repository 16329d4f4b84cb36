"""How long a task, a round or an experiment goes on: the same for the page and the command line."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from math import ceil
from typing import Final, NamedTuple

from roost.client.read_model import Kind, Site, topic_of
from roost.client.words import about, counted
from roost.protocol.round.messages import ExperimentState, RoundState, RoundStatus
from roost.protocol.round.topics import ROUND_STATE
from roost.protocol.task.state import TaskState, TaskStatus

_COUNTS: Final = (("epoch", "epochs"), ("step", "steps"), ("step", "of"))
"""How programs say how far they are, and how far they will go."""
_IN_SECONDS: Final = 120
_TELLS_PACE_S: Final = 2.0
"""Before that, starting up is most of the time."""


@dataclass(frozen=True, slots=True)
class Left:
    """Time that is left.

    Attributes:
        seconds: How many.
        is_limit: Whether nothing is known but the time after which it is ended.
    """

    seconds: float
    is_limit: bool = False

    def __str__(self) -> str:
        """Such as `about 40 seconds left`."""
        if not self.is_limit:
            return f"{about(self.seconds)} left"
        length, unit = (1, "second") if self.seconds < _IN_SECONDS else (60, "minute")
        return f"at most {counted(ceil(self.seconds / length), unit)} left"


class Counted(NamedTuple):
    """How far a program says it is: so many of so many epochs or steps."""

    unit: str
    part: int
    whole: int


def counted_by(progress: Mapping[str, object] | None) -> Counted | None:
    """Return how far a program is, if its report tells."""
    told = progress or {}
    for unit, all_ in _COUNTS:
        part, whole = told.get(unit), told.get(all_)
        if type(part) is int and type(whole) is int and 0 <= part <= whole and 0 < whole < 2**53:
            return Counted(unit, part, whole)
    return None


def time_left(
    state: TaskState | RoundState | ExperimentState,
    tasks: Iterable[TaskState] = (),
    age_s: float = 0.0,
) -> Left | None:
    """Return how long something goes on; None: it has ended, or nobody can know.

    Args:
        state: Of a task, a round or an experiment.
        tasks: Of a round: the states of its tasks, as far as they are known.
        age_s: Seconds since the state of a round or an experiment was written.
    """
    if isinstance(state, TaskState):
        seconds = _of_task(state)
        return Left(seconds) if seconds else None
    if state.state.final or not state.time_left_s:
        return None
    age_s = max(0.0, age_s)
    if isinstance(state, RoundState):
        return _of_round(state, tasks, state.time_left_s - age_s)
    # It counts down while a round runs, but never into the rounds that follow it.
    each_s = state.time_left_s / max(1, state.rounds - state.rounds_completed)
    seconds = round(state.time_left_s - min(each_s, age_s), 1)
    return Left(seconds) if seconds else None


def time_left_of_round(site: Site, round_id: str, now: float) -> Left | None:
    """Return the same of a round of which a site has state and tasks; `now` in Unix seconds."""
    state = site.read(ROUND_STATE, RoundState, round_id)
    if state is None:
        return None
    tasks = map(site.task, site.parts(Kind.TASK, round_id))
    return time_left(state, tasks, now - site.kept[topic_of(ROUND_STATE, round_id)].at)


def with_time_left(text: str, left: Left | None) -> str:
    """Return a text, and after it what is left if that is known."""
    return text if left is None else f"{text}, {left}"


def _of_task(state: TaskState) -> float | None:
    """What it has yet to do takes as long as what it has done."""
    found, spent_s = counted_by(state.progress), state.durations.running_s
    if state.state is not TaskStatus.RUNNING or found is None:
        return None
    if found.part == 0 or spent_s < _TELLS_PACE_S:
        return None
    return spent_s * (found.whole - found.part) / found.part


def _of_round(state: RoundState, tasks: Iterable[TaskState], limit_s: float) -> Left | None:
    """It closes when so many of the quickest have ended as it still needs updates."""
    if state.state is not RoundStatus.OPEN or limit_s <= 0:
        return None
    needed = state.k_of_n - state.updates
    known = sorted(seconds for seconds in map(_of_task, tasks) if seconds is not None)
    if 0 < needed <= len(known) and known[needed - 1] < limit_s:
        return Left(known[needed - 1])
    return Left(limit_s, is_limit=True)
