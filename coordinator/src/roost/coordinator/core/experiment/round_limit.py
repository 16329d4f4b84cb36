"""Advice for an experiment that reaches its round limit while it still improves (NOTICE-009)."""

from dataclasses import replace

from roost.coordinator.core.experiment import result_table
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.state import Ended, Experiment
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.improvement import (
    TOTAL_SETTING,
    RecentGain,
    exceeds_total,
    find_recent_gain,
)
from roost.protocol.round.messages import ExperimentStatus
from roost.protocol.round.notices import Notice, NoticeCode
from roost.wire.notes import INFO


def update_advice(changes: StateChanges, experiment: Experiment) -> Experiment:
    """Add the notice `still_improving` if it applies, and remove it once training resumes."""
    diagnostics = experiment.diagnostics
    others = tuple(n for n in diagnostics.notices if n.code != NoticeCode.STILL_IMPROVING)
    experiment = replace(experiment, diagnostics=replace(diagnostics, notices=others))
    gain = _find_gain(changes, experiment) if is_cut_short(experiment) else None
    if gain is None:
        return experiment
    rounds = experiment.completed
    step = f"run `roost experiment resume {experiment.experiment_id} --rounds {2 * rounds}`"
    if exceeds_total(2 * rounds, experiment.request.hyperparams):  # Resuming changes no setting.
        options = f"--fresh --rounds {2 * rounds} --set {TOTAL_SETTING}={2 * rounds}"
        step = f"start a new experiment with `{options}`"
    text = f"{gain.describe(rounds)}. To train it further, {step}"
    return add_notices(experiment, [Notice.of(NoticeCode.STILL_IMPROVING, text, level=INFO)])


def is_cut_short(experiment: Experiment) -> bool:
    """Return whether only the round limit ended an experiment.

    A stopping criterion leaves a message. More private rounds would need a larger epsilon.
    """
    return (
        isinstance(experiment.phase, Ended)
        and experiment.status is ExperimentStatus.COMPLETED
        and experiment.message is None
        and experiment.schedule is None
        and experiment.privacy is None
    )


def _find_gain(changes: StateChanges, experiment: Experiment) -> RecentGain | None:
    best, last = experiment.results.best, experiment.rounds_ended
    if best is None or best.is_sample:  # Each sample of devices has different data.
        return None
    curve = {
        record.round: {**record.metrics, NUM_SAMPLES: record.samples or 0}
        for record in result_table.read_scores(changes, experiment)
        if record.device is None and record.split is best.split
    }
    return find_recent_gain(curve, best.objective, last)
