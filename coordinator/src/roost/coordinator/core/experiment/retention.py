"""Retention of finished experiments, which last as long as any of their versions (EXP-052)."""

from dataclasses import replace
from typing import Final

from roost.coordinator.core import kinds
from roost.coordinator.core.experiment import learning_curves, result_table
from roost.coordinator.core.experiment.published_state import state_message
from roost.coordinator.core.experiment.state import Ended, Experiment
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.publish_ids import experiment_id_of

MAX_WITHOUT_VERSIONS: Final = 100


def on_index_read(changes: StateChanges, index: ModelIndex) -> None:
    """Record which experiments have a stored version, and let the finished others expire."""
    owners = {
        experiment_id_of(version.publish_id)
        for line in index.models.values()
        for version in line.versions
    }
    for name, experiment in list(changes.all(kinds.EXPERIMENT).items()):
        results = experiment.results
        if results.is_complete and results.has_versions != (name in owners):
            after = replace(experiment, results=replace(results, has_versions=name in owners))
            changes.put(kinds.EXPERIMENT, name, after)
            if _is_finished(after):
                changes.emit(state_message(after, changes.retention.expiry_s))
                republish_record(changes, after)


def on_changed(changes: StateChanges, experiment: Experiment) -> None:
    """Let an experiment that finished without a version expire, and evict the oldest such ones."""
    if _is_expiring(experiment):
        republish_record(changes, experiment)
    expiring = [other for other in changes.all(kinds.EXPERIMENT).values() if _is_expiring(other)]
    for evicted in expiring[:-MAX_WITHOUT_VERSIONS]:
        changes.put(kinds.EXPERIMENT, evicted.experiment_id, None)
        learning_curves.delete_curve(changes, evicted)
        result_table.delete(changes, evicted)


def _is_finished(experiment: Experiment) -> bool:
    return isinstance(experiment.phase, Ended)


def _is_expiring(experiment: Experiment) -> bool:
    return _is_finished(experiment) and not experiment.results.has_versions


def republish_record(changes: StateChanges, experiment: Experiment) -> None:
    """Publish an experiment's curve and results again, with the expiry that now applies."""
    learning_curves.republish_with_expiry(changes, experiment)
    expiry_s = changes.retention.expiry_s if _is_expiring(experiment) else None
    result_table.republish(changes, experiment, expiry_s)
