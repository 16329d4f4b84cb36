"""Copies of the coordinator's verdicts, which last as long as their versions (MODEL-022)."""

from dataclasses import replace

from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import kinds
from roost.model_server.core.events import ExperimentStateReceived
from roost.model_server.core.model_index import best_version, versions_of
from roost.protocol.round.objective import VersionRank
from roost.protocol.round.topics import model_name
from roost.wire.ids import DERIVED_SEPARATOR


def record_verdict(changes: TypedChanges, event: ExperimentStateReceived) -> bool:
    """Mark an experiment's versions with its verdict. Return whether to publish the index.

    While the experiment runs, its next version publishes the marks unless they change the best one.
    """
    result = event.result
    if result is None or result.best is None or result.objective is None:
        return False
    name, prefix = model_name(result.best.topic), event.experiment_id + DERIVED_SEPARATOR
    before = versions_of(name, changes)
    own = [version for version in before if version.publish_id.startswith(prefix)]
    if not own:  # The model was deleted, and another one may have its name.
        return False
    initial = [version for version in before if version.version == result.first_version == 0]
    for version in (*initial, *own):
        is_considered = version.version <= result.last_version
        rank = VersionRank(
            experiment_id=event.experiment_id,
            objective=result.objective,
            population=result.best.population,
            is_best=version.topic == result.best.topic if is_considered else None,
        )
        if rank != version.rank:
            changes.put(kinds.VERSION, version.id, replace(version, rank=rank))
    after = versions_of(name, changes)
    if event.model_uri is None:
        return after != before
    old, new = best_version(before), best_version(after)
    return (old and old.version) != (new and new.version)
