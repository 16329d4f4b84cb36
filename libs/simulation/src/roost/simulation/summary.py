"""The end of a simulation: its comparison with the baselines, and one next step (PROG-121)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, TypeAlias

from roost.client.errors import NotFound
from roost.client.formatting.text_table import format_table
from roost.client.results.baselines import FEDERATED, PooledComparison, describe_pooled
from roost.client.results.record import ExperimentRecord
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.improvement import (
    TOTAL_SETTING,
    RecentGain,
    exceeds_total,
    find_overshoot,
    find_recent_gain,
    find_setback,
)
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.objective import sign_of
from roost.simulation.config import SimulationConfig
from roost.simulation.pooled_baseline import train_pooled
from roost.simulation.runs.record import RunJournal, write_results
from roost.simulation.runs.results import read_run
from roost.site.reporting import Reporter
from roost.wire.notes import INFO

_MIN_JUDGED_ROUNDS: Final = 3
"""The fewest rounds in which a model can count as still improving."""
_MAX_SHARE_LEFT: Final = 0.2
"""The share of a gap that may remain for it to count as closed."""
_MIN_PROGRESS: Final = 0.1
"""A model has stopped improving if its last rounds gained less than this share of its gap."""
_COMPARE: Final = "To compare aggregation strategies"
_STRATEGIES: Final = ("fedavg", "fedavgm", "fedadam")


@dataclass(frozen=True)
class NextRun:
    """A variation of the finished run.

    Attributes:
        changes: The new values, by the name of their argument of `simulate`.
        strategies: The strategies to compare, or empty for a single run.
        hyperparams: The new values of hyperparameters. The others stay as they are.
    """

    changes: Mapping[str, object] = field(default_factory=dict)
    strategies: tuple[str, ...] = ()
    hyperparams: Mapping[str, int] = field(default_factory=dict)

    @property
    def is_resumed(self) -> bool:
        """Whether the finished run can be resumed, because only its rounds change."""
        return "rounds" in self.changes and not self.hyperparams


FormatRun: TypeAlias = Callable[[NextRun], str]
"""A function that returns the instruction for a run, such as "run `roost try …`"."""


def format_arguments(run: NextRun) -> str:
    """Return the instruction for a caller of `simulate`."""
    if run.strategies:
        return f"repeat the call with each strategy of {run.strategies}, and `compare` the runs"
    arguments = ", ".join(f"{name}={value!r}" for name, value in run.changes.items())
    added = f" and the hyperparameters `{dict(run.hyperparams)}`" if run.hyperparams else ""
    return f"repeat the call with `{arguments}`{added}" + (
        "" if run.is_resumed else " as a new run"
    )


def summarize(
    out: Reporter,
    folder: Path,
    simulation: SimulationConfig,
    journal: RunJournal,
    format_run: FormatRun,
) -> list[str]:
    """Train a finished run's pooled baseline if that is due, and return the lines of its summary.

    The site must have stopped, so that its devices have released their memory.
    """
    try:
        record = read_run(folder).results()
    # Stored: 0.3.0
    except NotFound:  # An earlier release stored the run.
        return []
    if simulation.baselines and (
        record.pooled_baseline is None or record.pooled_baseline.has_failed
    ):
        pooled = train_pooled(out, folder, simulation, record)
        record = record.model_copy(update={"pooled_baseline": pooled})
    gain, comparison = _find_gain(record), PooledComparison.of(record)
    lines = format_table(list(comparison.rows()[0]), comparison.rows()) if comparison else []
    lines = [*lines, *describe_pooled(record)]
    if not simulation.baselines and _could_compare(simulation, record):
        lines.append("To compare with pooled training and with each device alone, add --baselines.")
    advice = gain.describe(simulation.rounds) if gain else None
    has_gap = comparison is not None and comparison.is_gap_large
    if (advice or has_gap) and any(n.code == NoticeCode.LR_SCHEDULE for n in record.state.notices):
        advice = "fix the learning rate schedule first, as its warning describes"
    elif (advice or has_gap) and (setback := _describe_setback(simulation, record)):
        advice = f"{setback}. {_COMPARE}, {format_run(NextRun(strategies=_STRATEGIES))}"
        gain = None  # A recovery is no reason to train for longer.
    elif comparison and has_gap:
        is_sized = bool(record.state.result and record.state.result.sizes_schedule)
        reason, run = _choose_next_run(simulation, comparison, gain, sizes_schedule=is_sized)
        advice = ". ".join(filter(None, (advice, f"{reason}, {format_run(run)}")))
    elif advice:
        advice += f". To train it further, {format_run(_longer(simulation))}"
    # The coordinator's notice recommends `roost experiment resume`, which needs a running site.
    own = [Notice.of(NoticeCode.STILL_IMPROVING, advice, level=INFO)] if gain and advice else []
    notices = (*(n for n in record.state.notices if n.code != NoticeCode.STILL_IMPROVING), *own)
    state = record.state.model_copy(update={"notices": notices})
    write_results(folder, record.model_copy(update={"state": state}))
    journal.update(notices=notices)
    return [*lines, advice[0].upper() + advice[1:]] if advice else lines


def _could_compare(simulation: SimulationConfig, record: ExperimentRecord) -> bool:
    is_allowed = simulation.devices > 1 and simulation.work_s is None and simulation.epsilon is None
    return is_allowed and record.metric is not None and bool(record.held_out_means())


def _find_gain(record: ExperimentRecord) -> RecentGain | None:
    """Return the gain behind the coordinator's notice, if it gave one."""
    result, codes = record.state.result, {notice.code for notice in record.state.notices}
    if NoticeCode.STILL_IMPROVING not in codes or not (result and result.objective):
        return None
    curve = _held_out_curve(record)
    return find_recent_gain(curve, result.objective, max(curve, default=0))


