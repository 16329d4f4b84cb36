"""The coordinator's part in deleting a model: finding the affected rounds and files."""

from collections.abc import Iterable

from roost.coordinator.core.round.state import Round
from roost.protocol.round.messages import ModelAction, ModelIndex
from roost.protocol.round.topics import model_name


def find_new_deletions(before: ModelIndex | None, index: ModelIndex) -> set[str]:
    """Return the names of the models with a deletion that the previous index did not report."""
    known = (before.requests if before else None) or ()
    return {
        outcome.name
        for outcome in index.requests or ()
        if outcome.action is ModelAction.DELETE and outcome.versions and outcome not in known
    }


def is_base_deleted(round_: Round, index: ModelIndex | None) -> bool:
    """Return whether a deletion removed a round's base model, whose name may be in use again.

    The model server protects a base model only once it has received the round's state.
    """
    if round_.base is None or index is None or not index.requests:
        return False
    if model_name(round_.model_uri) not in find_new_deletions(None, index):
        return False
    listed = index.find(round_.model_uri)
    return listed is None or listed.digest != round_.base.digest


def rounds_with_listed_model(rounds: Iterable[Round], index: ModelIndex) -> list[Round]:
    """Return the rounds whose resulting model, or else base model, is still in the index."""
    listed = {version.digest for line in index.models.values() for version in line.versions}
    return [
        round_
        for round_ in rounds
        if (model := round_.publication or round_.base) is not None and model.digest in listed
    ]
