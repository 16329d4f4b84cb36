"""The model server's core, which tracks versions and accepts or rejects publish requests.

A request is accepted if it names the next version, or repeats an earlier request with the same
digest. Nothing is ever overwritten. The ``retention`` module decides which versions are retained.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeAlias

from roost.chassis.core import (
    Connected,
    DeadLettered,
    Decision,
    Disconnected,
    Started,
    StateView,
    TimerFired,
)
from roost.chassis.effects import Effect, note
from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import (
    broker_reconciliation,
    chunk_retention,
    kinds,
    operator_requests,
    protection,
    retention,
)
from roost.model_server.core.effects import (
    SERVICE_EFFECTS,
    DropIncoming,
    FetchSubmission,
    PublishCopy,
    Quantize,
    Verify,
)
from roost.model_server.core.events import (
    BrokerRepublished,
    ChunksFailed,
    CopyCreated,
    CopyPublished,
    ExperimentStateReceived,
    InvalidModelSubmitted,
    ModelManifestArrived,
    ModelSubmitted,
    OperatorRequestReceived,
    PublishFailed,
    QuantizedCopyRequested,
    RetainedBlobFound,
    RetainedIndexReceived,
    RoundStateReceived,
    VersionDamaged,
    VersionReleased,
    VersionsCleared,
)
from roost.model_server.core.limits import RetentionLimits
from roost.model_server.core.model_index import released_versions, versions_of
from roost.model_server.core.publish_validation import (
    Problem,
    build_version,
    find_duplicate,
    validate_submission,
)
from roost.model_server.core.states import (
    AnsweredRequests,
    DeletedModel,
    PendingBlobRepublish,
    PinnedVersions,
    ProductionAlias,
    Protection,
    RejectedPublishRequests,
    RetainedChunks,
    RetentionHold,
    RetentionMode,
    Version,
)
from roost.model_server.core.verdicts import record_verdict
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import MeasureOn
from roost.wire.blob import INLINE_LIMIT
from roost.wire.refusal import SET_ASIDE

MAX_EVALUATION_ROUNDS: Final = 8
_Handlers: TypeAlias = Mapping[type[Any], Callable[[TypedChanges, Any], None]]


class ModelServerCore:
    """The model server's decision logic.

    Attributes:
        kinds: The kinds of persistent state and their types.
        volatile: The kinds that are not stored: the connection, the blobs being fetched and the
            broker's byte budget.
        effects: The effect types that the adapters perform.
    """

    volatile = frozenset[str]({kinds.LINK, kinds.FETCHING, kinds.BUDGET})
    kinds: Mapping[str, type[Any]] = {
        kinds.VERSION: Version,
        kinds.REFUSALS: RejectedPublishRequests,
        kinds.CLEARING: Version,
        kinds.PINNED: PinnedVersions,
        kinds.OWED: PendingBlobRepublish,
        kinds.CHUNKS: RetainedChunks,
        kinds.HOLD: RetentionHold,
        kinds.MODE: RetentionMode,
        kinds.ANSWERED: AnsweredRequests,
        kinds.DELETED: DeletedModel,
        kinds.PRODUCTION: ProductionAlias,
        kinds.PROTECTION: Protection,
    }
    effects: tuple[type[Any], ...] = SERVICE_EFFECTS

    def __init__(self, limits: RetentionLimits) -> None:
        """Initialize the core with the limits on stored versions and retained chunks."""
        self._handlers: _Handlers = {
            **_HANDLERS,
            Started: partial(_started, limits=limits),
            VersionReleased: partial(_released, limits=limits),
        }

    def handle(self, event: Any, view: StateView) -> Decision:
        """Return the state changes and effects that result from one event."""
        changes = TypedChanges(view)
        self._handlers[type(event)](changes, event)
        return changes.decision()


# Stored: 0.2.0, for versions without a stored mode.
def _started(changes: TypedChanges, event: Started, limits: RetentionLimits) -> None:
    """Apply the settings. Versions without a stored mode come from an earlier release."""
    changes.put(kinds.BUDGET, "", limits.broker_bytes)
    if limits.retain_all is not None:
        changes.put(kinds.MODE, "", RetentionMode(limits.retain_all))
    elif changes.get(kinds.MODE, "") is None:
        changes.put(kinds.MODE, "", RetentionMode(bool(changes.all(kinds.VERSION))))
    for effect in event.unfinished:
        if isinstance(effect, FetchSubmission):  # Its sender may repeat the request meanwhile.
            changes.put(kinds.FETCHING, effect.manifest.digest, event.at)
    broker_reconciliation.on_started(changes, event)


def _timer_fired(changes: TypedChanges, event: TimerFired) -> None:
    if event.key.startswith(operator_requests.HOLD_TIMER):
        operator_requests.on_hold_expired(changes, event)
    else:
        broker_reconciliation.on_timer(changes, event)


def _set_aside(changes: TypedChanges, event: DeadLettered) -> None:
    broker_reconciliation.refuse(changes, (SET_ASIDE, event.text))


def _offered(changes: TypedChanges, event: ModelManifestArrived) -> None:
    """Start downloading a submitted model's blob, unless it is already stored or downloading.

    A blob is fetched only once, since its publisher may clear it once the model is listed.
    """
    sha256 = event.manifest.digest
    versions = changes.all(kinds.VERSION).values()
    existing = next((version for version in versions if version.sha256 == sha256), None)
    if existing is not None:
        _handle_duplicate(changes, existing)
    elif changes.get(kinds.FETCHING, sha256) is not None:
        changes.emit(note("model.repeated", sha256=sha256))
    else:
        changes.put(kinds.FETCHING, sha256, event.at)
        changes.emit(FetchSubmission(event.manifest, event.scores, event.analyst))


def _unreadable(changes: TypedChanges, event: InvalidModelSubmitted) -> None:
    _refuse(changes, event, (event.refusal, event.detail))
    _fetched(changes, event.sha256)


def _submitted(changes: TypedChanges, event: ModelSubmitted) -> None:
    _fetched(changes, event.sha256)
    _fetched(changes, event.blake3)
    versions = versions_of(event.label.name, changes)
    existing, problem = find_duplicate(event, versions), validate_submission(event, versions)
    if existing is not None:
        changes.emit(DropIncoming(event.file))
        _handle_duplicate(changes, existing)
    elif problem is not None:
        changes.emit(DropIncoming(event.file))
        _refuse(changes, event, problem)
    else:
        proposer = protection.find_proposer(event, changes)
        version = replace(build_version(event), proposed_by=proposer)
        changes.put(kinds.VERSION, version.id, version)
        broker_reconciliation.release(changes, [version])


def _fetched(changes: TypedChanges, sha256: str | None) -> None:
    if sha256:
        changes.put(kinds.FETCHING, sha256, None)


def _released(changes: TypedChanges, event: VersionReleased, limits: RetentionLimits) -> None:
    """Add a published version to the model index, and evict versions past the retention limit."""
    version = changes.get(kinds.VERSION, f"{event.name}/{event.version}")
    if version is None or version.released:
        return
    version = _merge_parent_evaluation(changes, replace(version, released=True))
    changes.put(kinds.VERSION, version.id, version)
    listed = [other for other in versions_of(version.name, changes) if other.released]
    old = retention.versions_to_evict(listed, limits, changes)
    for evicted in old:
        changes.put(kinds.VERSION, evicted.id, None)
        changes.put(kinds.CLEARING, evicted.id, evicted)
    broker_reconciliation.publish_index(changes)
    broker_reconciliation.update_chunks(changes)
    broker_reconciliation.clear(changes, old)
    changes.emit(_log_event(version, len(old)))


def _merge_parent_evaluation(changes: TypedChanges, version: Version) -> Version:
    """Store the evaluation that a new model version reports for its parent; return the version.

    A version with the same content as its parent, such as a rollback, inherits its evaluation.
    """
    parent = changes.get(kinds.VERSION, f"{version.name}/{version.parent}")
    if parent is None or not parent.released:
        return version
    evaluation = parent.evaluation
    if not parent.is_measured:
        # These usually cover the same samples, which a mean would count twice.
        candidates = evaluation, version.parent_evaluation
        evaluation = max(candidates, key=lambda result: result.get(NUM_SAMPLES, 0))
    changes.put(kinds.VERSION, parent.id, replace(parent, evaluation=evaluation))
    if version.digest != parent.digest:
        return version
    return replace(version, evaluation=evaluation, test=parent.test, is_measured=parent.is_measured)


def _version_damaged(changes: TypedChanges, event: VersionDamaged) -> None:
    """Log a damaged version, and forget it only if it was never released."""
    version = changes.get(kinds.VERSION, f"{event.name}/{event.version}")
    if version is None or version.file != event.file:
        return
    if not version.released:
        changes.put(kinds.VERSION, version.id, None)
    changes.emit(note("model.damaged", "error", "lost", topic=version.topic, why=event.why))


def _quantized_copy_requested(changes: TypedChanges, event: QuantizedCopyRequested) -> None:
    """Publish a version's quantized copy. If there is no such version, the round fails anyway."""
    version = _released_on(event.model_uri, changes)
    if version is None:
        return
    if version.quantized is None:
        changes.emit(Quantize(version))
    else:
        retained = version.quantized.digest in chunk_retention.wanted_digests(changes)
        changes.emit(PublishCopy(version, retained=retained))


