"""Remaining-time estimates for tasks, rounds and experiments, shared by dashboard and CLI."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from math import ceil
from typing import Final, NamedTuple

from roost.client.formatting.quantities import format_rough_duration
from roost.client.state.read_model import EntityKind, ReadModel, format_topic
from roost.protocol.round.messages import ExperimentState, RoundState, RoundStatus
from roost.protocol.round.topics import ROUND_STATE
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.quantities import format_count

_PROGRESS_KEYS: Final = (("epoch", "epochs"), ("step", "steps"), ("step", "of"))
"""The pairs of progress keys in which programs report their position and their total."""
_IN_SECONDS: Final = 120
_MIN_RUNTIME_S: Final = 2.0
"""The minimum run time for an estimate; before that, startup dominates."""


@dataclass(frozen=True, slots=True)
class TimeEstimate:
    """An estimate of the remaining time.

    Attributes:
        seconds: The remaining time.
        is_limit: Whether this is only the time until the timeout, for lack of an estimate.
    """

    seconds: float
    is_limit: bool = False

    def __str__(self) -> str:
        """Format the estimate, such as `about 40 seconds left`."""
        if not self.is_limit:
            return f"{format_rough_duration(self.seconds)} left"
        length, unit = (1, "second") if self.seconds < _IN_SECONDS else (60, "minute")
        return f"at most {format_count(ceil(self.seconds / length), unit)} left"


class ProgressCount(NamedTuple):
    """A program's reported progress: the completed and total number of epochs or steps."""

    unit: str
    part: int
    whole: int


def parse_progress(progress: Mapping[str, object] | None) -> ProgressCount | None:
    """Extract the epoch or step count from a progress report, or return None."""
    report = progress or {}
    for unit, total_key in _PROGRESS_KEYS:
        part, whole = report.get(unit), report.get(total_key)
        if type(part) is int and type(whole) is int and 0 <= part <= whole and 0 < whole < 2**53:
            return ProgressCount(unit, part, whole)
    return None


def estimate_time_left(
    state: TaskState | RoundState | ExperimentState,
    tasks: Iterable[TaskState] = (),
    age_s: float = 0.0,
) -> TimeEstimate | None:
    """Estimate the remaining time, or return None if it has ended or cannot be estimated.

    Args:
        state: The state of a task, round or experiment.
        tasks: For a round, the known states of its tasks.
        age_s: The age of a round's or experiment's state, in seconds.
    """
    if isinstance(state, TaskState):
        seconds = _estimate_task(state)
        return TimeEstimate(seconds) if seconds else None
    if state.state.final or not state.time_left_s:
        return None
    age_s = max(0.0, age_s)
    if isinstance(state, RoundState):
        return _estimate_round(state, tasks, state.time_left_s - age_s)
    # Count down during the current round, but not into the time of later rounds.
    round_s = state.time_left_s / max(1, state.rounds - state.rounds_completed)
    seconds = round(state.time_left_s - min(round_s, age_s), 1)
    return TimeEstimate(seconds) if seconds else None


def estimate_round_time_left(site: ReadModel, round_id: str, now: float) -> TimeEstimate | None:
    """Estimate a round's remaining time from the read model. `now` is in Unix seconds."""
    state = site.read(ROUND_STATE, RoundState, round_id)
    if state is None:
        return None
    tasks = map(site.task, site.child_ids(EntityKind.TASK, round_id))
    return estimate_time_left(
        state, tasks, now - site.retained[format_topic(ROUND_STATE, round_id)].at
    )


def append_time_left(text: str, left: TimeEstimate | None) -> str:
    """Append the remaining time to a text, if it is known."""
    return text if left is None else f"{text}, {left}"


def _estimate_task(state: TaskState) -> float | None:
    """Extrapolate a task's remaining seconds from its pace so far."""
    progress, spent_s = parse_progress(state.progress), state.durations.running_s
    if state.state is not TaskStatus.RUNNING or progress is None:
        return None
    if progress.part == 0 or spent_s < _MIN_RUNTIME_S:
        return None
    return spent_s * (progress.whole - progress.part) / progress.part


def _estimate_round(
    state: RoundState, tasks: Iterable[TaskState], limit_s: float
) -> TimeEstimate | None:
    """Estimate when the fastest tasks will have delivered the updates that a round still needs."""
    if state.state is not RoundStatus.OPEN or limit_s <= 0:
        return None
    needed = state.k_of_n - state.updates
    estimates = sorted(seconds for seconds in map(_estimate_task, tasks) if seconds is not None)
    if 0 < needed <= len(estimates) and estimates[needed - 1] < limit_s:
        return TimeEstimate(estimates[needed - 1])
    return None if state.timeout_is_default else TimeEstimate(limit_s, is_limit=True)
