"""Submitting a model to the model server, and waiting for the verdict in its index."""

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from roost.chassis.received_message import ReceivedMessage
from roost.checkpoints.model_file import write_model
from roost.client.errors import WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.mqtt.upload import Upload, start_upload
from roost.client.scratch import scratch_directory
from roost.client.state.queries import model_index
from roost.protocol.round.formats.model import Model, encode_model
from roost.protocol.round.formats.model_label import ModelLabel, with_label
from roost.protocol.round.messages import ModelIndex, ModelVersion, RefusedPublish
from roost.protocol.round.refusals import BLOB_UNAVAILABLE
from roost.protocol.round.topics import MODEL_INDEX, MODEL_PUBLISH

NOT_LISTED: Final = "the model server has not listed the version; is it running?"
_POLL_S: Final = 0.5
_MIN_VERIFIED_BYTES_PER_S: Final = 5_000_000
"""How fast a model server on a slow disk verifies and stores a model that it has received."""

Verdict = ModelVersion | RefusedPublish
Selector = Callable[[ModelIndex], ModelVersion | None]


def tensor_bytes(model: Model) -> int:
    """Return the size of a model's tensors in bytes."""
    return sum(array.nbytes for array in model.tensors.values())


def submit_model(
    wire: BrokerConnection, label: ModelLabel, model: Model, wanted: Selector, timeout_s: float
) -> Verdict:
    """Submit a model, and wait until the index lists it as a version or as rejected.

    A large model is written to a temporary file and served from there.

    Args:
        wire: The broker connection.
        label: The name, number and publish id of the new version.
        model: The tensors and metadata.
        wanted: Finds the new version in an index.
        timeout_s: How long to wait while nothing is transferred.

    Raises:
        WaitTimeoutError: If the model server does not respond.
        RoostError: If the broker rejects the model, or there is not enough disk space.
    """
    labelled = replace(model, metadata=with_label(model.form, model.metadata, label))
    size = tensor_bytes(model)
    if size <= wire.inline_limit and len(content := encode_model(labelled)) <= wire.inline_limit:
        watch = _VerdictWatch(label, wanted)
        wire.subscribe(MODEL_INDEX.template)
        with wire.repeating(partial(wire.publish, MODEL_PUBLISH.template, content), len(content)):
            wire.await_message(watch.is_decided, timeout_s, NOT_LISTED)
        assert watch.verdict is not None
        return watch.verdict
    with scratch_directory(size, wire.scratch) as folder:
        file = folder / "model"
        with file.open("wb") as out:
            write_model(out, labelled)
        index = model_index(wire) or ModelIndex()
        wire.subscribe(MODEL_INDEX.template)
        with start_upload(wire, file, label.name, on_demand=bool(index.on_demand)) as upload:
            watch = _VerdictWatch(label, wanted, upload.manifest.sha256, index)
            return _follow(wire, upload, watch, timeout_s)


class _VerdictWatch:
    """A reader of index messages that looks for one submission's verdict.

    Args:
        label: The submission's label.
        wanted: Finds the new version in an index.
        sha256: The digest of the submitted file, if it is a blob.
        before: The index before the submission. Its refusals concern earlier attempts.
    """

    def __init__(
        self,
        label: ModelLabel,
        wanted: Selector,
        sha256: str | None = None,
        before: ModelIndex | None = None,
    ) -> None:
        self._label, self._wanted, self._sha256 = label, wanted, sha256
        self._seen = Counter(before.refusals if before else ())
        self.verdict: Verdict | None = None

    def is_decided(self, received: ReceivedMessage) -> bool:
        """Set `verdict` from a message, and return whether the message contains one."""
        index = decode_received(MODEL_INDEX, received, ModelIndex)
        if index is None:
            return False
        refusals = Counter(index.refusals)
        new = [refusal for refusal in refusals - self._seen if self._concerns(refusal)]
        self._seen |= refusals
        self.verdict = self._wanted(index) or next(iter(new), None)
        return self.verdict is not None

    def _concerns(self, refusal: RefusedPublish) -> bool:
        if refusal.publish_id is None:
            return self._sha256 is not None and refusal.sha256 == self._sha256
        return (refusal.publish_id, refusal.version) == (
            self._label.publish_id,
            self._label.version,
        )


def _follow(
    wire: BrokerConnection, upload: Upload, watch: _VerdictWatch, timeout_s: float
) -> Verdict:
    """Announce an upload and wait for its verdict, for as long as the transfer advances."""
    allowed_s = timeout_s + upload.manifest.size / _MIN_VERIFIED_BYTES_PER_S
    upload.announce(MODEL_PUBLISH.template)
    sent, failed_at = upload.sent, None
    active_at = time.monotonic()
    while True:
        received = wire.next(_POLL_S)
        if received is not None and watch.is_decided(received):
            verdict = watch.verdict
            assert verdict is not None
            is_cut = isinstance(verdict, RefusedPublish) and verdict.code == BLOB_UNAVAILABLE.code
            if not is_cut or upload.sent == failed_at:
                return verdict
            # The server gave up during an outage, or on an earlier run of this command. It resumes
            # from the part that it has.
            failed_at, active_at = upload.sent, time.monotonic()
            upload.announce(MODEL_PUBLISH.template)
        if upload.sent != sent or not wire.session.connected:
            sent, active_at = upload.sent, time.monotonic()
        upload.report_progress()
        if time.monotonic() - active_at > allowed_s:
            raise WaitTimeoutError(
                f"{NOT_LISTED} (timed out after {allowed_s:.0f} s without progress; run the "
                "command again to resume)",
                timeout_s=timeout_s,
            )
