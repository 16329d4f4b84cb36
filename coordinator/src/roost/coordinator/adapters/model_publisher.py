"""Sending new versions to the model server: inline, by hard link, on demand or as chunks."""

import itertools
import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.errors import ChassisError
from roost.chassis.files import map_readonly, sync
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.chassis.transfer.blobs import (
    BlobFolder,
    blob_messages,
    clear_blob_messages,
    manifest_message,
)
from roost.chassis.transfer.fetcher import packet_limit, publish_all
from roost.chassis.transfer.hashing import BlobHasher
from roost.chassis.transfer.server import BlobServer
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.core.effects import DropOutgoing, PublishModel
from roost.coordinator.core.round.task_tracking import OWN_REQUEST
from roost.protocol.round.formats.model_label import SCORES_PROPERTY, ModelLabel, ModelScores
from roost.protocol.round.protection import ANALYST_PROPERTY
from roost.protocol.round.topics import MODEL_PUBLISH
from roost.wire.blob import Manifest, inline_limit

_MAX_PROPERTY_BYTES: Final = 65_535
SEND_TIMEOUT_S: Final = 30.0
OWNER: Final = "coordinator"


@dataclass(slots=True)
class _StagedModel:
    """A model file that is staged for the model server.

    Attributes:
        label: The label in its file, or None if an earlier process staged it.
        manifest: The manifest of its blob, or None if it is small enough to send inline.
        has_chunks: Whether the broker may hold retained chunks of it.
        busy_until: The time until which the model server may still be fetching the chunks, or None
            if the model has not been sent as a blob with retained chunks.
    """

    label: ModelLabel | None
    manifest: Manifest | None
    has_chunks: bool = False
    busy_until: float | None = None


