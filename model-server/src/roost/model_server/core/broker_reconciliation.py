"""Reconciliation of the broker's retained messages with the models on disk (MODEL-036 ff.).

After each connect, the broker's retained index is read before anything is published. If no index
arrives, the broker has lost everything. An index may also lack versions or, if the broker was
restored from an older state, list versions that have since been evicted or deleted.
"""

from collections.abc import Iterable
from typing import Any, Final

from roost.chassis.core import Connected, Disconnected, Started, TimerFired
from roost.chassis.effects import ClearTimer, SetTimer, note
from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import chunk_retention, kinds, production, protection
from roost.model_server.core.effects import (
    Clear,
    PublishAlias,
    PublishIndex,
    Refresh,
    Refuse,
    Release,
    Tidy,
)
from roost.model_server.core.events import (
    BrokerRepublished,
    ChunksFailed,
    PublishFailed,
    RetainedBlobFound,
    RetainedIndexReceived,
    VersionsCleared,
)
from roost.model_server.core.model_index import (
    current_index_json,
    listed_versions,
    parse_index,
    refusals,
    released_versions,
    unreleased_versions,
)
from roost.model_server.core.publish_validation import Problem
from roost.model_server.core.states import (
    BrokerSyncState,
    DeletedModel,
    PendingBlobRepublish,
    RejectedPublishRequests,
    Version,
    recovered_file_name,
)
from roost.protocol.round.messages import RefusedPublish
from roost.protocol.round.topics import quantized_topic

MAX_REFUSALS: Final = 20
READ_BACK_S: Final = 1.0
RETRY_S: Final = 30.0
_READ_BACK: Final = "read-back"
_RETRY_TIMER: Final = "again"
_LINK: Final = (kinds.LINK, "")
_OWED: Final = (kinds.OWED, "blobs")


def publish_index(changes: TypedChanges) -> None:
    """Publish the model index, unless a pending republish of all models will send it anyway."""
    if is_in_sync(changes):
        changes.emit(PublishIndex(current_index_json(changes)))


def publish_alias(changes: TypedChanges, version: Version) -> None:
    """Publish a version on its model's production topic, unless a pending republish will do so."""
    if is_in_sync(changes):
        retained = version.sha256 in chunk_retention.wanted_digests(changes)
        changes.emit(PublishAlias(version, retained))


def refuse(changes: TypedChanges, problem: Problem, **identity: Any) -> None:
    """Report a rejection in the model index. `identity` holds fields of `RefusedPublish`."""
    refusal, detail = problem
    refused = RefusedPublish(
        code=refusal.code, reason=f"{refusal.name}: {detail}. {refusal.cure}", **identity
    )
    changes.put(
        kinds.REFUSALS, "", RejectedPublishRequests((*refusals(changes), refused)[-MAX_REFUSALS:])
    )
    publish_index(changes)
    changes.emit(note("model.refused", "warning", refusal.name, why=refused.reason))


def release(changes: TypedChanges, versions: Iterable[Version]) -> None:
    """Publish accepted versions, unless that could overwrite something.

    They wait until the broker's retained state is known, and until the topics and files of a
    deleted model with the same name are gone.
    """
    if not is_in_sync(changes):
        return
    blocked = {
        old.name
        for id_, old in changes.all(kinds.CLEARING).items()
        if changes.get(kinds.VERSION, id_)
    }
    for version in versions:
        if version.name not in blocked:
            changes.emit(Release(version, chunk_retention.is_cacheable(version.size, changes)))


def clear(changes: TypedChanges, versions: list[Version]) -> None:
    """Delete versions that the index no longer lists, unless a pending republish will do so."""
    if versions and is_in_sync(changes):
        changes.emit(Clear(tuple(versions)))


def update_chunks(changes: TypedChanges) -> None:
    """Publish and clear retained chunks as needed, unless a pending republish will do so."""
    if is_in_sync(changes):
        chunk_retention.reconcile(changes)


def is_in_sync(view: TypedChanges) -> bool:
    """Return whether the broker counts as in sync, so model changes can be published singly."""
    return view.get(*_LINK) is BrokerSyncState.IN_SYNC


def on_started(changes: TypedChanges, event: Started) -> None:
    """Delete the incoming files that an earlier process left behind, unless they are needed."""
    unreleased = (version.file for version in unreleased_versions(changes))
    downloads = map(recovered_file_name, changes.all(kinds.FETCHING))
    changes.emit(Tidy((*unreleased, *downloads), event.at))


def on_connected(changes: TypedChanges, event: Connected) -> None:
    """Wait for the broker's retained index, with a short timeout in case it has none."""
    changes.put(*_LINK, BrokerSyncState.READING)
    chunk_retention.distrust_broker(changes)
    changes.emit(SetTimer(_READ_BACK, event.at + READ_BACK_S))


def on_disconnected(changes: TypedChanges, _event: Disconnected) -> None:
    """Stop publishing until the broker's retained state is known again."""
    changes.put(*_LINK, None)


