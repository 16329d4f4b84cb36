"""Rollbacks: an old version's content becomes a new version, so that numbers only grow."""

from dataclasses import replace

from roost.chassis.effects import note
from roost.coordinator.core import lineages, model_versioning, spending
from roost.coordinator.core.changes import Changes
from roost.coordinator.core.effects import DropOutgoing, FetchModel
from roost.coordinator.core.events import BaseRead, BaseUnavailable, RollbackOrdered
from roost.coordinator.core.states import Publication, Rollback, RolledBack, Round
from roost.coordinator.core.status import count_refusal
from roost.protocol.round.label import rollback_publish_id
from roost.protocol.round.messages import ModelIndex, ModelVersion
from roost.protocol.round.messages import Rollback as RollbackOrder
from roost.protocol.round.model import ModelForm
from roost.protocol.round.refusals import UNKNOWN_LINEAGE, UNKNOWN_VERSION

_SHOWN = 10


def order(changes: Changes, event: RollbackOrdered) -> None:
    """Begin to make a new version with the content of an old one, unless it is the latest."""
    wanted = event.order
    if wanted.rollback_id is not None and _came_before(changes, wanted.rollback_id):
        return
    index: ModelIndex = changes.get("index", "") or ModelIndex()
    line = index.models.get(wanted.name)
    versions = {each.version: each for each in line.versions} if line else {}
    old = versions.get(wanted.version)
    if line is None or old is None:
        existing = ", ".join(map(str, list(versions)[-_SHOWN:])) or "none"
        detail = f"{wanted.name} has no version {wanted.version}; there are {existing}"
        count_refusal(changes, event.at, UNKNOWN_VERSION, detail)
        return
    if not lineages.is_known(changes, wanted.name):
        count_refusal(changes, event.at, UNKNOWN_LINEAGE, lineages.foreign(wanted.name, line))
        return
    said = wanted.rollback_id or f"v{wanted.version}-after-v{line.latest}"
    rollback_id = rollback_publish_id(said)
    if wanted.rollback_id is None and _came_before(changes, said):
        return
    done = any(each.publish_id == rollback_id for each in line.versions)
    same = versions[line.latest].digest == old.digest if line.latest in versions else False
    if done or not same:
        # Remembered: the index forgets the version that it makes once that is evicted. Where
        # nothing is to be done, the index may be old: who saw a newer one says the order again.
        changes.put("rolled_back", rollback_id, RolledBack(old.version))
    if done or same:
        changes.emit(note("rollback.unneeded", rollback_id=rollback_id, latest=line.latest))
        return
    changes.put("rollback", rollback_id, _rollback(changes, rollback_id, wanted.name, old))
    changes.emit(FetchModel(rollback_id, old.topic, old.digest))
    changes.emit(note("rollback.started", rollback_id=rollback_id, version=old.version))


def undo(changes: Changes, round_: Round, at: float) -> None:
    """Go back from the version that a round made, unless there is a newer one already."""
    name = model_versioning.model_name(round_.model_uri)
    index: ModelIndex | None = changes.get("index", "")
    line = index.models.get(name) if index else None
    if line is not None and line.latest == round_.version and round_.worse_than is not None:
        order(changes, RollbackOrdered(at, RollbackOrder(name=name, version=round_.worse_than)))


def _came_before(changes: Changes, said: str) -> bool:
    """Tell whether this very rollback was ordered before, and say so."""
    rollback_id = rollback_publish_id(said)
    known = changes.get("rolled_back", rollback_id) or changes.get("rollback", rollback_id)
    if known is not None:
        changes.emit(note("rollback.unneeded", rollback_id=rollback_id))
    return known is not None


def _rollback(changes: Changes, rollback_id: str, name: str, old: ModelVersion) -> Rollback:
    binary = old.form == ModelForm.SAFETENSORS
    publication = Publication(rollback_id, name, old.digest, binary, old.version, dict(old.metrics))
    return Rollback(
        rollback_id, old.topic, replace(publication, privacy=spending.of_copy(changes, old))
    )


def fetched(changes: Changes, event: BaseRead | BaseUnavailable) -> None:
    """Send the content on, or give up where it is not to be had."""
    rollback: Rollback = changes.get("rollback", event.for_id)
    if isinstance(event, BaseUnavailable):
        changes.put("rollback", event.for_id, None)
        changes.put("rolled_back", event.for_id, None)  # it may be tried again
        changes.emit(model_versioning.settled(rollback.publication))
        count_refusal(changes, event.at, UNKNOWN_VERSION, f"{rollback.model_uri}: {event.detail}")
        return
    changes.put("rollback", event.for_id, replace(rollback, ready=True))
    _pursue(changes, event.for_id, event.at, again=False)


def timer_fired(changes: Changes, rollback_id: str, at: float) -> None:
    """Send it again: no index listed it yet."""
    _pursue(changes, rollback_id, at, again=True)


def step_all(changes: Changes, at: float) -> None:
    """See what a new index says about the rollbacks that run."""
    for rollback_id, rollback in list(changes.all("rollback").items()):
        version = model_versioning.listed(rollback.publication, changes.get("index", ""))
        if version is None:
            _pursue(changes, rollback_id, at, again=False)
            continue
        changes.put("rollback", rollback_id, None)
        changes.emit(model_versioning.settled(rollback.publication), DropOutgoing(rollback_id))
        changes.emit(note("rollback.completed", rollback_id=rollback_id, model=version.topic))


def _pursue(changes: Changes, rollback_id: str, at: float, *, again: bool) -> None:
    rollback: Rollback = changes.get("rollback", rollback_id)
    if not rollback.ready:
        return
    publication = rollback.publication
    taken = model_versioning.claimed(changes, publication.name, rollback_id)
    index = changes.get("index", "")
    sent, effects = model_versioning.pursue(publication, index, taken, at, again=again)
    changes.put("rollback", rollback_id, replace(rollback, publication=sent))
    changes.emit(*effects)
