"""Version assignment: take the next number from the index and resend until the model is listed.

The model server creates one version per ``publish_id``, however often and under whichever number
the model is sent. Resending is therefore safe, including under the next number when another
publisher took the first one.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from roost.chassis.effects import ClearTimer, Effect, SetTimer
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import PublishModel
from roost.coordinator.core.model.state import ModelPublication
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ModelIndex, ModelVersion, RoundStatus
from roost.wire.backoff import backoff

FIRST_RETRY_S: Final = 2.0
MAX_RETRY_S: Final = 30.0
STORED_BYTES_PER_S: Final = 20_000_000
"""A slow model server's speed, which sets the extra wait before a large model is resent."""
MAX_DEFERRING_ATTEMPTS: Final = 5
"""Attempts that skip a number claimed by another publication, whose file may have been lost."""


def publication_timer_key(publish_id: str) -> str:
    """Return the key of the timer that resends a model to the model server."""
    return f"publish/{publish_id}"


def active_publications(changes: StateChanges) -> Iterator[ModelPublication]:
    """Yield every model that a round or a rollback is currently publishing to the model server."""
    for round_ in changes.all(kinds.ROUND).values():
        if round_.publication and round_.status is RoundStatus.PUBLISHING:
            yield round_.publication
    for rollback in changes.all(kinds.ROLLBACK).values():
        yield rollback.publication


def versions_being_published(changes: StateChanges, name: str, publish_id: str) -> frozenset[int]:
    """Return the version numbers already claimed by other pending publications of a model."""
    return frozenset(
        publication.version
        for publication in active_publications(changes)
        if publication.name == name
        and publication.publish_id != publish_id
        and publication.version is not None
    )


def find_by_publish_id(publish_id: str, name: str, index: ModelIndex) -> ModelVersion | None:
    """Return the model version that was created by the publish request with this id."""
    line = index.models.get(name)
    versions = reversed(line.versions if line else ())
    return next((version for version in versions if version.publish_id == publish_id), None)


def find_in_index(publication: ModelPublication, index: ModelIndex) -> ModelVersion | None:
    """Return the version under which the model index lists a submitted model, if it does."""
    version = find_by_publish_id(publication.publish_id, publication.name, index)
    return version if version is not None and version.digest == publication.digest else None


def advance_publication(
    publication: ModelPublication,
    index: ModelIndex | None,
    taken: frozenset[int],
    at: float,
    *,
    resend: bool,
    size: int = 0,
) -> tuple[ModelPublication, tuple[Effect, ...]]:
    """Assign a model its next version number and send it to the model server when needed.

    It is sent if it has no number yet, lost its number to another model, or ``resend`` is set.

    Nothing is sent without an index from the current connection, since the next number is unknown.
    A publication keeps its retry timer until it is listed. If the timer fires while there is no
    index, the model is resent as soon as an index arrives.

    Args:
        publication: The model to publish.
        index: The model index from the current connection, if one has arrived.
        taken: The version numbers that other publications of this model were sent with.
        at: The current time in epoch seconds.
        resend: Whether to resend the model even if it was sent before.
        size: The model's approximate size in bytes.
    """
    line = index.models.get(publication.name) if index else None
    if line is None:
        if publication.version is not None and not resend:
            return publication, ()
        unsent = replace(publication, version=None)
        return unsent, (SetTimer(publication_timer_key(publication.publish_id), at + MAX_RETRY_S),)
    version = line.latest + 1
    while version in taken and publication.tries < MAX_DEFERRING_ATTEMPTS:
        version += 1
    lost = publication.version is not None and publication.version <= line.latest
    if publication.version is not None and not lost and not resend:
        return publication, ()
    sent = replace(publication, version=version, tries=publication.tries + 1)
    wait = backoff(sent.tries, FIRST_RETRY_S, MAX_RETRY_S) + size // STORED_BYTES_PER_S
    return sent, (
        _publish_effect(sent, version, at, index or ModelIndex()),
        SetTimer(publication_timer_key(sent.publish_id), at + wait),
    )


def _publish_effect(
    publication: ModelPublication, version: int, at: float, index: ModelIndex
) -> PublishModel:
    return PublishModel(
        publication.publish_id,
        publication.name,
        version,
        publication.parent,
        publication.digest,
        publication.binary,
        publication.metrics,
        at,
        publication.parent_evaluation,
        publication.privacy,
        bool(index.on_demand),
        publication.ancestry.encode() if publication.ancestry and publication.binary else None,
        publication.code.to_label() if publication.code else None,
        bool(index.accepts_scores),
        publication.analyst,
    )


def clear_retry_timer(publication: ModelPublication) -> ClearTimer:
    """Return the effect that cancels the timer for resending a model to the model server."""
    return ClearTimer(publication_timer_key(publication.publish_id))