def on_timer(changes: TypedChanges, event: TimerFired) -> None:
    """Republish all models, because the broker had no model index or an earlier publish failed."""
    if event.key == _READ_BACK and changes.get(*_LINK) is BrokerSyncState.READING:
        _refresh(changes, event.at, broker_lost_data=True)
    elif event.key == _RETRY_TIMER and is_in_sync(changes):
        _refresh(changes, event.at, broker_lost_data=False)


def on_retained_index(changes: TypedChanges, event: RetainedIndexReceived) -> None:
    """Reconcile the broker's retained index with the local versions."""
    versions = changes.all(kinds.VERSION).values()
    latest = {entry.name: entry.version for entry in sorted(versions, key=_number)}
    evicted: list[Version] = []
    stale: tuple[str, ...] = ()
    index = parse_index(event.text)
    entries = listed_versions(index)
    deleted = {
        entry.name: model.latest
        for entry in entries
        if (model := changes.get(kinds.DELETED, DeletedModel.key(entry))) is not None
    }
    for entry in entries:
        local = changes.get(kinds.VERSION, entry.id)
        was_deleted = entry.version <= deleted.get(entry.name, -1)
        if local is None and (was_deleted or entry.version < latest.get(entry.name, 0)):
            evicted.append(entry)
        elif local is None or (local.digest != entry.digest and not was_deleted):
            changes.put(*_LINK, None)
            changes.emit(ClearTimer(_READ_BACK), Refuse(event.at, _foreign_index_message(entry)))
            return
        elif local.digest != entry.digest:  # A new model has reused the deleted model's name.
            stale += (quantized_topic(entry.topic),)
    for entry in evicted:
        changes.put(kinds.CLEARING, entry.id, entry)
    protection.reconcile(changes, index, deleted)
    aliases = dict(changes.all(kinds.PRODUCTION))
    stale += tuple(production.reconcile(changes, index, deleted))
    has_moved = aliases != changes.all(kinds.PRODUCTION)
    if changes.get(*_LINK) is BrokerSyncState.READING or stale or has_moved:
        differs = event.text != current_index_json(changes)
        _refresh(changes, event.at, broker_lost_data=differs, stale=stale)
    elif evicted:
        changes.emit(Clear(tuple(evicted)))


def on_retained_blob(changes: TypedChanges, event: RetainedBlobFound) -> None:
    """Record which chunks the broker holds, and clear those that it should not."""
    manifest = event.manifest
    if not is_in_sync(changes) or changes.get(kinds.CHUNKS, manifest.digest) is None:
        chunk_retention.record(changes, manifest, complete=manifest.retained)
        update_chunks(changes)


def on_chunks_failed(changes: TypedChanges, event: ChunksFailed) -> None:
    """Schedule another attempt to publish or clear a blob's chunks."""
    chunk_retention.record(changes, event.manifest, complete=False)
    on_publish_failed(changes, PublishFailed(event.at, event.why))


def _number(version: Version) -> int:
    return version.version


def _foreign_index_message(entry: Version) -> str:
    return (
        f"the broker's index lists {entry.topic} with digest {entry.digest}, which is not in this "
        "state directory: the directory is the wrong one or an old copy. Nothing was overwritten. "
        "Start with the right directory or its latest backup; or, to start over, stop everything "
        "and run `roost broker clean` to remove the broker's retained messages"
    )


def _refresh(
    changes: TypedChanges, at: float, *, broker_lost_data: bool, stale: tuple[str, ...] = ()
) -> None:
    """Republish all models and the model index, then retry pending deletions and releases."""
    blobs = broker_lost_data or changes.get(*_OWED) is not None
    changes.put(*_LINK, BrokerSyncState.IN_SYNC)
    if blobs:
        changes.put(*_OWED, PendingBlobRepublish(at))
    changes.emit(ClearTimer(_READ_BACK), ClearTimer(_RETRY_TIMER))
    versions, retained = tuple(released_versions(changes)), chunk_retention.wanted_digests(changes)
    promoted = tuple(v.id for v in versions if production.is_current(v, changes))
    changes.emit(Refresh(versions, current_index_json(changes), blobs, retained, stale, promoted))
    clear(changes, list(changes.all(kinds.CLEARING).values()))
    release(changes, unreleased_versions(changes))
    update_chunks(changes)


def on_refreshed(changes: TypedChanges, _event: BrokerRepublished) -> None:
    """Record that all models have been republished to the broker."""
    if changes.get(*_OWED) is not None:
        changes.put(*_OWED, None)


def on_versions_cleared(changes: TypedChanges, event: VersionsCleared) -> None:
    """Forget the versions that were removed from the broker and from disk."""
    for id_ in event.ids:
        changes.put(kinds.CLEARING, id_, None)
    reused = {version.name for id_ in event.ids if (version := changes.get(kinds.VERSION, id_))}
    release(changes, (v for v in unreleased_versions(changes) if v.name in reused))


def on_publish_failed(changes: TypedChanges, event: PublishFailed) -> None:
    """Schedule a full republish after a delay. A reconnect triggers one sooner."""
    changes.emit(
        SetTimer(_RETRY_TIMER, event.at + RETRY_S),
        note("broker.lagging", "error", "unsent", why=event.why, again_s=RETRY_S),
    )
