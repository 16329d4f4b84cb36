"""Pooled training: a second simulation, whose one device gets every partition (PROG-120).

That device evaluates its own model. Scoring the model on the other devices would leak rows into its
training if the script splits off held-out rows after partitioning.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import count
from math import isclose
from pathlib import Path
from typing import Final

from roost.client.errors import RoostError
from roost.client.results.record import ExperimentRecord, PooledBaseline
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.protocol.round.improvement import TOTAL_SETTING, stated_total
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.objective import Split
from roost.protocol.round.result_table import ScoreRecord
from roost.simulation.config import SimulationConfig
from roost.simulation.runner import start_simulation
from roost.simulation.runs.store import RunStore
from roost.simulation.training import train_rounds
from roost.site.reporting import Reporter
from roost.site.state_dir import StateDir
from roost.wire.notes import NoteLike

_FOLDER: Final = "pooled"
_FEDERATED_ONLY: Final = ("proximal_mu", "scaffold")
_MIN_SHARE: Final = 0.9
"""The pooled device needs this share of the devices' samples. Splits and batches round counts."""
_TOLERANCE: Final = 1e-4
_MAX_ROUNDING: Final = 0.1
"""The share by which whole pooled rounds may differ from the federated training."""
_NO_SCORES: Final = (
    "Pooled training was skipped, because no held-out metric ranks the versions. Call "
    "`fl.evaluate` before the round, and return `accuracy` or `loss`, or name a metric with "
    "--objective."
)
_OTHER_ROWS: Final = (
    "The two figures are not from the same held-out rows, or their metric is not a mean over rows: "
    "the runs already score the untrained model differently. For an exact comparison, split off "
    "the held-out rows before `fl.shard`, and use `fl.metrics` for F1, AUC and RMSE."
)


class _UnpooledDataError(Exception):
    """The pooled device has only a part of the data."""


def train_pooled(
    out: Reporter, folder: Path, simulation: SimulationConfig, federated: ExperimentRecord
) -> PooledBaseline:
    """Train the pooled baseline of a finished simulation. A failure becomes the result's note.

    Args:
        out: The receiver of progress.
        folder: The folder of the finished run.
        simulation: Its configuration.
        federated: Its results.
    """
    result = federated.state.result
    if not (result and result.objective and federated.held_out_means()):
        return PooledBaseline(note=_NO_SCORES)
    config, site = _configure(simulation, result.objective), StateDir(folder / _FOLDER)
    expected = _training_samples(federated)

    def check(complete: RoundComplete) -> None:
        number = int(complete.round_id.rpartition(":")[2])
        out.status(f"pooled training: round {number} of {config.rounds}")
        if (samples := complete.samples) < _MIN_SHARE * expected:
            raise _UnpooledDataError(
                f"Pooled training was skipped, because one device gets only {samples:,} of the "
                f"devices' {expected:,} training samples. Partition the data with `fl.shard`, or "
                "use both results of `index, count = fl.partition()`, as in `files[index::count]`."
            )

    out.step("training one device on all partitions …")
    remove_tree(site.root)
    try:
        journal = RunStore(folder, out.note).open(site.root, _FOLDER, config, resume=False)
        with start_simulation(_SilentReporter(), site, config, journal) as run:
            train_rounds(run, lambda _text: None, check)
            scores = run.save_results().held_out_means()
    except RoostError as error:
        note = f"Pooled training failed (its files are in {site.root}; --resume retries): {error}"
        return PooledBaseline(note=note, has_failed=True)
    except _UnpooledDataError as error:
        remove_tree(site.root)
        return PooledBaseline(note=str(error))
    remove_tree(site.root)
    scale = federated.state.rounds_completed / config.rounds
    rounding = _describe_rounding(simulation)
    other_rows = None if _have_same_rows(federated.held_out_means(), scores) else _OTHER_ROWS
    return PooledBaseline(
        scores=tuple(s.model_copy(update={"round": round(s.round * scale)}) for s in scores),
        note=" ".join(filter(None, (rounding, other_rows))) or None,
        is_unequal=rounding is not None,
    )


def _pooled_rounds(simulation: SimulationConfig, rounds: int) -> int:
    """Return the whole rounds on all data that come closest to a number of federated rounds."""
    return max(1, round(rounds * simulation.devices_per_round / simulation.devices))


def _describe_rounding(simulation: SimulationConfig) -> str | None:
    """Return why whole pooled rounds cannot match the federated training, or None if they can."""

    def ratio(rounds: int) -> float:
        pooled = _pooled_rounds(simulation, rounds) * simulation.devices
        return pooled / (rounds * simulation.devices_per_round)

    fair = next(n for n in count(simulation.rounds) if abs(ratio(n) - 1) <= _MAX_ROUNDING)
    if fair == simulation.rounds:
        return None
    return (
        f"There is no verdict: pooled training runs whole rounds on all data, so it trained "
        f"{ratio(simulation.rounds):.2g} times as much as the sampled devices. For a fair "
        f"comparison, use --rounds {fair}."
    )


def _configure(simulation: SimulationConfig, objective: str) -> SimulationConfig:
    """Return the simulation of one device that makes as many passes over the data."""
    hyperparams = dict(simulation.hyperparams)
    hyperparams |= {name: 0 for name in _FEDERATED_ONLY if name in hyperparams}
    if total := stated_total(hyperparams):
        hyperparams[TOTAL_SETTING] = _pooled_rounds(simulation, total)
    return replace(
        simulation,
        devices=1,
        rounds=_pooled_rounds(simulation, simulation.rounds),
        hyperparams=hyperparams,
        objective=objective,
        is_pooled=True,
        baselines=False,
        strategy={},
        strategy_sources={},
        round_s=None,
        model=None,
        per_round=None,
        update_type=None,
        slow=None,
        evaluate_every=None,
        local_baselines=None,
    )


def _training_samples(record: ExperimentRecord) -> int:
    """Return the number of training samples that the devices are known to have together."""
    latest = Counter[str | None]()
    for score in record.scores:
        if score.split is Split.TRAINING:
            latest[score.device] = max(latest[score.device], score.samples or 0)
    largest_round = latest.pop(None, 0)
    return max(largest_round, latest.total())


def _have_same_rows(federated: Sequence[ScoreRecord], pooled: Sequence[ScoreRecord]) -> bool:
    """Return False if the scores of the untrained model show that the held-out rows differ."""
    first, other = federated[0], pooled[0] if pooled else None
    if other is None or first.round or other.round or first.samples != federated[-1].samples:
        return True  # Only a sample of the devices has scored it.
    names = first.metrics.keys() & other.metrics.keys()
    return all(
        isclose(first.metrics[n], other.metrics[n], rel_tol=_TOLERANCE)
        for n in names & {"accuracy", "loss"} or names
    )


class _SilentReporter:
    """A `Reporter` that drops everything, because the federated run has shown the same notes."""

    as_json = shows_status = False

    def line(self, text: str = "") -> None:
        """Ignore a line."""

    def result(self, value: Mapping[str, object], text: str | None = None) -> None:
        """Ignore a result."""

    def note(self, note: NoteLike) -> None:
        """Ignore a note."""

    status = step = line
