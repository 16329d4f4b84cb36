"""Decoding of MQTT messages into events. A model is on disk before its event is created."""

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from roost.chassis.handwritten import decode_request
from roost.chassis.received_message import ReceivedMessage
from roost.model_server.adapters.model_files import ModelFiles
from roost.model_server.adapters.retained_chunks import replaces_inline, with_retained
from roost.model_server.adapters.submissions import with_properties
from roost.model_server.core.chunk_retention import MAX_RETAINED_BYTES
from roost.model_server.core.events import (
    ExperimentStateReceived,
    InvalidModelSubmitted,
    ModelManifestArrived,
    OperatorRequestReceived,
    QuantizedCopyRequested,
    RetainedBlobFound,
    RetainedIndexReceived,
    RoundStateReceived,
)
from roost.model_server.core.states import OWNER
from roost.protocol.round.formats.model import JSON_TENSORS, is_json
from roost.protocol.round.formats.model_label import SCORES_PROPERTY, ModelScores
from roost.protocol.round.messages import ExperimentState, ModelRequest, RoundStart, RoundState
from roost.protocol.round.protection import ANALYST_PROPERTY
from roost.protocol.round.topics import (
    EXPERIMENT_STATE,
    MODEL_INDEX,
    MODEL_PUBLISH,
    ROUND_START,
    ROUND_STATE,
    unquantized_topic,
)
from roost.wire.blob import BLOB_MANIFEST, MANIFEST_CONTENT_TYPE, Manifest, chunk_size
from roost.wire.ids import ID_PATTERN
from roost.wire.json import InvalidJsonError, read_json
from roost.wire.refusal import RETAINED_REQUEST, RejectedError
from roost.wire.requester import analyst_name

_OWN_BLOBS: Final = replace(
    BLOB_MANIFEST, template=BLOB_MANIFEST.template.replace("{owner}", OWNER)
)
_MAX_REQUEST_BYTES: Final = 16_384

# Subscribe to the states first, so that the base models in use are known before any request, and
# the retained blobs before the index, whose arrival starts the reconciliation.
SUBSCRIPTIONS: Final = (
    EXPERIMENT_STATE,
    ROUND_STATE,
    _OWN_BLOBS,
    MODEL_INDEX,
    MODEL_PUBLISH,
    ROUND_START,
)


class MessageDecoder:
    """The decoder from messages to events."""

    def __init__(
        self, files: ModelFiles, max_packet_bytes: Callable[[], int | None] = lambda: None
    ) -> None:
        """Create a decoder that stores submitted models in `files`, given the broker's limit."""
        self._files, self._max_packet_bytes = files, max_packet_bytes

    def __call__(self, received: ReceivedMessage, at: float) -> Any:
        """Return the event for a message, or None if the message is irrelevant.

        Raises:
            RejectedError: If the state of a round or an experiment is malformed.
        """
        if received.topic == MODEL_PUBLISH.template:
            return self._publish(received, at)
        if received.topic == ROUND_START.template:
            return _round_start(received, at)
        if received.topic == MODEL_INDEX.template:
            # An index that is not retained is the echo of one that this server just published.
            return (
                RetainedIndexReceived(at, received.payload.decode(errors="replace"))
                if received.retain
                else None
            )
        if (ids := ROUND_STATE.match(received.topic)) is not None:
            return _round_state(ids["round_id"], received, at)
        if (ids := EXPERIMENT_STATE.match(received.topic)) is not None:
            return _experiment_state(ids["experiment_id"], received, at)
        return _retained_blob(received, at, self._max_packet_bytes())

    def _publish(self, received: ReceivedMessage, at: float) -> Any:
        if received.retain:
            return InvalidModelSubmitted(at, RETAINED_REQUEST, f"{received.topic} is retained")
        try:
            text = received.property(SCORES_PROPERTY)
            scores = None if text is None else ModelScores.decode(text.encode())
            analyst = _find_analyst(received)
            if received.content_type == MANIFEST_CONTENT_TYPE:
                return ModelManifestArrived(at, Manifest.decode(received.payload), scores, analyst)
            if _is_operator_request(received.payload):
                request = decode_request(ModelRequest, received.payload)
                return OperatorRequestReceived(at, request, received.requester)
            submitted = self._files.store_submission(received.payload, at)
            return with_properties(submitted, scores, analyst)
        except RejectedError as error:
            return InvalidModelSubmitted(at, error.refusal, error.detail)


def _find_analyst(received: ReceivedMessage) -> str | None:
    """Return the analyst who sent a model, or for whom the coordinator sent it, or None."""
    named = received.property(ANALYST_PROPERTY) or ""
    return analyst_name(received.requester) or (named if re.fullmatch(ID_PATTERN, named) else None)


def _is_operator_request(payload: bytes) -> bool:
    """Return whether a payload is a JSON object with an action and without tensors."""
    if len(payload) > _MAX_REQUEST_BYTES or b'"action"' not in payload or not is_json(payload):
        return False
    try:
        fields = read_json(payload)
    except InvalidJsonError:
        return False
    return "action" in fields and not any(name in fields for name in JSON_TENSORS)


def _retained_blob(
    received: ReceivedMessage, at: float, max_packet_bytes: int | None
) -> RetainedBlobFound | None:
    ids = _OWN_BLOBS.match(received.topic)
    if ids is None or not received.retain:
        return None
    manifest = Manifest.decode(received.payload)
    is_ours = (manifest.owner, manifest.sha256) == (OWNER, ids["sha256"])
    if not is_ours or manifest.size > MAX_RETAINED_BYTES:
        return None
    if replaces_inline(manifest, max_packet_bytes):
        return None
    if manifest.chunk_bytes != chunk_size(max_packet_bytes):  # The broker's limit has changed.
        manifest = with_retained(manifest, retained=False)
    return RetainedBlobFound(at, manifest)


def _round_start(received: ReceivedMessage, at: float) -> QuantizedCopyRequested | None:
    try:
        requested = RoundStart.decode(received.payload).model_uri
    except RejectedError:  # The coordinator reports invalid requests.
        return None
    model_uri = unquantized_topic(requested)
    return (
        None if received.retain or model_uri == requested else QuantizedCopyRequested(at, model_uri)
    )


def _round_state(round_id: str, received: ReceivedMessage, at: float) -> RoundStateReceived:
    if not received.payload:
        return RoundStateReceived(at, round_id, None)
    state = RoundState.decode(received.payload)
    if state.state.final:
        return RoundStateReceived(at, round_id, None)
    retained = state.retain_models or ()
    return RoundStateReceived(
        at, round_id, state.model_uri, state.measure_on, state.evaluation, retained
    )


def _experiment_state(
    experiment_id: str, received: ReceivedMessage, at: float
) -> ExperimentStateReceived:
    if not received.payload:
        return ExperimentStateReceived(at, experiment_id, None)
    state = ExperimentState.decode(received.payload)
    if state.state.final:
        return ExperimentStateReceived(at, experiment_id, None, result=state.result)
    return ExperimentStateReceived(at, experiment_id, state.model_topic, state.in_use, state.result)
