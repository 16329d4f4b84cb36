"""The effects of a fit: checkpoints, queries and totals, around the library `roost.boosting`."""

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
from roost.boosting.checkpoint import decode_fit, encode_fit
from roost.boosting.constraints import inherit_constraints, store_constraints
from roost.boosting.errors import BoostingError, TableChangedError
from roost.boosting.fit import Fit, advance, start_fit
from roost.boosting.layout import read_layout
from roost.boosting.model import is_tree_model
from roost.boosting.objective import settle_objective
from roost.boosting.settings import BoostingSettings
from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerRejectedError, ChassisError
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.blobs import blob_messages, build_manifest, clear_blob_messages
from roost.chassis.transfer.fetcher import packet_limit, publish_all
from roost.coordinator.adapters.model_cache import ModelCache, read_new_classes
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.events import AggregationFailed, AggregationSucceeded
from roost.coordinator.core.model.new_classes import NewClasses
from roost.coordinator.core.round.fit.effects import (
    AdvanceFit,
    AnswerArrived,
    AnswerOffered,
    BuildTreeModel,
    FetchAnswer,
    FitAdvanced,
    FitEffect,
    FitStepFailed,
    LaunchSum,
    StartFit,
    SumFailed,
    SumLaunched,
    WithdrawQuery,
)
from roost.coordinator.core.round.fit.state import TOTAL, Checkpoint, round_id_of_sum
from roost.coordinator.ports import RetainedContentFetcher
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.formats.model import Model, parse_model
from roost.protocol.round.formats.model_label import without_label
from roost.protocol.round.refusals import FIT_FAILED
from roost.protocol.round.topics import COORDINATOR, FIT_START
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest, chunk_size, inline_limit
from roost.wire.refusal import RejectedError
from roost.wire.requester import attributed_topic, sender_properties

MAX_INLINE_QUERY_BYTES: Final = 32_000
_MAX_INLINE_TOTAL_BYTES: Final = 8_000_000
"""The limit on the copies of an inline query in all tasks of a sum."""
_TIMEOUT_S: Final = 10.0
_REQUEST_EXPIRY_S: Final = 60.0
_INT32: Final = np.dtype("<i4")
_SCHEMA: Final = "schema"


class _CheckpointLostError(Exception):
    """A file of a fit is missing or damaged, for example after a restore from backup."""


