"""Rollbacks: an old version is republished as a new one, so version numbers only increase."""

from collections.abc import Container
from dataclasses import replace

from roost.chassis.effects import note
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import DropOutgoing, FetchModel
from roost.coordinator.core.events import BaseModelRead, BaseModelUnavailable, RollbackRequested
from roost.coordinator.core.model import ancestry, ownership, privacy_spend, versioning
from roost.coordinator.core.model.state import CompletedRollback, ModelPublication, Rollback
from roost.coordinator.core.round.state import Round
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.status import count_refusal
from roost.protocol.round.formats.model import ModelFormat
from roost.protocol.round.formats.model_label import has_configured_copy
from roost.protocol.round.messages import ModelIndex, ModelVersion
from roost.protocol.round.messages import Rollback as RollbackRequest
from roost.protocol.round.protection import is_redundant_rollback, list_trusted_versions
from roost.protocol.round.publish_ids import is_extension_publish_id, rollback_publish_id
from roost.protocol.round.refusals import UNKNOWN_LINEAGE, UNKNOWN_VERSION
from roost.protocol.round.topics import model_name
from roost.wire.requester import analyst_name

_MAX_VERSIONS_SHOWN = 10


def on_rollback_requested(
    changes: StateChanges, event: RollbackRequested, *, is_automatic: bool = False
) -> None:
    """Start a model rollback, which republishes an old version under a new version number.

    Nothing is republished if the latest version already has that content. A running experiment
    continues from the new version, unless the rollback `is_automatic` after a bad round.
    """
    request = event.request
    if request.rollback_id is not None and _is_duplicate(changes, request.rollback_id):
        return
    index: ModelIndex = changes.get(kinds.MODEL_INDEX, "") or ModelIndex()
    line = index.models.get(request.name)
    versions = {version.version: version for version in line.versions} if line else {}
    old = versions.get(request.version)
    if line is None or old is None:
        existing = ", ".join(map(str, list(versions)[-_MAX_VERSIONS_SHOWN:])) or "none"
        detail = f"{request.name} has no version {request.version}; available versions: {existing}"
        count_refusal(changes, event.at, UNKNOWN_VERSION, detail)
        return
    if not ownership.is_owned(changes, request.name):
        count_refusal(
            changes, event.at, UNKNOWN_LINEAGE, ownership.not_owned_message(request.name, line)
        )
        return
    request_id = request.rollback_id or f"v{request.version}-after-v{line.latest}"
    rollback_id = rollback_publish_id(request_id)
    # A derived id is not unique: another model, or a deleted one, may have used it before.
    if changes.get(kinds.ROLLBACK, rollback_id) is not None:
        changes.emit(note("rollback.unneeded", rollback_id=rollback_id))
        return
    done = any(version.publish_id == rollback_id for version in line.versions)
    latest = versions.get(line.latest)
    same = latest is not None and is_redundant_rollback(line, latest, old, event.analyst)
    if done or not same:
        # Record it, since the index forgets the new version once that is evicted. Do not record a
        # no-op: the index may be stale, and a client that saw a newer one repeats its request.
        changes.put(kinds.COMPLETED_ROLLBACK, rollback_id, CompletedRollback(old.version))
    if done or same:
        changes.emit(note("rollback.unneeded", rollback_id=rollback_id, latest=line.latest))
        return
    rollback = _rollback(changes, rollback_id, request.name, old, event.analyst)
    changes.put(
        kinds.ROLLBACK, rollback_id, replace(rollback, redirects_experiment=not is_automatic)
    )
    sha256 = old.sha256 if has_configured_copy(line, old.digest) else None
    changes.emit(FetchModel(rollback_id, old.topic, old.digest, sha256))
    changes.emit(note("rollback.started", rollback_id=rollback_id, version=old.version))


def roll_back_round(changes: StateChanges, round_: Round, at: float) -> None:
    """Roll back the version that a round produced or tested, unless a newer one exists."""
    name = model_name(round_.model_uri)
    index = changes.get(kinds.MODEL_INDEX, "")
    line = index.models.get(name) if index else None
    version = (
        round_.base.version if round_.is_evaluation and round_.base else round_.outcome.version
    )
    if line is not None and line.latest == version and round_.outcome.worse_than is not None:
        request = RollbackRequest(name=name, version=round_.outcome.worse_than)
        event = RollbackRequested(at, request, analyst_name(round_.origin.requester))
        on_rollback_requested(changes, event, is_automatic=True)


def _is_duplicate(changes: StateChanges, request_id: str) -> bool:
    """Return whether this rollback was already requested, and log it if so."""
    rollback_id = rollback_publish_id(request_id)
    existing = changes.get(kinds.COMPLETED_ROLLBACK, rollback_id) or changes.get(
        kinds.ROLLBACK, rollback_id
    )
    if existing is not None:
        changes.emit(note("rollback.unneeded", rollback_id=rollback_id))
    return existing is not None