def _held_out_curve(record: ExperimentRecord) -> dict[int, dict[str, float]]:
    return {s.round: {**s.metrics, NUM_SAMPLES: s.samples or 0} for s in record.held_out_means()}


def _is_fedavg(simulation: SimulationConfig) -> bool:
    return bool(simulation.strategy.get("strategy", "fedavg") == "fedavg")


def _describe_setback(simulation: SimulationConfig, record: ExperimentRecord) -> str | None:
    """Describe a final decline, or an overshoot of a strategy other than FedAvg; otherwise None."""
    result, curve = record.state.result, _held_out_curve(record)
    if not (result and result.objective):
        return None
    if decline := find_setback(curve, result.objective, max(curve, default=0)):
        return f"the model got worse: {decline.describe()}"
    overshoot = None if _is_fedavg(simulation) else find_overshoot(curve, result.objective)
    return f"the strategy overshot: {overshoot.describe()}" if overshoot else None


def _longer(simulation: SimulationConfig) -> NextRun:
    rounds = 2 * simulation.rounds
    total = {TOTAL_SETTING: rounds} if exceeds_total(rounds, simulation.hyperparams) else {}
    return NextRun({"rounds": rounds}, hyperparams=total)


def _choose_next_run(
    simulation: SimulationConfig,
    comparison: PooledComparison,
    gain: RecentGain | None,
    *,
    sizes_schedule: bool,
) -> tuple[str, NextRun]:
    """Return the run that should close a large gap to pooled training, and the reason for it."""
    if simulation.rounds < _MIN_JUDGED_ROUNDS:
        return "So few rounds rarely suffice. To train for longer", _longer(simulation)
    if gain is None and sizes_schedule:  # Its decay flattens any curve at the end.
        return "To give the learning rate schedule more rounds", _longer(simulation)
    if gain is None:  # That only means that the gain is unclear, for example with few samples.
        if (
            _recent_progress(comparison, max(2, simulation.rounds // 3))
            > _MIN_PROGRESS * comparison.gap
        ):
            return "The gap was still narrowing. To train for longer", _longer(simulation)
        return f"The model had stopped improving. {_COMPARE}", NextRun(strategies=_STRATEGIES)
    if (
        _is_fedavg(simulation)
        and _share_left(comparison, gain, simulation.rounds) > _MAX_SHARE_LEFT
    ):
        reason = "At that pace, twice the rounds would not close the gap"
        return f"{reason}. To speed it up with server momentum", NextRun({"strategy": "fedavgm"})
    return "To train it further", _longer(simulation)


def _recent_progress(comparison: PooledComparison, rounds: int) -> float:
    """Return the amount by which the last `rounds` narrowed the gap, or 0 if they did not."""
    curve = comparison.curves[FEDERATED]
    first = max((n for n in curve if n <= max(curve) - rounds), default=min(curve))
    return max(0, sign_of(comparison.objective) * (comparison.final(FEDERATED) - curve[first]))


def _share_left(comparison: PooledComparison, gain: RecentGain, rounds: int) -> float:
    """Return the share of the gap that remains after more rounds, if it shrinks as it last did."""
    closed = _recent_progress(comparison, gain.rounds)
    return float((comparison.gap / (comparison.gap + closed)) ** (rounds / gain.rounds))
