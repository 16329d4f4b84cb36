"""The choice of blobs whose chunks the broker retains (MODEL-060 ff.).

Every large file is served on demand. Retained chunks are a cache for the newest files, and the only
way to reach readers that cannot send requests.

A blob's own manifest is published before its first chunk and cleared after its last, so the
retained manifests list everything that the broker may hold, whatever state it restarted with.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import kinds, production
from roost.model_server.core.effects import OfferBlob, PublishManifest, WithdrawBlob
from roost.model_server.core.limits import RETAIN_ALL_MAX_BYTES
from roost.model_server.core.model_index import released_versions, retains_all
from roost.model_server.core.retention import held_topics
from roost.model_server.core.states import RetainedChunks, Version
from roost.protocol.round.topics import PRODUCTION_MODEL, quantized_topic
from roost.wire.blob import INLINE_LIMIT, Manifest

MAX_RETAINED_BYTES: Final = 4 * 1024**3
"""The largest blob that readers without on-demand transfers accept."""
_OVERLAP_DIVISOR: Final = 10


@dataclass(frozen=True, slots=True)
class _Blob:
    """A version's file or its quantized copy, if it is too large to be published inline."""

    topic: str
    manifest: Manifest
    version: Version
    quantized: bool


def _blobs(view: TypedChanges) -> Iterator[_Blob]:
    """Yield the blobs of all released versions, newest first."""
    for version in reversed(released_versions(view)):
        copy = version.quantized
        if copy is not None and copy.size > INLINE_LIMIT:
            yield _Blob(quantized_topic(version.topic), copy, version, quantized=True)
        if version.size > INLINE_LIMIT:
            yield _Blob(version.topic, version.manifest, version, quantized=False)


def is_cacheable(size: int, view: TypedChanges) -> bool:
    """Return whether the chunks of a new blob of this size are retained without being requested."""
    return size <= view.require(kinds.BUDGET, "") or (
        size <= RETAIN_ALL_MAX_BYTES and retains_all(view)
    )


def _wanted(view: TypedChanges) -> dict[str, _Blob]:
    """Return the blobs whose chunks the broker should retain, by digest."""
    held = held_topics(view.all(kinds.PINNED)) | view.all(kinds.HOLD).keys()
    largest_kept = RETAIN_ALL_MAX_BYTES if retains_all(view) else 0
    wanted, free = {}, view.require(kinds.BUDGET, "")
    for blob in _blobs(view):
        size = blob.manifest.size
        fits = size <= free
        free -= size if fits else 0
        if fits or size <= largest_kept or (blob.topic in held and size <= MAX_RETAINED_BYTES):
            wanted[blob.manifest.digest] = blob
    return wanted


def wanted_digests(view: TypedChanges) -> tuple[str, ...]:
    """Return the digests of the blobs whose chunks the broker should retain."""
    return tuple(_wanted(view))


def reconcile(changes: TypedChanges) -> None:
    """Publish the chunks that the broker lacks, and clear those that it should no longer retain."""
    wanted, stored = _wanted(changes), dict(changes.all(kinds.CHUNKS))
    missing = [
        blob
        for digest, blob in wanted.items()
        if digest not in stored or not stored[digest].complete
    ]
    # Make room first, except for blobs so small in total that their readers' latency matters more.
    overlap, postponed = changes.require(kinds.BUDGET, "") // _OVERLAP_DIVISOR, []
    for blob in missing:
        if blob.manifest.size <= overlap:
            overlap -= blob.manifest.size
            _offer(changes, blob)
        else:
            postponed.append(blob)
    if unwanted := [chunks.manifest for digest, chunks in stored.items() if digest not in wanted]:
        _withdraw(changes, unwanted)
    for blob in postponed:
        _offer(changes, blob)


def _offer(changes: TypedChanges, blob: _Blob) -> None:
    changes.put(kinds.CHUNKS, blob.manifest.digest, RetainedChunks(blob.manifest, complete=True))
    changes.emit(OfferBlob(blob.version, blob.quantized))


def _withdraw(changes: TypedChanges, manifests: list[Manifest]) -> None:
    listed = {blob.manifest.digest: blob for blob in _blobs(changes)}
    for manifest in manifests:
        changes.put(kinds.CHUNKS, manifest.digest, None)
        if (blob := listed.get(manifest.digest)) is not None:
            changes.emit(PublishManifest(blob.topic, blob.manifest))
            if not blob.quantized and production.is_current(blob.version, changes):
                alias = PRODUCTION_MODEL.format(name=blob.version.name)
                changes.emit(PublishManifest(alias, blob.manifest))
        changes.emit(WithdrawBlob(manifest))


def distrust_broker(changes: TypedChanges) -> None:
    """Count all chunks as missing until the broker's retained manifests show otherwise."""
    for digest, chunks in dict(changes.all(kinds.CHUNKS)).items():
        changes.put(kinds.CHUNKS, digest, replace(chunks, complete=False))


def record(changes: TypedChanges, manifest: Manifest, *, complete: bool) -> None:
    """Record that the broker holds all of a blob's chunks, or possibly some."""
    changes.put(kinds.CHUNKS, manifest.digest, RetainedChunks(manifest, complete))