class FitHandlers:
    """The handlers of a fit's effects. Its files are in the spool, next to the rounds' updates."""

    def __init__(
        self,
        session: SessionPort,
        fetcher: RetainedContentFetcher,
        spool: UpdateSpool,
        models: ModelCache,
        clock: Callable[[], float],
    ) -> None:
        """Create the handlers. They may run concurrently for different rounds."""
        self._session, self._fetcher, self._clock = session, fetcher, clock
        self._spool, self._models = spool, models
        self._queries: dict[str, Manifest] = {}
        self._latest: tuple[bytes, Fit] | None = None

    def table(self) -> Mapping[type[Any], Callable[[Any], Iterable[Any] | None]]:
        """Return the handler for each effect type."""
        return {
            StartFit: self.start,
            LaunchSum: self.launch_sum,
            FetchAnswer: self.fetch_answer,
            AdvanceFit: self.advance,
            WithdrawQuery: self.withdraw_query,
            BuildTreeModel: self.build_model,
        }

    def start(self, effect: StartFit) -> Iterable[Any]:
        """Create the first checkpoint from the base model's schema and the last fit's settings."""
        topic = effect.model_uri
        try:
            base = last_fit = self._fetch_model(topic)
            if effect.last_fit_uri and effect.last_fit_uri != topic:
                last_fit = self._fetch_model(topic := effect.last_fit_uri)
        except (ChassisError, RejectedError) as error:
            detail = f"cannot fetch {topic}: {error}"
            return [SumFailed(self._clock(), effect.step_id, detail)]
        if not is_tree_model(base.tensors) or _SCHEMA not in base.metadata:
            detail = f"{effect.model_uri} is not a tree model; train a model with a new name"
            return [FitStepFailed(self._clock(), effect.step_id, detail)]
        try:
            read_layout(schema := base.metadata[_SCHEMA])
            read_layout(last_schema := last_fit.metadata.get(_SCHEMA, schema))
            is_trained = effect.last_fit_uri is not None
            hyperparams = settle_objective(effect.hyperparams, last_schema, is_trained=is_trained)
            hyperparams = inherit_constraints(hyperparams, last_fit.metadata, base.metadata)
            settings = BoostingSettings.from_hyperparams(hyperparams)
            fit = start_fit(effect.step_id, schema, settings, base.metadata.get("positive_class"))
        except BoostingError as error:
            return [FitStepFailed(self._clock(), effect.step_id, str(error))]
        fitted = {**without_label(base.metadata), _SCHEMA: fit.schema_json}
        metadata = json.dumps(store_constraints(fitted, settings)).encode()
        stored = self._spool.store_file(effect.round_id, "metadata", metadata)
        return [self._store(effect, effect.step_id, fit, stored)]

    def _fetch_model(self, topic: str) -> Model:
        with self._temporary_file() as path:
            self._fetcher.fetch_payload(topic, _TIMEOUT_S, path, link=True)
            return parse_model(path.read_bytes())

    def launch_sum(self, effect: LaunchSum) -> Iterable[Any]:
        """Send a sum's request. The core repeats the effect if no task appears."""
        sum_id = effect.request.sum_id
        try:
            payload = self._build_request(effect, self._load(effect.checkpoint))
            topic = attributed_topic(effect.requester, FIT_START.template)
            sender = sender_properties(effect.requester)
            self._publish([Publish(topic, payload, expiry_s=_REQUEST_EXPIRY_S, properties=sender)])
        except _CheckpointLostError as error:
            return [FitStepFailed(self._clock(), sum_id, str(error), can_restart=True)]
        except BrokerRejectedError as error:
            detail = f"the broker rejected its request ({error}); regenerate the broker's ACL"
            return [SumFailed(self._clock(), sum_id, detail)]
        except ChassisError as error:
            get_logger().info("fit.sum_unsent", sum=sum_id, why=str(error))
            return []
        return [SumLaunched(self._clock(), sum_id, hashlib.sha256(payload).hexdigest())]

    def _build_request(self, effect: LaunchSum, fit: Fit) -> bytes:
        """Return a sum's request. A large query is published as a blob first."""
        query, request = fit.query(full=effect.is_full), effect.request
        max_packet_bytes = packet_limit(self._session, _TIMEOUT_S)
        limit = min(
            MAX_INLINE_QUERY_BYTES,
            _MAX_INLINE_TOTAL_BYTES // len(request.devices),
            inline_limit(max_packet_bytes) // 3,  # It is escaped, and shares a packet.
        )
        fields = {"dataset": fit.settings.dataset}
        if len(content := query.encode()) <= limit:
            self.withdraw_query(effect)
            return request.model_copy(update={**fields, "query": query}).encode()
        with self._temporary_file() as path:
            path.write_bytes(content)
            manifest = build_manifest(COORDINATOR, path, chunk_bytes=chunk_size(max_packet_bytes))
            if self._queries.get(effect.round_id) != manifest:
                self.withdraw_query(effect)
            self._queries[effect.round_id] = manifest
            self._publish(blob_messages(manifest, path, request.timeout_s + _REQUEST_EXPIRY_S))
        fields["query_blob"] = f"{manifest.owner}/{manifest.digest}"
        return request.model_copy(update=fields).encode()

    def withdraw_query(self, effect: FitEffect) -> Iterable[Any]:
        """Remove a fit's last large query from the broker."""
        if (manifest := self._queries.pop(effect.round_id, None)) is not None:
            with suppress(ChassisError):  # It also expires.
                self._publish(clear_blob_messages(manifest))
        return ()

    def fetch_answer(self, effect: FetchAnswer) -> Iterable[Any]:
        """Download and spool a large answer. After a failure, the core requests it again."""
        try:
            with self._temporary_file() as path:
                self._fetcher.fetch_blob(
                    effect.manifest, _TIMEOUT_S, path, late_s=_TIMEOUT_S, link=True, will_sync=True
                )
                content = path.read_bytes()
        except ChassisError as error:
            get_logger().info("total.unavailable", sum=effect.sum_id, why=str(error))
            return []
        return [_store_answer(self._spool, self._clock(), effect.sum_id, effect.sender, content)]

    def advance(self, effect: AdvanceFit) -> Iterable[Any]:
        """Add up the answers modulo 2^32, as a secure sum does, and store the next checkpoint."""
        try:
            answers = [np.frombuffer(self._read(name), _INT32) for name in effect.answers]
            total = np.stack(answers).sum(axis=0, dtype=np.int32)
            fit = advance(self._load(effect.checkpoint.spool), total)
        except (BoostingError, _CheckpointLostError) as error:
            can_restart = isinstance(error, TableChangedError | _CheckpointLostError)
            return [FitStepFailed(self._clock(), effect.step_id, str(error), can_restart)]
        return [self._store(effect, effect.step_id, fit, effect.checkpoint.metadata)]

    def build_model(self, effect: BuildTreeModel) -> Iterable[Any]:
        """Add a finished fit's model to the cache, with the metadata of its base model."""
        try:
            tensors = self._load(effect.checkpoint.spool).model().to_tensors()
            metadata = json.loads(self._read(effect.checkpoint.metadata))
        except (_CheckpointLostError, ValueError) as error:
            detail = f"cannot build the model: {error}"
            return [AggregationFailed(self._clock(), effect.round_id, FIT_FAILED, detail)]
        digest = self._models.add_model(tensors, metadata, effect.round_id)
        return [AggregationSucceeded(self._clock(), effect.round_id, digest)]

    def _store(self, effect: FitEffect, step_id: str, fit: Fit, metadata: str) -> FitAdvanced:
        content = encode_fit(fit)
        spool = self._spool.store_file(effect.round_id, "checkpoint", content)
        self._latest = None if fit.is_done else (content, fit)
        checkpoint = Checkpoint(spool, metadata, 0)
        if not fit.is_done:
            checkpoint = replace(checkpoint, answer_bytes=fit.total_length * _INT32.itemsize)
        new_classes = self._read_new_classes(metadata) if fit.is_done else NewClasses()
        return FitAdvanced(self._clock(), step_id, checkpoint, _build_status(fit), new_classes)

    def _read_new_classes(self, metadata: str) -> NewClasses:
        try:
            return read_new_classes(json.loads(self._read(metadata)))
        except _CheckpointLostError:  # The next step needs that file too, and reports its loss.
            return NewClasses()

    def _read(self, name: str) -> bytes:
        try:
            self._spool.fetch([name])
            return self._spool.path(name).read_bytes()
        except FileNotFoundError:
            raise _CheckpointLostError(f"the coordinator has lost the file {name}") from None

    def _load(self, name: str) -> Fit:
        """Return the fit in a checkpoint. The one that was stored last is not decoded again."""
        content, latest = self._read(name), self._latest
        try:
            return latest[1] if latest and latest[0] == content else decode_fit(content)
        except BoostingError as error:
            raise _CheckpointLostError(str(error)) from None

    def _publish(self, messages: Iterable[Publish]) -> None:
        publish_all(self._session, messages, _TIMEOUT_S)

    @contextmanager
    def _temporary_file(self) -> Iterator[Path]:
        path = self._spool.temporary_path()
        try:
            yield path
        finally:
            path.unlink(missing_ok=True)


