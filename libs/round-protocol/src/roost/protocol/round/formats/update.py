"""Serialization of the updates that participants return (rules UPDATE-001 ff.).

In JSON, an update is ``{"round_id","base_model_uri","num_samples","metrics","update"}``, where
``update`` holds numbers and nested lists. In MessagePack it is the same map, where ``update`` is a
safetensors file. A large update is a plain safetensors file with the other fields in its metadata.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias

from pydantic import Field, ValidationError
from roost.protocol.round.formats.log_lines import (
    find_printed_messagepack,
    load_final_json,
    starts_with_text,
)
from roost.protocol.round.formats.model import (
    ModelFormat,
    encode_safetensors,
    is_finite,
    load_json,
    tensors_from_json,
)
from roost.protocol.round.formats.sparse_updates import check_sparse, sparse_tensors
from roost.protocol.round.formats.tensorfile import (
    QUANTIZED_DTYPE,
    UPDATE_DTYPES,
    Buffer,
    SafetensorsLayout,
    check_finite,
    is_valid_unicode,
    quantization_scale_of,
    read_layout,
    view,
)
from roost.protocol.round.formats.update_envelope import UPDATE_FIELDS, is_safetensors, unpack
from roost.protocol.round.messages import MAX_SAMPLES, Evaluation, ModelUri
from roost.protocol.round.metric_limits import MAX_METRICS, MAX_PARSED_METRICS, limit_metrics
from roost.protocol.round.pooled_metrics import PooledValues, parse_pooled
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.provenance import Provenance
from roost.protocol.round.refusals import BAD_MODEL, BAD_UPDATE
from roost.protocol.task.owner_policy import PROVENANCE
from roost.wire.ids import DerivedId, Sha256
from roost.wire.message import Message
from roost.wire.refusal import RejectedError
from roost.wire.spelling import check_fields, flat_fields

MAX_METRIC_NAME: Final = 128
MAX_COLUMNS: Final = 1000
MAX_EVALUATION_BYTES: Final = 1_000_000
BASE: Final = "base"
"""The key in ``metrics`` for the evaluation of the base model before training."""
NUM_SAMPLES: Final = "num_samples"
MAX_MAGNITUDE: Final = 3.4028234663852886e38
"""The largest magnitude allowed in an update, which is the largest float32.

