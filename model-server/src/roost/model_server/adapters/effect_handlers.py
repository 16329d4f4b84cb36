"""Implementations of the core's effects: release, serve, retain, refresh and clear."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import chain, groupby
from pathlib import Path
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerRejectedError, ChassisError
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.chassis.transfer.blobs import BlobFolder, manifest_message
from roost.chassis.transfer.fetcher import packet_limit, publish_all
from roost.chassis.transfer.server import BlobServer
from roost.model_server.adapters.catalog import build_catalog
from roost.model_server.adapters.frozen_part import find_frozen_part
from roost.model_server.adapters.model_files import FileDamagedError, ModelFiles
from roost.model_server.adapters.retained_chunks import (
    clear_messages,
    fit_chunks,
    replaces_inline,
    retain_messages,
    with_retained,
)
from roost.model_server.adapters.submissions import SubmissionFetcher
from roost.model_server.core.effects import (
    Clear,
    DropIncoming,
    FetchSubmission,
    OfferBlob,
    PublishAlias,
    PublishCopy,
    PublishIndex,
    PublishManifest,
    Quantize,
    Refresh,
    Refuse,
    Release,
    Tidy,
    Verify,
    WithdrawBlob,
)
from roost.model_server.core.events import (
    BrokerRepublished,
    ChunksFailed,
    CopyCreated,
    CopyPublished,
    PublishFailed,
    VersionDamaged,
    VersionReleased,
    VersionsCleared,
)
from roost.model_server.core.states import Version
from roost.model_server.ports import RetainedContentFetcher
from roost.protocol.round.topics import (
    MODEL_CATALOG,
    MODEL_INDEX,
    PRODUCTION_MODEL,
    quantized_topic,
)
from roost.protocol.task.services.followed_topics import PUBLISHED_AT_PROPERTY
from roost.wire.blob import INLINE_LIMIT, Manifest, PayloadManifest, StablePart
from roost.wire.refusal import RejectedError

SEND_TIMEOUT_S: Final = 30.0
COPY_TIMEOUT_S: Final = 1.0
_BACKGROUND_FETCHES: Final = 2


class EffectHandlers:
    """The handlers that perform the model server's effects and report the results as events."""

    def __init__(
        self,
        session: SessionPort,
        fetcher: RetainedContentFetcher,
        files: ModelFiles,
        clock: Callable[[], float],
        blobs: BlobFolder | None = None,
        server: BlobServer | None = None,
        *,
        has_catalog: bool = False,
    ) -> None:
        """Create the handlers. With `has_catalog`, they also publish the index for devices."""
        self._has_catalog = has_catalog
        self._session, self._fetcher, self._files = session, fetcher, files
        self._blobs, self._server = blobs or BlobFolder(), server or BlobServer(session)
        self._clock, self._since = clock, clock()
        self._fetches = ThreadPoolExecutor(_BACKGROUND_FETCHES, thread_name_prefix="prefetch")
        self._frozen_parts: dict[str, StablePart | None] = {}

    def table(self) -> Mapping[type[Any], Callable[[Any], Iterable[Any] | None]]:
        """Return the handler for each effect type."""
        return {
            FetchSubmission: SubmissionFetcher(self._fetcher, self._files, self._clock),
            Release: self.release,
            OfferBlob: self.offer_blob,
            WithdrawBlob: self.withdraw_blob,
            PublishManifest: self.publish_manifest,
            Verify: self.verify,
            Quantize: self.quantize,
            PublishCopy: self.publish_copy,
            PublishAlias: self.publish_alias,
            PublishIndex: self.publish_index,
            Clear: self.clear,
            Refresh: self.refresh,
            Refuse: self.refuse,
            DropIncoming: self.drop_incoming,
            Tidy: self.tidy,
        }

    def release(self, effect: Release) -> Iterable[Any]:
        """Move a version's file into place and publish it on its topic."""
        version = effect.version

        def perform() -> Iterable[Any]:
            self._files.release(version)
            self._files.check(version)
            self._locate_frozen_part(version.manifest, self._files.path(version))
            self._send(self._serve_version(version, retained=effect.retained))
            return [VersionReleased(self._clock(), version.name, version.version)]

        return self._try_with_file(version, perform)

    def offer_blob(self, effect: OfferBlob) -> Iterable[Any]:
        """Publish the retained chunks of a version or of its quantized copy."""
        version = effect.version
        manifest, path = version.manifest, self._files.path(version)
        if effect.quantized and version.quantized is not None:
            manifest, path = version.quantized, self._files.quantized_path(version)

        def perform() -> Iterable[Any]:
            if not effect.quantized:
                self._files.check(version)
            elif not self._files.try_fetch(path):
                return ()
            return self._send_chunks(manifest, partial(retain_messages, path=path))

        return self._try_with_file(version, perform) if self._files.is_stored(path) else ()

    def withdraw_blob(self, effect: WithdrawBlob) -> Iterable[Any]:
        """Clear a blob's retained chunks. If it is still stored, it is still served on demand."""
        return self._send_chunks(effect.manifest, clear_messages)

    def _send_chunks(
        self, manifest: Manifest, messages: Callable[[Manifest], Iterable[Publish]]
    ) -> Iterable[Any]:
        try:
            self._send(messages(self._fit(manifest)))
        except (ChassisError, OSError) as error:
            return [ChunksFailed(self._clock(), manifest, str(error))]
        return ()

    def publish_manifest(self, effect: PublishManifest) -> Iterable[Any]:
        """Replace the manifest on a version's topic."""

        def perform() -> Iterable[Any]:
            self._send([self._announce(effect.topic, self._fit(effect.manifest))])
            return ()

        return self._try_publish(perform)

    def verify(self, effect: Verify) -> Iterable[Any]:
        """Verify a version's file, unless this process already has."""

        def perform() -> Iterable[Any]:
            self._files.check(effect.version)
            return ()

        return self._try_with_file(effect.version, perform)

    def quantize(self, effect: Quantize) -> Iterable[Any]:
        """Write a version's quantized copy, block by block."""

        def perform() -> Iterable[Any]:
            self._files.check(effect.version)
            file, manifest = self._files.quantize(effect.version)
            return [CopyCreated(self._clock(), effect.version, manifest, file)]

        return self._try_with_file(effect.version, perform)

    def publish_copy(self, effect: PublishCopy) -> Iterable[Any]:
        """Publish a version's quantized copy. It is republished whenever a round requests it."""
        version = effect.version

        def perform() -> Iterable[Any]:
            manifest = self._files.place_copy(version, effect.file)
            self._locate_frozen_part(manifest, self._files.quantized_path(version))
            self._send(self._serve_copy(version, manifest, retained=effect.retained))
            return [CopyPublished(self._clock(), version, manifest)]

        return self._try_publish(perform)

    def publish_alias(self, effect: PublishAlias) -> Iterable[Any]:
        """Publish the content of a version's topic on its model's production topic."""
        version = effect.version

        def perform() -> Iterable[Any]:
            self._verify_or_restore(version, is_on_broker=version.size <= INLINE_LIMIT)
            messages, at = self._serve_version(version, retained=effect.retained), self._clock()
            self._send(_as_alias(m, version, at) for m in messages if m.topic == version.topic)
            return ()

        return self._try_with_file(version, perform)

    def publish_index(self, effect: PublishIndex) -> Iterable[Any]:
        """Publish the model index as a retained message."""

        def perform() -> Iterable[Any]:
            self._send_index(effect.text)
            return ()

        return self._try_publish(perform)

    def _send_index(self, text: str) -> None:
        catalog = [(MODEL_CATALOG, build_catalog(text))] if self._has_catalog else []
        self._send(
            Publish(topic.template, payload, retain=True)
            for topic, payload in (*catalog, (MODEL_INDEX, text.encode()))
        )

    def clear(self, effect: Clear) -> Iterable[Any]:
        """Remove versions from the broker and from disk."""

        def perform() -> Iterable[Any]:
            for version in effect.versions:
                topics = (version.topic, quantized_topic(version.topic))
                self._send(Publish(topic, retain=True) for topic in topics)
                if version.version == 0:
                    self._send([Publish(PRODUCTION_MODEL.format(name=version.name), retain=True)])
                # Stored: 0.2.0
                if version.is_legacy and version.size > INLINE_LIMIT:
                    # An earlier release may have been stopped after clearing only the manifest.
                    self._send(clear_messages(version.manifest))
                for manifest in filter(None, (version.manifest, version.quantized)):
                    self._stop_serving(manifest)
                    if replaces_inline(manifest, self._packet_limit()):
                        self._send(clear_messages(self._fit(manifest)))
                self._files.delete(version)
            return [
                VersionsCleared(self._clock(), tuple(cleared.id for cleared in effect.versions))
            ]

        return self._try_publish(perform)

    def refresh(self, effect: Refresh) -> Iterable[Any]:
        """Serve and republish every intact model version, followed by the model index."""
        events: list[Any] = []
        by_age = sorted(effect.versions, key=lambda version: version.version)
        newest = {version.name: version for version in by_age}

        def perform() -> Iterable[Any]:
            self._send(Publish(topic, retain=True) for topic in effect.stale)
            deferred: list[tuple[Manifest, Path]] = []
            try:
                for version in effect.versions:
                    is_newest = version is newest[version.name]
                    try:
                        events.extend(
                            self._refresh_version(version, effect, deferred, is_newest=is_newest)
                        )
                    except FileDamagedError as error:
                        events.append(self._report_damage(version, error))
            finally:
                for manifest, path in reversed(deferred):  # Rounds need the newest versions first.
                    self._fetches.submit(self._fetch_and_offer, manifest, path)
            self._send_index(effect.text)
            return [BrokerRepublished(self._clock())]

        return [*self._try_publish(perform), *events]

    def _refresh_version(
        self,
        version: Version,
        effect: Refresh,
        deferred: list[tuple[Manifest, Path]],
        *,
        is_newest: bool,
    ) -> Iterator[Any]:
        """Serve and republish a version and its quantized copy.

        A large file that is only in the object store is announced and added to `deferred`, so that
        a takeover does not wait until all versions are downloaded.
        """
        retained = effect.retained
        with_alias = partial(
            _with_alias, version=version, promoted=effect.promoted, at=self._clock()
        )

        def defer(topic: str, manifest: Manifest, path: Path) -> bool:
            is_on_demand = manifest.size > INLINE_LIMIT and manifest.digest not in retained
            if not (is_on_demand and self._files.needs_fetch(path)):
                return False
            manifest = self._fit(with_retained(manifest, retained=False))
            self._send(with_alias([manifest_message(topic, manifest, retain=True)]))
            deferred.append((manifest, path))
            return True

        if not defer(version.topic, version.manifest, self._files.path(version)):
            is_retained = version.sha256 in retained
            is_on_broker = is_retained or version.size <= INLINE_LIMIT
            self._verify_or_restore(version, is_on_broker=is_on_broker)
            if is_newest:  # A connect must not read all versions.
                self._locate_frozen_part(version.manifest, self._files.path(version))
            self._send(with_alias(self._serve_version(version, retained=is_retained)))
        copy, path = version.quantized, self._files.quantized_path(version)
        if copy is not None and defer(quantized_topic(version.topic), copy, path):
            return
        if not self._files.try_fetch(path):
            return
        if copy is None:
            yield CopyCreated(self._clock(), version, self._files.copy_manifest(version))
        else:
            self._send(self._serve_copy(version, copy, retained=copy.digest in retained))

    def _fetch_and_offer(self, manifest: Manifest, path: Path) -> None:
        """Download a file from the object store, and serve it on demand unless it was deleted."""
        try:
            if self._files.try_fetch(path):
                self._blobs.put(manifest, path, trusted=False)
                self._server.offer(manifest, path)
        except OSError as error:
            get_logger().error("model.unfetched", path=str(path), why=str(error))
        if not self._files.is_stored(path):
            self._stop_serving(manifest)

    def _verify_or_restore(self, version: Version, *, is_on_broker: bool) -> None:
        """Verify a version's file, and restore it from the broker's retained copy if damaged.

        A file that is only served on demand is checked by size, so that a connect reads a bounded
        number of bytes. Its readers verify it.

        Raises:
            FileDamagedError: If the broker has no intact copy either.
        """
        try:
            (self._files.check if is_on_broker else self._files.check_size)(version)
        except FileDamagedError as error:
            self._stop_serving(version.manifest)
            copy = self._files.temporary_path()
            try:
                self._fetcher.fetch_payload(version.topic, COPY_TIMEOUT_S, copy)
            except (ChassisError, RejectedError):
                raise error from None
            self._files.restore(version, copy)
            get_logger().warning("model.restored", topic=version.topic, why=str(error))

    def _report_damage(self, version: Version, error: FileDamagedError) -> VersionDamaged:
        self._stop_serving(version.manifest)
        return VersionDamaged(
            self._clock(), version.name, version.version, str(error), version.file
        )

    def _try_with_file(self, version: Version, step: Callable[[], Iterable[Any]]) -> Iterable[Any]:
        """Run a step that reads a version's file; report a damaged file as `VersionDamaged`."""
        try:
            return self._try_publish(step)
        except FileDamagedError as error:
            return [self._report_damage(version, error)]

    def _try_publish(self, step: Callable[[], Iterable[Any]]) -> Iterable[Any]:
        """Run a publishing step; report a failure as `PublishFailed` so that the core retries."""
        try:
            return step()
        except (ChassisError, OSError) as error:
            return [PublishFailed(self._clock(), str(error))]

    def refuse(self, effect: Refuse) -> Iterable[Any]:
        """Stop the model server because its state directory does not match the broker's index.

        An effect from an earlier process is ignored, since it may no longer apply.
        """
        if effect.at >= self._since:
            self._session.on_fatal(effect.why)
        return ()

    def _serve_version(self, version: Version, *, retained: bool) -> Iterable[Publish]:
        manifest = with_retained(version.manifest, retained=retained)
        trusted = self._files.is_verified(version)
        return self._serve(version.topic, self._files.path(version), manifest, trusted=trusted)

    def _serve_copy(
        self, version: Version, manifest: Manifest, *, retained: bool
    ) -> Iterable[Publish]:
        topic, path = quantized_topic(version.topic), self._files.quantized_path(version)
        return self._serve(topic, path, with_retained(manifest, retained=retained), trusted=False)

    def _serve(
        self, topic: str, path: Path, manifest: Manifest, *, trusted: bool
    ) -> Iterable[Publish]:
        """Return the messages that publish a file, and offer the file as a blob if it is large."""
        manifest = self._fit(manifest)
        if replaces_inline(manifest, self._packet_limit()):
            manifest = with_retained(manifest, retained=True)
            reference = manifest.model_copy(update={"on_demand": False})
            announcement = manifest_message(topic, reference, retain=True)
            return chain(retain_messages(manifest, path), [announcement])
        if manifest.size <= INLINE_LIMIT:
            return [Publish(topic, path.read_bytes(), retain=True)]
        self._blobs.put(manifest, path, trusted=trusted)
        self._server.offer(manifest, path)
        return [self._announce(topic, manifest)]

    def _locate_frozen_part(self, manifest: Manifest, path: Path) -> None:
        if manifest.size > INLINE_LIMIT and manifest.digest not in self._frozen_parts:
            self._frozen_parts[manifest.digest] = find_frozen_part(path)

    def _announce(self, topic: str, manifest: Manifest) -> Publish:
        """Return the message for a version's topic, with its frozen part if that is known."""
        fields = {**dict(manifest), "stable": self._frozen_parts.get(manifest.digest)}
        return manifest_message(topic, PayloadManifest(**fields), retain=True)

    def _packet_limit(self) -> int | None:
        return packet_limit(self._session, SEND_TIMEOUT_S)

    def _fit(self, manifest: Manifest) -> Manifest:
        return fit_chunks(manifest, self._packet_limit())

    def _stop_serving(self, manifest: Manifest) -> None:
        self._frozen_parts.pop(manifest.digest, None)
        self._server.withdraw(manifest)
        self._blobs.remove(manifest)

    # Stored: 0.3.0, for an ACL on the site's own broker that denies the alias.
    def _send(self, messages: Iterable[Publish]) -> None:
        """Publish messages. An ACL from before production aliases must not block the others."""
        for alias, batch in groupby(
            messages, lambda m: m if PRODUCTION_MODEL.match(m.topic) else None
        ):
            try:
                publish_all(self._session, batch, SEND_TIMEOUT_S)
            except BrokerRejectedError as error:
                if not alias:
                    raise
                if alias.payload:
                    why = f"{error}; update the broker's ACL, then promote the version again"
                    get_logger().error("alias.unsent", topic=alias.topic, why=why)

    def drop_incoming(self, effect: DropIncoming) -> Iterable[Any]:
        """Delete a rejected or duplicate incoming file."""
        self._files.drop(effect.file)
        return ()

    def tidy(self, effect: Tidy) -> Iterable[Any]:
        """Delete the incoming files that an earlier process left behind."""
        self._files.clean_up(effect.keep, effect.before)
        return ()


def _with_alias(
    messages: Iterable[Publish], version: Version, promoted: Collection[str], at: float
) -> Iterator[Publish]:
    """Yield a version's messages and, if it is in production, the copy for its alias."""
    for message in messages:
        yield message
        if message.topic == version.topic and version.id in promoted:
            yield _as_alias(message, version, at)


def _as_alias(message: Publish, version: Version, at: float) -> Publish:
    """Return the alias's message. Its time tells a rollback from a stale copy (TASK-316)."""
    topic = PRODUCTION_MODEL.format(name=version.name)
    return replace(message, topic=topic, properties=((PUBLISHED_AT_PROPERTY, repr(at)),))