class ModelPublisher:
    """The handlers that stage a model, send it to the model server and clean up afterwards."""

    def __init__(
        self,
        session: SessionPort,
        models: ModelCache,
        clock: Callable[[], float],
        blobs: BlobFolder,
        server: BlobServer | None = None,
        *,
        separate_scores: bool = False,
    ) -> None:
        """Create the handlers. Without `server`, large models are never served on demand.

        With `separate_scores`, a model's metrics stay out of its file, which every device can read.
        """
        self._separate_scores = separate_scores
        self._session, self._models, self._clock = session, models, clock
        self._blobs, self._server = blobs, server
        self._staged: dict[str, _StagedModel] = {}

    def publish_model(self, effect: PublishModel) -> Iterable[Any]:
        """Send a model to the model server. After a failure, the core's timer triggers a resend."""
        try:
            self._send(effect, self._stage(effect))
        except (ChassisError, OSError) as error:
            get_logger().warning("model.unsent", publish_id=effect.publish_id, why=str(error))
        return ()

    def drop_outgoing(self, effect: DropOutgoing) -> Iterable[Any]:
        """Delete a staged model file, and withdraw its blob."""
        self._withdraw(self._find(effect.publish_id))
        self._models.outgoing_path(effect.publish_id).unlink(missing_ok=True)
        self._staged.pop(effect.publish_id, None)
        return ()

    def _find(self, publish_id: str) -> _StagedModel:
        """Return the record of a staged model, rebuilding it if an earlier process staged it."""
        if publish_id in self._staged:
            return self._staged[publish_id]
        return _StagedModel(None, self._hash(publish_id), has_chunks=True)

    def _hash(self, publish_id: str) -> Manifest | None:
        """Return the manifest of a staged file, or None if it is small or missing."""
        path = self._models.outgoing_path(publish_id)
        if not path.exists():
            return None
        max_packet_bytes = packet_limit(self._session, SEND_TIMEOUT_S)
        if path.stat().st_size <= inline_limit(max_packet_bytes):
            return None
        hasher = BlobHasher()
        with map_readonly(path) as content:  # One update computes both digests concurrently.
            hasher.update(content)
        return hasher.manifest(OWNER, chunk_bytes=self._blobs.chunk_size(max_packet_bytes))

    def _stage(self, effect: PublishModel) -> _StagedModel:
        """Label and hash a model, unless it is already staged with this label."""
        label, previous = _label(effect), self._find(effect.publish_id)
        if self._sends_scores(effect):
            label = ModelScores().add_to(label)
        if previous.label == label:
            return previous  # It may take hours until a model server accepts it.
        # The old blob may have a version number under which it is no longer accepted.
        self._withdraw(previous)
        self._staged.pop(effect.publish_id, None)
        path = self._models.stage_for_publishing(effect.digest, effect.publish_id, label)
        manifest = self._hash(effect.publish_id)
        if manifest is not None:
            sync(path)  # A local model server trusts the file, even after a power loss.
        self._staged[effect.publish_id] = _StagedModel(label, manifest)
        return self._staged[effect.publish_id]

    def _sends_scores(self, effect: PublishModel) -> bool:
        return self._separate_scores and effect.accepts_scores

    def _request(self, effect: PublishModel, message: Publish) -> Publish:
        """Label a request as the coordinator's, and add its analyst and its separate metrics."""
        properties = (*message.properties, *OWN_REQUEST)
        if effect.analyst is not None:
            properties += ((ANALYST_PROPERTY, effect.analyst),)
        if self._sends_scores(effect):
            scores = ModelScores(
                metrics=dict(effect.metrics), parent_evaluation=effect.parent_evaluation
            )
            properties += ((SCORES_PROPERTY, encode_scores(scores)),)
        return replace(message, properties=properties)

    def _send(self, effect: PublishModel, staged: _StagedModel) -> None:
        path, manifest = self._models.outgoing_path(effect.publish_id), staged.manifest
        if manifest is None:
            self._publish(
                [self._request(effect, Publish(MODEL_PUBLISH.template, path.read_bytes()))]
            )
        elif effect.on_demand and self._server is not None:
            manifest = manifest.model_copy(update={"on_demand": True, "retained": False})
            self._blobs.put(manifest, path, trusted=True)
            self._server.offer(manifest, path)
            self._publish(
                [self._request(effect, manifest_message(MODEL_PUBLISH.template, manifest))]
            )
        elif staged.busy_until is None or effect.at >= staged.busy_until:
            self._send_chunks(effect, staged, manifest)

    def _send_chunks(self, effect: PublishModel, staged: _StagedModel, manifest: Manifest) -> None:
        """Send a large model to a model server that cannot request it.

        The first attempt omits the chunks if the file is in the shared folder.
        """
        began, path = self._clock(), self._models.outgoing_path(effect.publish_id)
        request = self._request(effect, manifest_message(MODEL_PUBLISH.template, manifest))
        messages: Iterable[Publish] = [request]
        if not self._blobs.put(manifest, path, trusted=True) or staged.busy_until is not None:
            staged.has_chunks = True
            messages = itertools.chain(blob_messages(manifest, path), messages)
        self._publish(messages)
        ended = self._clock()
        # The model server fetches it and then publishes it. Each takes about as long as this did.
        staged.busy_until = ended + 2 * (ended - began)

    def _withdraw(self, staged: _StagedModel) -> None:
        if staged.manifest is None:
            return
        self._blobs.remove(staged.manifest)
        if self._server is not None:
            self._server.withdraw(staged.manifest)
        if staged.has_chunks:
            self._publish(clear_blob_messages(staged.manifest))

    def _publish(self, messages: Iterable[Publish]) -> None:
        publish_all(self._session, messages, SEND_TIMEOUT_S)


def _label(effect: PublishModel) -> ModelLabel:
    return ModelLabel(
        name=effect.name,
        version=effect.version,
        parent=effect.parent,
        publish_id=effect.publish_id,
        digest=effect.digest,
        metrics=dict(effect.metrics),
        parent_evaluation=effect.parent_evaluation,
        dp_spent=effect.privacy,
        roost_ancestry=effect.ancestry,
        roost_code=effect.code,
    )


def encode_scores(scores: ModelScores) -> str:
    """Encode scores as one MQTT string, omitting the longest names until they fit (MODEL-110)."""
    fields = scores.model_dump(mode="json")
    names = sorted({*scores.metrics, *scores.parent_evaluation}, key=lambda n: len(json.dumps(n)))
    # MQTT strings exclude some characters that a metric's name may have, so the text is ASCII.
    while len(text := json.dumps(fields)) > _MAX_PROPERTY_BYTES:
        longest = names.pop()
        fields["metrics"].pop(longest, None)
        fields["parent_evaluation"].pop(longest, None)
    return text