def _copy_created(changes: TypedChanges, event: CopyCreated) -> None:
    """Publish a new quantized copy, unless its version was removed in the meantime."""
    if (version := _still_stored(event.version, changes)) is not None:
        retained = chunk_retention.is_cacheable(event.manifest.size, changes)
        changes.emit(PublishCopy(replace(version, quantized=event.manifest), event.file, retained))
    elif event.file:
        changes.emit(DropIncoming(event.file))


def _copy_published(changes: TypedChanges, event: CopyPublished) -> None:
    if (version := _still_stored(event.version, changes)) is not None:
        changes.put(kinds.VERSION, version.id, replace(version, quantized=event.manifest))
        broker_reconciliation.update_chunks(changes)


def _still_stored(version: Version, view: TypedChanges) -> Version | None:
    """Return a version's current state, or None if it was removed or its name was reused."""
    stored = view.get(kinds.VERSION, version.id)
    return stored if stored is not None and stored.sha256 == version.sha256 else None


def _released_on(topic: str | None, view: TypedChanges) -> Version | None:
    return next((version for version in released_versions(view) if version.topic == topic), None)


def _experiment_state_received(changes: TypedChanges, event: ExperimentStateReceived) -> None:
    before = dict(changes.all(kinds.PINNED))
    retention.pin_experiment_base_model(changes, event)
    if record_verdict(changes, event):
        broker_reconciliation.publish_index(changes)
    _update_held_chunks(changes, before)