A larger value could push the mean outside the range of the base model's dtype and fail the round
for all participants.
"""

Metrics: TypeAlias = Mapping[str, float | Evaluation]
"""An update's training metrics, with the base model's evaluation under ``base``."""


class UpdateHeader(Message):
    """The fields of an update other than its tensors and metrics."""

    round_id: DerivedId
    base_model_uri: ModelUri
    num_samples: int
    columns: str = Field(default="", max_length=MAX_COLUMNS)
    base_digest: Sha256 | None = None


_HEADER_FIELDS: Final = tuple(UpdateHeader.model_fields)


@dataclass(frozen=True)
class Update:
    """A parsed update.

    Attributes:
        round_id: The round that the update claims to be for. Only the topic identifies the sender.
        base_model_uri: The model that it was trained from.
        num_samples: Its aggregation weight, which the coordinator validates.
        metrics: Finite numeric metrics by name. Other values are dropped.
        not_finite: Names of the metrics that were NaN or infinite, including the base model's.
        columns: Feature names in input order, for a model that identifies features by position
            only. Empty if the features have no names.
        base: The base model's metrics on the sender's held-out samples, with their count as
            ``num_samples``. Empty if the sender did not evaluate it.
        form: Whether the tensors were sent as JSON or safetensors.
        file: The tensors as a safetensors file. JSON becomes float64. A binary update's tensors
            stay as they were sent, usually as a view of the payload.
        layout: The location of each tensor in ``file``.
        is_private: Whether the update claims to have been trained with the requested DP noise.
        magnitudes: The largest absolute value of each dense tensor, by name.
        base_digest: The digest of the model that the sender loaded; None if it reports none.
        provenance: The code that the sender ran; None if it reports none.
        pooled: The counts and arrays of its evaluation, by name.
    """

    round_id: str
    base_model_uri: str
    num_samples: int
    metrics: Mapping[str, float]
    form: ModelFormat
    file: Buffer
    layout: SafetensorsLayout
    base: Evaluation = field(default_factory=dict)
    columns: str = ""
    not_finite: tuple[str, ...] = ()
    is_private: bool = False
    magnitudes: Mapping[str, float] = field(default_factory=dict)
    base_digest: str | None = None
    provenance: Provenance | None = None
    pooled: Mapping[str, PooledValues] = field(default_factory=dict)

    @property
    def shapes(self) -> tuple[tuple[str, tuple[int, ...]], ...]:
        """The name and shape of each tensor, in name order."""
        sparse = sparse_tensors(self.layout)
        return tuple(
            (entry.name, sparse[index].shape if index in sparse else entry.shape)
            for index, entry in enumerate(self.layout.entries)
        )


def parse_update(payload: bytes | memoryview) -> Update:
    """Parse an update in JSON, MessagePack or safetensors format, reading each value once.

    Raises:
        RejectedError: If the update is invalid (malformed, newer_version, bad_update or
            not_finite).
    """
    try:
        content = _content(payload)
        header = _header(content)
        form, file = _file(content.get("update"))
        layout = read_layout(file, UPDATE_DTYPES)
        magnitudes = _check_values(file, layout)
    except RejectedError as error:
        refusal = BAD_UPDATE if error.refusal is BAD_MODEL else error.refusal
        raise RejectedError(refusal, error.detail) from None
    metrics = content.get("metrics")
    return Update(
        header.round_id,
        header.base_model_uri,
        header.num_samples,
        _finite_metrics(metrics),
        form,
        file,
        layout,
        _evaluation(metrics.get(BASE)) if isinstance(metrics, dict) else {},
        header.columns,
        _not_finite(metrics),
        content.get(DP_SGD) is True,
        magnitudes,
        header.base_digest,
        Provenance.parse(content.get(PROVENANCE)),
        parse_pooled(metrics.get(BASE)) if isinstance(metrics, dict) else {},
    )


def parse_evaluation(payload: bytes | memoryview) -> Evaluation:
    """Parse a participant's result in an evaluation round, or return ``{}`` if it is not one.

    The result is a JSON object of numbers, including ``num_samples``, and has no parameters.
    """
    if not starts_with_text(payload):
        return {}
    try:
        content = _evaluation_content(payload)
    except RejectedError:
        return {}
    if not isinstance(content, dict) or "update" in content:
        return {}
    if content.get(DP_SGD) is True:
        del content[DP_SGD]
    # A participant without samples reports a count of 0, so the round need not wait for it.
    return _evaluation(content) or ({NUM_SAMPLES: 0} if content.get(NUM_SAMPLES) == 0 else {})


def non_finite_metrics(payload: bytes | memoryview) -> tuple[str, ...]:
    """Return the names of the metrics in an evaluation result that are NaN or infinite."""
    return _not_finite(_evaluation_content(payload))


def pooled_values(payload: bytes | memoryview) -> dict[str, PooledValues]:
    """Return the counts and arrays in an evaluation result, by name."""
    return parse_pooled(_evaluation_content(payload))


def evaluation_provenance(payload: bytes | memoryview) -> Provenance | None:
    """Return the report in an evaluation result, or None if it has no valid one."""
    return Provenance.parse(_evaluation_content(payload).get(PROVENANCE))


def is_private(payload: bytes | memoryview) -> bool:
    """Return whether an evaluation result claims to have been computed with DP noise."""
    return _evaluation_content(payload).get(DP_SGD) is True


def _evaluation_content(payload: bytes | memoryview) -> Any:
    return load_final_json(payload[-MAX_EVALUATION_BYTES:])


def _content(payload: bytes | memoryview) -> Mapping[str, Any]:
    is_plain = is_safetensors(payload)
    if is_plain:
        content = _fields_from_metadata(payload)
    elif starts_with_text(payload) and not find_printed_messagepack(payload):
        content = load_final_json(payload)
    else:
        content = unpack(payload)
    if not isinstance(content, dict):
        raise RejectedError(
            BAD_UPDATE, f"an update must be an object, got {type(content).__name__}"
        )
    return {**content, "update": payload} if is_plain else content


def _fields_from_metadata(payload: bytes | memoryview) -> Any:
    text = read_layout(payload, UPDATE_DTYPES).metadata.get(UPDATE_FIELDS)
    if text is None:
        raise RejectedError(
            BAD_UPDATE, f"a safetensors update must have '{UPDATE_FIELDS}' in its metadata"
        )
    return load_json(text.encode(), unicode=False)


def _header(content: Mapping[str, Any]) -> UpdateHeader:
    fields = {name: content[name] for name in _HEADER_FIELDS if name in content}
    columns = fields.get("columns")
    if not isinstance(columns, str) or len(columns) > MAX_COLUMNS:
        # Stored: 0.1.0
        # An older guest may use this field name for something else.
        fields.pop("columns", None)
    with suppress(ValidationError):
        if (header := UpdateHeader.model_validate(fields)).v <= UpdateHeader.VERSION:
            return header
    check_fields(content, flat_fields(_HEADER_FIELDS))
    try:  # Decode the fields as JSON, so that they are rejected like those of any other message.
        text = json.dumps(fields)
    except (TypeError, ValueError, RecursionError) as error:
        raise RejectedError(BAD_UPDATE, f"a field is not JSON-serializable: {error}") from None
    return UpdateHeader.decode(text.encode())


def _file(content: object) -> tuple[ModelFormat, Buffer]:
    if isinstance(content, bytes | memoryview):
        return ModelFormat.SAFETENSORS, content
    if isinstance(content, dict):
        return ModelFormat.JSON, encode_safetensors(tensors_from_json(content), {})
    raise RejectedError(
        BAD_UPDATE, "'update' must be a map of numbers and lists, or a safetensors file"
    )


def _check_values(file: Buffer, layout: SafetensorsLayout) -> dict[str, float]:
    """Validate an update's values, and return the largest magnitude of each dense tensor."""
    check_sparse(file, layout)
    magnitudes, sparse = {}, sparse_tensors(layout)
    for index, entry in enumerate(layout.entries):
        if index in sparse:
            continue
        magnitudes[entry.name] = check_finite(entry.name, view(file, entry), MAX_MAGNITUDE)
        if entry.dtype == QUANTIZED_DTYPE:
            magnitudes[entry.name] *= float(quantization_scale_of(layout, entry.name))
    return magnitudes


