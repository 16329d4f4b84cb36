"""Model ownership: the coordinator versions models that it trained, adopted or saw at version 0.

A coordinator that lost its state finds unknown versions in the model index. Continuing from them is
probably right, but an operator must decide: this may be the wrong broker, or the model may belong
to another coordinator.
"""

from typing import Final

from roost.chassis.effects import note
from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.events import ModelAdoptionRequested
from roost.coordinator.core.model.state import OwnedModel
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.status import count_refusal, publish_unowned_models
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.refusals import UNKNOWN_VERSION

KIND: Final[Kind[OwnedModel]] = Kind("lineage")
_MAX_NAMES_SHOWN: Final = 50


def is_owned(changes: StateChanges, name: str) -> bool:
    """Return whether this coordinator owns the model's versioning."""
    return changes.get(KIND, name) is not None


def not_owned_message(name: str, line: ModelLine | None) -> str:
    """Return the error message for a model that this coordinator does not own."""
    latest = "an unknown version" if line is None else f"version {line.latest}"
    return (
        f"{name} is at {latest}, produced by rounds unknown to this coordinator: "
        "its state was lost, or the model belongs to another coordinator"
    )


def claim_local_models(changes: StateChanges, index: ModelIndex) -> None:
    """Take over version numbering for models that are at version 0 or were trained here."""
    for name, line in index.models.items():
        if not is_owned(changes, name) and (line.latest == 0 or _has_local_version(changes, line)):
            changes.put(KIND, name, OwnedModel(line.latest))
    _publish_unadopted(changes, index)


def _has_local_version(changes: StateChanges, line: ModelLine) -> bool:
    return any(_is_local_version(changes, version) for version in line.versions)


def _is_local_version(changes: StateChanges, version: ModelVersion) -> bool:
    """Return whether one of this coordinator's rounds produced a model version.

    Merely sharing the round's id is not enough.
    """
    round_ = changes.get(kinds.ROUND, version.publish_id)
    if round_ is not None:
        return round_.publication is not None and round_.publication.digest == version.digest
    past = changes.get(kinds.USED_ROUND_ID, version.publish_id)
    return past is not None and past.outcome == f"completed, {version.topic}"


def adopt(changes: StateChanges, event: ModelAdoptionRequested) -> None:
    """Take ownership of a model, provided that its latest version is the requested one."""
    name, wanted = event.request.name, event.request.version
    index = changes.get(kinds.MODEL_INDEX, "")
    line = index.models.get(name) if index else None
    if index is None or line is None or line.latest != wanted:
        reason = "the model index has not arrived yet" if index is None else "no such model"
        reason = reason if line is None else f"its latest version is {line.latest}"
        count_refusal(
            changes, event.at, UNKNOWN_VERSION, f"cannot adopt {name} at version {wanted}: {reason}"
        )
        return
    if is_owned(changes, name):
        changes.emit(note("model.known", name=name, version=wanted))
        return
    changes.put(KIND, name, OwnedModel(wanted))
    changes.emit(note("model.adopted", name=name, version=wanted))
    _publish_unadopted(changes, index)


def _publish_unadopted(changes: StateChanges, index: ModelIndex) -> None:
    names = [name for name in index.models if not is_owned(changes, name)]
    publish_unowned_models(changes, tuple(names[:_MAX_NAMES_SHOWN]))
