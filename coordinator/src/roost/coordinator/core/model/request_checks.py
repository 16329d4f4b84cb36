"""The checks of a training request that depend on its base model's architecture."""

from roost.coordinator.core import kinds
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ExperimentStart, ModelIndex, RoundStart
from roost.protocol.round.model_types.registry import find_base_conflict
from roost.protocol.round.topics import unquantized_topic


def find_model_error(changes: StateChanges, request: RoundStart | ExperimentStart) -> str | None:
    """Return why a request cannot train its model; None if it can, or the model is not listed."""
    index = changes.get(kinds.MODEL_INDEX, "") or ModelIndex()
    base = index.find(unquantized_topic(request.model_uri))
    return find_base_conflict(base, dict(request))