def _update_held_chunks(changes: TypedChanges, before: Mapping[str, PinnedVersions]) -> None:
    """Publish or clear chunks if the topics that rounds need retained have changed."""
    if retention.held_topics(before) != retention.held_topics(changes.all(kinds.PINNED)):
        broker_reconciliation.update_chunks(changes)


def _round_state_received(changes: TypedChanges, event: RoundStateReceived) -> None:
    """Record a round's base model, and add any evaluation results to the index."""
    before = dict(changes.all(kinds.PINNED))
    retention.pin_round_base_model(changes, event)
    _update_held_chunks(changes, before)
    is_new = event.round_id not in before
    version = _released_on(event.model_uri, changes) if is_new or event.evaluation else None
    if version is None:
        return
    if is_new and version.size > INLINE_LIMIT and not changes.get(kinds.CHUNKS, version.sha256):
        changes.emit(Verify(version))
    if not event.evaluation or event.round_id in version.measured_by:
        return
    rounds = (*version.measured_by, event.round_id)[-MAX_EVALUATION_ROUNDS:]
    if event.measure_on is MeasureOn.ALL:
        version = replace(version, test=event.evaluation, measured_by=rounds)
    else:
        version = replace(
            version, evaluation=event.evaluation, measured_by=rounds, is_measured=True
        )
    changes.put(kinds.VERSION, version.id, version)
    broker_reconciliation.publish_index(changes)


def _handle_duplicate(changes: TypedChanges, version: Version) -> None:
    """Answer a duplicate publish request by republishing the model index.

    If the version is not released yet, the index is published with its release.
    """
    changes.emit(note("model.repeated", topic=version.topic, publish_id=version.publish_id))
    if version.released:
        broker_reconciliation.publish_index(changes)


def _refuse(
    changes: TypedChanges, event: ModelSubmitted | InvalidModelSubmitted, problem: Problem
) -> None:
    label = event.label
    identity = label.model_dump(include={"publish_id", "name", "version"}) if label else {}
    broker_reconciliation.refuse(changes, problem, sha256=event.sha256, **identity)


def _log_event(version: Version, evicted: int) -> Effect:
    return note(
        "model.published",
        topic=version.topic,
        digest=version.digest,
        size=version.size,
        parent=version.parent,
        publish_id=version.publish_id,
        evicted=evicted,
    )


_HANDLERS: Final[_Handlers] = {
    Connected: broker_reconciliation.on_connected,
    Disconnected: broker_reconciliation.on_disconnected,
    TimerFired: _timer_fired,
    RetainedBlobFound: broker_reconciliation.on_retained_blob,
    ChunksFailed: broker_reconciliation.on_chunks_failed,
    OperatorRequestReceived: operator_requests.on_request,
    CopyCreated: _copy_created,
    CopyPublished: _copy_published,
    RetainedIndexReceived: broker_reconciliation.on_retained_index,
    BrokerRepublished: broker_reconciliation.on_refreshed,
    VersionsCleared: broker_reconciliation.on_versions_cleared,
    PublishFailed: broker_reconciliation.on_publish_failed,
    ModelSubmitted: _submitted,
    ModelManifestArrived: _offered,
    InvalidModelSubmitted: _unreadable,
    VersionDamaged: _version_damaged,
    QuantizedCopyRequested: _quantized_copy_requested,
    RoundStateReceived: _round_state_received,
    ExperimentStateReceived: _experiment_state_received,
    DeadLettered: _set_aside,
}