def _finite_metrics(content: object) -> dict[str, float]:
    if not isinstance(content, dict):
        return {}
    numbers = {
        name: float(value)
        for name, value in content.items()
        if isinstance(name, str)
        and len(name) <= MAX_METRIC_NAME
        and is_valid_unicode(name)
        and isinstance(value, int | float)
        and is_finite(value)
    }
    return limit_metrics(numbers, MAX_PARSED_METRICS)


def _not_finite(content: object) -> tuple[str, ...]:
    """Return the names of the metrics that are not finite, including those under ``base``."""
    if not isinstance(content, dict):
        return ()
    base = content.get(BASE)
    items = [*content.items(), *(base.items() if isinstance(base, dict) else ())]
    names = {
        name[:MAX_METRIC_NAME]
        for name, value in items
        if isinstance(name, str) and is_valid_unicode(name)
        if isinstance(value, int | float) and not is_finite(value)
    }
    return tuple(sorted(names)[:MAX_METRICS])


def _evaluation(content: object) -> Evaluation:
    """Parse evaluation metrics, or return ``{}`` if they have no valid sample count."""
    samples = content.get(NUM_SAMPLES) if isinstance(content, dict) else None
    if type(samples) is not int or not 0 < samples <= MAX_SAMPLES:
        return {}
    numbers = {
        name: number for name, number in _finite_metrics(content).items() if name != NUM_SAMPLES
    }
    return {**numbers, NUM_SAMPLES: samples}
