"""The protection of models, and the proposals that analysts publish for them (MODEL-104 ff.)."""

from collections.abc import Container
from dataclasses import replace

from roost.chassis.effects import note
from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import kinds
from roost.model_server.core.events import ModelSubmitted
from roost.model_server.core.states import Protection, Version
from roost.protocol.round.messages import ModelIndex


def is_protected(name: str, view: TypedChanges) -> bool:
    """Return whether an administrator has protected a model."""
    protection = view.get(kinds.PROTECTION, name)
    return protection is not None and protection.is_enabled


def set_protection(changes: TypedChanges, versions: list[Version], *, is_enabled: bool) -> None:
    """Protect the model that has these versions, or end its protection and its proposals."""
    name = versions[0].name
    changes.put(kinds.PROTECTION, name, Protection(is_enabled))
    changes.emit(note("model.protected" if is_enabled else "model.unprotected", name=name))
    for version in () if is_enabled else versions:
        accept(changes, version)


def accept(changes: TypedChanges, version: Version) -> None:
    """Make a proposal an ordinary version."""
    if version.proposed_by is not None:
        changes.put(kinds.VERSION, version.id, replace(version, proposed_by=None))


def find_proposer(event: ModelSubmitted, view: TypedChanges) -> str | None:
    """Return the analyst whose proposal a submitted version is, or None if it is no proposal."""
    label = event.label
    if not is_protected(label.name, view):
        return None
    parent = view.get(kinds.VERSION, f"{label.name}/{label.parent}")
    return event.analyst or (parent.proposed_by if parent else None)


def reconcile(changes: TypedChanges, index: ModelIndex, deleted: Container[str]) -> None:
    """Take over the protection of a model from the broker's index, unless a decision is stored.

    Otherwise, restoring an earlier backup would silently end the protection.
    """
    for name, line in index.models.items():
        is_stored = changes.get(kinds.VERSION, f"{name}/0") is not None and name not in deleted
        if line.protected and is_stored and changes.get(kinds.PROTECTION, name) is None:
            changes.put(kinds.PROTECTION, name, Protection(is_enabled=True))
