"""Implementations of the core's effects: fetch, aggregate, publish and clean up."""

import itertools
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.errors import ChassisError
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.chassis.storage.disk_faults import is_storage_error
from roost.chassis.transfer.blobs import (
    BlobFolder,
    blob_messages,
    clear_blob_messages,
    manifest_message,
)
from roost.chassis.transfer.fetcher import publish_all
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.adapters.wall_clock import make_clock_reader
from roost.coordinator.core.effects import (
    Average,
    CancelFetches,
    DropOutgoing,
    DropSpools,
    FetchModel,
    FetchTotal,
    FetchUpdate,
    FindLost,
    PublishModel,
    ReadClock,
    Tidy,
)
from roost.coordinator.core.errors import StrategyError
from roost.coordinator.core.events import (
    AggregationFailed,
    AggregationSucceeded,
    BaseModelRead,
    BaseModelUnavailable,
    LostUpdatesFound,
    RequestRejected,
    SecureTotalArrived,
    SecureTotalManifestArrived,
    UpdateArrived,
    UpdateFetchFinished,
    UpdateUnreadable,
)
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.participants import ReceivedUpdate
from roost.coordinator.core.strategy_loader import load
from roost.coordinator.ports import RetainedContentFetcher
from roost.protocol.round.model_label import ModelLabel
from roost.protocol.round.refusals import AVERAGE_FAILED, BLOB_UNAVAILABLE, NOT_FINITE
from roost.protocol.round.topics import MODEL_PUBLISH
from roost.wire.blob import BLOB_MANIFEST, INLINE_LIMIT, Manifest
from roost.wire.refusal import RejectedError

FETCH_TIMEOUT_S: Final = 10.0
SEND_TIMEOUT_S: Final = 30.0
OWNER: Final = "coordinator"
_MAX_CLOSED_ROUNDS: Final = 256


@dataclass(frozen=True, slots=True)
class _SentModel:
    """A record of a large model that has been sent to the model server.

    Attributes:
        version: The version number it was sent with.
        until: The time until which the model server may still be fetching it.
    """

    version: int
    until: float


@dataclass(frozen=True, slots=True)
class _StagedModel:
    """A record of a model file that is staged for sending to the model server.

    Attributes:
        label: The label in its file.
        manifest: The manifest of its blob, or None if it is small enough to send inline.
    """

    label: ModelLabel
    manifest: Manifest | None