def _build_status(fit: Fit) -> FitStatus:
    """Return a fit's status. A regression's losses are standardized, as in an evaluation."""
    power, label = fit.layout.variance_power, json.loads(fit.schema_json)["output"]
    scale = None if fit.layout.classes or power else label.get("scale", 1.0)
    variance, fields = (scale or 1.0) ** 2, asdict(fit.progress)
    if power and fit.losses:
        training, held_out = fit.losses[0]
        fields["constant_loss"] = training if held_out is None else held_out
    for name in ("training_loss", "held_out_loss"):
        fields[name] = fields[name] and fields[name] / variance
    if fit.is_done:
        losses = (loss / variance for _, loss in fit.losses if loss is not None)
        fields["held_out_losses"] = tuple(float(f"{loss:.6g}") for loss in losses) or None
    return FitStatus(**fields, label_scale=scale, variance_power=power)


def decode_answer(
    spool: UpdateSpool, received: ReceivedMessage, at: float, sum_id: str, proplet_id: str = TOTAL
) -> AnswerArrived | AnswerOffered:
    """Decode a total or a device's histograms.

    Raises:
        RejectedError: If a manifest is malformed.
    """
    if received.content_type == MANIFEST_CONTENT_TYPE:
        return AnswerOffered(at, sum_id, proplet_id, Manifest.decode(received.payload))
    return _store_answer(spool, at, sum_id, proplet_id, received.payload)


def _store_answer(
    spool: UpdateSpool, at: float, sum_id: str, sender: str, content: bytes
) -> AnswerArrived:
    """Spool a total or a device's histograms, and return the event for the core."""
    name = spool.store_file(round_id_of_sum(sum_id), "answer", content)
    return AnswerArrived(at, sum_id, sender, name, len(content))