def _rollback(
    changes: StateChanges, rollback_id: str, name: str, old: ModelVersion, analyst: str | None
) -> Rollback:
    binary = old.form == ModelFormat.SAFETENSORS
    publication = ModelPublication(
        rollback_id, name, old.digest, binary, old.version, dict(old.metrics)
    )
    return Rollback(
        rollback_id,
        old.topic,
        replace(
            publication,
            privacy=privacy_spend.rollback_spend(changes, old),
            ancestry=ancestry.ancestry_of(changes, old.topic, old.version),
            code=old.code,
            analyst=analyst,
        ),
    )


def on_model_fetched(changes: StateChanges, event: BaseModelRead | BaseModelUnavailable) -> None:
    """Publish the old model version fetched for a rollback, or give up if the fetch failed."""
    rollback = changes.require(kinds.ROLLBACK, event.for_id)
    if isinstance(event, BaseModelUnavailable):
        _abandon(changes, rollback, event.at, event.detail)
        return
    changes.put(kinds.ROLLBACK, event.for_id, replace(rollback, ready=True))
    _advance_publication(changes, event.for_id, event.at, resend=False)


def publish_derived_version(
    changes: StateChanges, source: str, publication: ModelPublication, at: float
) -> None:
    """Publish a cached model that was derived from the version `source` without a round."""
    publish_id = publication.publish_id
    changes.put(kinds.ROLLBACK, publish_id, Rollback(publish_id, source, publication, ready=True))
    _advance_publication(changes, publish_id, at, resend=False)


def cancel_if_deleted(changes: StateChanges, names: Container[str], at: float) -> None:
    """Cancel the unfinished rollbacks of these models if the version to restore was deleted.

    They would otherwise add that version to the next model with the same name.
    """
    index = changes.require(kinds.MODEL_INDEX, "")
    for rollback_id, rollback in list(changes.all(kinds.ROLLBACK).items()):
        publication, source = rollback.publication, index.find(rollback.model_uri)
        is_copy = not is_extension_publish_id(rollback_id)
        is_gone = source is None or (is_copy and source.digest != publication.digest)
        is_finished = versioning.find_in_index(publication, index) is not None
        if publication.name in names and is_gone and not is_finished:
            _abandon(changes, rollback, at, "it was deleted")
            changes.emit(DropOutgoing(rollback_id))


def _abandon(changes: StateChanges, rollback: Rollback, at: float, reason: str) -> None:
    rollback_id = rollback.publication.publish_id
    changes.put(kinds.ROLLBACK, rollback_id, None)
    changes.put(kinds.COMPLETED_ROLLBACK, rollback_id, None)  # Allow a retry.
    changes.emit(versioning.clear_retry_timer(rollback.publication))
    count_refusal(changes, at, UNKNOWN_VERSION, f"{rollback.model_uri}: {reason}")


def on_timer_fired(changes: StateChanges, rollback_id: str, at: float) -> None:
    """Resend the model that a rollback restores, since the model server has not listed it yet."""
    _advance_publication(changes, rollback_id, at, resend=True)


def advance_rollbacks(changes: StateChanges, at: float) -> None:
    """Complete or advance each model rollback in progress after a new model index arrives."""
    for rollback_id, rollback in list(changes.all(kinds.ROLLBACK).items()):
        version = versioning.find_in_index(
            rollback.publication, changes.require(kinds.MODEL_INDEX, "")
        )
        if version is None:
            _advance_publication(changes, rollback_id, at, resend=False)
            continue
        changes.put(ancestry.KIND, version.topic, rollback.publication.ancestry)
        changes.put(kinds.ROLLBACK, rollback_id, None)
        changes.emit(versioning.clear_retry_timer(rollback.publication), DropOutgoing(rollback_id))
        if is_extension_publish_id(rollback_id):
            continue
        changes.emit(note("rollback.completed", rollback_id=rollback_id, model=version.topic))
        if rollback.redirects_experiment:
            _redirect_experiment(changes, version)


def _redirect_experiment(changes: StateChanges, version: ModelVersion) -> None:
    """Make the experiment that trains a version's model continue from that version (EXP-024)."""
    index, name = changes.require(kinds.MODEL_INDEX, ""), model_name(version.topic)
    for id_, experiment in list(changes.all(kinds.EXPERIMENT).items()):
        if not experiment.status.final and model_name(experiment.model_uri) == name:
            base = index.find(experiment.model_uri)
            if version in list_trusted_versions(index.models[name], experiment.requester, base):
                changes.put(kinds.EXPERIMENT, id_, replace(experiment, restored_uri=version.topic))


def _advance_publication(
    changes: StateChanges, rollback_id: str, at: float, *, resend: bool
) -> None:
    rollback = changes.require(kinds.ROLLBACK, rollback_id)
    if not rollback.ready:
        return
    publication = rollback.publication
    taken = versioning.versions_being_published(changes, publication.name, rollback_id)
    index = changes.get(kinds.MODEL_INDEX, "")
    sent, effects = versioning.advance_publication(publication, index, taken, at, resend=resend)
    changes.put(kinds.ROLLBACK, rollback_id, replace(rollback, publication=sent))
    changes.emit(*effects)
