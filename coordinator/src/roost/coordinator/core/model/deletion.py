"""The coordinator's part in deleting a model: finding the files that it no longer needs."""

from collections.abc import Iterable

from roost.coordinator.core.states import Round
from roost.protocol.round.messages import ModelAction, ModelIndex


def find_new_deletions(before: ModelIndex | None, index: ModelIndex) -> set[str]:
    """Return the names of the models with a deletion that the previous index did not report."""
    known = (before.requests if before else None) or ()
    return {
        outcome.name
        for outcome in index.requests or ()
        if outcome.action is ModelAction.DELETE and outcome.versions and outcome not in known
    }


def rounds_with_listed_model(rounds: Iterable[Round], index: ModelIndex) -> list[Round]:
    """Return the rounds whose resulting model, or else base model, is still in the index."""
    listed = {version.digest for line in index.models.values() for version in line.versions}
    return [
        round_
        for round_ in rounds
        if (model := round_.publication or round_.base) is not None and model.digest in listed
    ]