class EffectHandlers:
    """The handlers that perform the coordinator's effects and report the results as events."""

    def __init__(
        self,
        session: SessionPort,
        fetcher: RetainedContentFetcher,
        spool: UpdateSpool,
        models: ModelCache,
        clock: Callable[[], float],
        blobs: BlobFolder | None = None,
        max_state_bytes: int = RetentionLimits().max_bytes,
    ) -> None:
        """Create the handlers from the fetcher and the stores that they use."""
        self._session, self._fetcher, self._blobs = session, fetcher, blobs or BlobFolder()
        self._spool, self._models, self._clock = spool, models, clock
        self._max_state_bytes = max_state_bytes
        self._closed_rounds: deque[str] = deque(maxlen=_MAX_CLOSED_ROUNDS)
        self._sent: dict[str, _SentModel] = {}
        self._staged: dict[str, _StagedModel] = {}
        self._local_only: set[str] = set()  # In the local blob directory, but not on the broker.

    def table(self) -> Mapping[type[Any], Callable[[Any], Iterable[Any] | None]]:
        """Return the handler for each effect type."""
        return {
            FetchModel: self.fetch_model,
            FetchUpdate: self.fetch_update,
            CancelFetches: self.cancel_fetches,
            FetchTotal: self.fetch_total,
            FindLost: self.find_lost,
            Average: self.average,
            PublishModel: self.publish_model,
            DropOutgoing: self.drop_outgoing,
            DropSpools: self.drop_spools,
            Tidy: self.tidy,
            ReadClock: make_clock_reader(self._clock),
        }

    def fetch_model(self, effect: FetchModel) -> Iterable[Any]:
        """Fetch a model unless it is cached, and report its tensor names and shapes."""
        try:
            self._ensure_cached(effect.for_id, effect.model_uri, effect.digest)
            model = self._models.describe(effect.digest)
        except (ChassisError, RejectedError, OSError) as error:
            return [BaseModelUnavailable(self._clock(), effect.for_id, str(error))]
        at, for_id = self._clock(), effect.for_id
        return [BaseModelRead(at, for_id, model.shapes, model.tensors, model.f16, model.bf16)]

    def _ensure_cached(self, for_id: str, model_uri: str, digest: str) -> None:
        if not self._models.has(digest):
            into = self._models.incoming_path(for_id)
            self._fetcher.fetch_payload(model_uri, FETCH_TIMEOUT_S, into)
            self._models.add_fetched_file(into, digest)

    def fetch_update(self, effect: FetchUpdate) -> Iterable[Any]:
        """Fetch a large update and spool it as if it had arrived inline."""
        result = self._fetch_update_event(effect)
        return [result, UpdateFetchFinished(self._clock(), effect)]

    def _fetch_update_event(self, effect: FetchUpdate) -> UpdateArrived | UpdateUnreadable:
        round_id, sender = effect.round_id, effect.sender
        try:
            arrival = self._download_update(effect)
        except ChassisError as error:
            at, detail = self._clock(), str(error)
            return UpdateUnreadable(at, round_id, sender, BLOB_UNAVAILABLE, detail)
        except RejectedError as error:
            at, refusal = self._clock(), error.refusal
            return UpdateUnreadable(at, round_id, sender, refusal, error.detail)
        return UpdateArrived(self._clock(), round_id, arrival)

    def _download_update(self, effect: FetchUpdate) -> ReceivedUpdate:
        round_id, sender, manifest = effect.round_id, effect.sender, effect.manifest
        # Other large updates are queued behind this one, so do not wait long for it.
        late_s = FETCH_TIMEOUT_S
        fetcher = self._fetcher.until(lambda: round_id in self._closed_rounds)
        into = self._spool.temporary_path()
        try:
            fetcher.fetch_blob(manifest, FETCH_TIMEOUT_S, into, late_s=late_s)
            return self._spool.store_update_file(round_id, sender, into)
        finally:
            into.unlink(missing_ok=True)

    def cancel_fetches(self, effect: CancelFetches) -> Iterable[Any]:
        """Make the downloads of a round's updates end as unavailable."""
        self._closed_rounds.append(effect.round_id)
        return ()

    def fetch_total(self, effect: FetchTotal) -> Iterable[Any]:
        """Fetch and spool a round's secure aggregation total."""
        round_id = effect.round_id
        try:
            content = self._fetcher.fetch_bytes(
                effect.manifest, FETCH_TIMEOUT_S, late_s=FETCH_TIMEOUT_S
            )
            total = self._spool.store_total(round_id, content)
        except ChassisError:
            return [
                SecureTotalManifestArrived(self._clock(), round_id, effect.manifest)
            ]  # Retry until timeout.
        except RejectedError as error:
            return [RequestRejected(self._clock(), error.refusal, error.detail)]
        return [SecureTotalArrived(self._clock(), round_id, total)]

    def find_lost(self, effect: FindLost) -> Iterable[Any]:
        """Find the large updates that the broker has lost, by checking for their manifests.

        A manifest is published after its chunks.
        """
        topics = {
            update: BLOB_MANIFEST.format(owner=update.manifest.owner, sha256=update.manifest.sha256)
            for update in effect.offers
        }
        held = self._fetcher.retained_topics(sorted(set(topics.values())), FETCH_TIMEOUT_S)
        lost = tuple(update for update, topic in topics.items() if topic not in held)
        return [LostUpdatesFound(self._clock(), lost)]

    def average(self, effect: Average) -> Iterable[Any]:
        """Aggregate spooled updates in the given order."""
        paths = [self._spool.path(update.spool) for update in effect.updates]
        weights = [update.num_samples for update in effect.updates]
        metrics = [update.metrics for update in effect.updates]
        late = {
            self._spool.path(update.spool): update.late for update in effect.updates if update.late
        }
        base, averaging, resumed = effect.base_digest, effect.averaging, None
        try:
            self._ensure_cached(effect.round_id, effect.model_uri, base)
            for older in late.values():
                self._ensure_cached(effect.round_id, older.model_uri, older.digest)
            for update in effect.updates:
                if update.share is not None:
                    self._spool.convert_total_to_update(
                        update.spool, update.share, self._models.layout(base)
                    )
            strategy = load(averaging.strategy, averaging.settings) if averaging else None
            if strategy is not None and strategy.state:
                resumed = bool(self._models.states.existing_paths(base, strategy))
            name = effect.round_id
            result = self._models.aggregate(base, paths, weights, name, strategy, metrics, late)
        except RejectedError as error:
            detail = error.detail
            if error.refusal is NOT_FINITE:
                culprit = self._spool.describe_largest_update(
                    update.spool for update in effect.updates
                )
                detail = f"{detail}; {culprit}. {NOT_FINITE.cure}"
            return [AggregationFailed(self._clock(), effect.round_id, error.refusal, detail)]
        except Exception as error:
            # Catch everything, since the round has no other way to finish.
            if is_storage_error(error):
                raise  # A full disk does not fail the round. The runner retries.
            get_logger().error("average.failed", round_id=effect.round_id, exc_info=True)
            named = isinstance(error, StrategyError)
            detail = str(error) if named else f"{type(error).__name__}: {error}"
            return [AggregationFailed(self._clock(), effect.round_id, AVERAGE_FAILED, detail)]
        unchanged = tuple(effect.updates[index].spool for index in result.unchanged)
        fields = (result.digest, resumed, result.non_trainable, unchanged)
        return [AggregationSucceeded(self._clock(), effect.round_id, *fields)]

    def publish_model(self, effect: PublishModel) -> Iterable[Any]:
        """Send a model to the model server. After a failure, the core's timer triggers a resend.

        The timer does not know how long sending takes, so a resend is skipped if it was requested
        while the model server may still have been fetching the model.
        """
        sent = self._sent.get(effect.publish_id)
        if sent is not None and sent.version == effect.version and effect.at < sent.until:
            return ()
        try:
            self._send_model(effect)
        except (ChassisError, OSError) as error:
            get_logger().warning("model.unsent", publish_id=effect.publish_id, why=str(error))
        return ()

    def _send_model(self, effect: PublishModel) -> None:
        label = ModelLabel(
            name=effect.name,
            version=effect.version,
            parent=effect.parent,
            publish_id=effect.publish_id,
            digest=effect.digest,
            metrics=dict(effect.metrics),
            parent_evaluation=effect.parent_evaluation,
            dp_spent=effect.privacy,
        )
        path, manifest = self._models.outgoing_path(effect.publish_id), self._prepare(effect, label)
        if manifest is None:
            message = Publish(MODEL_PUBLISH.template, path.read_bytes())
            publish_all(self._session, [message], SEND_TIMEOUT_S)
        else:
            self._send_large(effect, path, manifest)

    def _prepare(self, effect: PublishModel, label: ModelLabel) -> Manifest | None:
        """Stage a labelled model file for publishing, and return its blob manifest, if any.

        A large file is hashed once.
        """
        staged = self._staged.get(effect.publish_id)
        if staged is not None and staged.label == label:
            return staged.manifest  # It may take hours until a model server accepts it.
        previous = self._staged_manifest(effect.publish_id)
        self._models.stage_for_publishing(effect.digest, effect.publish_id, label)
        self._staged.pop(effect.publish_id, None)
        manifest = self._staged_manifest(effect.publish_id)
        if previous is not None and previous != manifest:
            # The old blob has a different version number, under which it is no longer accepted.
            self._withdraw(effect.publish_id, previous)
        elif previous is None:
            self._local_only.add(effect.publish_id)
        self._staged[effect.publish_id] = _StagedModel(label, manifest)
        return manifest

    def _send_large(self, effect: PublishModel, path: Path, manifest: Manifest) -> None:
        """Send a large model to the model server as a chunked blob.

        The first try omits the chunks if they are available locally.
        """
        began, publish_id = self._clock(), effect.publish_id
        messages: Iterable[Publish] = [manifest_message(MODEL_PUBLISH.template, manifest)]
        is_here = self._blobs.put(manifest, path)
        if not is_here or publish_id in self._sent or publish_id not in self._local_only:
            self._local_only.discard(publish_id)
            messages = itertools.chain(blob_messages(manifest, path), messages)
        publish_all(self._session, messages, SEND_TIMEOUT_S)
        ended = self._clock()
        # The model server fetches it and then publishes it. Each takes about as long as this did.
        until = ended + 2 * (ended - began)
        self._sent[publish_id] = _SentModel(effect.version, until)

    def _withdraw(self, publish_id: str, manifest: Manifest) -> None:
        self._blobs.remove(manifest)
        if publish_id not in self._local_only:
            publish_all(self._session, clear_blob_messages(manifest), SEND_TIMEOUT_S)

    def _staged_manifest(self, publish_id: str) -> Manifest | None:
        """Return the manifest of a staged model, or None if it is small or not staged."""
        if publish_id in self._staged:
            return self._staged[publish_id].manifest
        path = self._models.outgoing_path(publish_id)
        is_large = path.exists() and path.stat().st_size > INLINE_LIMIT
        return self._blobs.build_manifest(OWNER, path) if is_large else None

    def drop_outgoing(self, effect: DropOutgoing) -> Iterable[Any]:
        """Delete a model file staged for publishing, and withdraw any blob chunks sent for it."""
        offered = self._staged_manifest(effect.publish_id)
        self._sent.pop(effect.publish_id, None)
        if offered is not None:
            self._withdraw(effect.publish_id, offered)
        self._local_only.discard(effect.publish_id)
        self._models.outgoing_path(effect.publish_id).unlink(missing_ok=True)
        self._staged.pop(effect.publish_id, None)
        return ()

    def drop_spools(self, effect: DropSpools) -> Iterable[Any]:
        """Delete the spool files of rejected updates."""
        self._spool.drop(effect.spools)
        return ()

    def tidy(self, effect: Tidy) -> Iterable[Any]:
        """Delete the updates, models and strategy states that are no longer needed."""
        self._spool.clean_up(effect.rounds, effect.before, effect.spools)
        if effect.models is not None:
            self._models.clean_up(effect.models, effect.before)
        if effect.states is not None:
            self._models.states.clean_up(effect.states, effect.before)
            self._models.states.trim(self._max_state_bytes, effect.models or (), effect.before)
        return ()
