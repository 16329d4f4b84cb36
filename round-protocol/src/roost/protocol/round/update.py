"""Updates on the wire (rules UPDATE-001 ff.): what a participant returns.

JSON: ``{"round_id","base_model_uri","num_samples","metrics","update"}`` with ``update`` as
numbers and nested lists. MessagePack: the same map, with ``update`` as a safetensors file.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias

import msgpack
from pydantic import Field
from roost.protocol.round.messages import MAX_SAMPLES, Evaluation, ModelUri
from roost.protocol.round.model import (
    ModelForm,
    Tensors,
    encode_safetensors,
    is_finite,
    is_json,
    load_json,
    tensors_from_json,
)
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.refusals import BAD_MODEL, BAD_UPDATE
from roost.protocol.round.sparse import is_sparse, read_sparse, sparse_tensors
from roost.protocol.round.tensorfile import Buffer, Layout, check_file, is_text, widened
from roost.wire.ids import DerivedId
from roost.wire.message import Message
from roost.wire.refusal import Refused

MAX_METRICS: Final = 64
MAX_METRIC_NAME: Final = 128
MAX_COLUMNS: Final = 1000
MAX_EVALUATION_BYTES: Final = 65_536
BASE: Final = "base"
"""The name in ``metrics`` of what was measured of the base model, before training."""
NUM_SAMPLES: Final = "num_samples"
LARGEST: Final = 3.4028234663852886e38
"""Of the numbers of an update: the largest of 32 bits. A mean over one beyond it could leave the
range of the base model's type, and fail the round for all others."""
MAX_PACKED_ITEMS: Final = 65_536
"""Of one list or map of MessagePack; the tensors are one piece of bytes."""

Metrics: TypeAlias = Mapping[str, float | Evaluation]
"""What an update says of its training, and under ``base`` of the model that it began with."""


class UpdateHeader(Message):
    """The fields of an update beside its tensors."""

    round_id: DerivedId
    base_model_uri: ModelUri
    num_samples: int
    columns: str = Field(default="", max_length=MAX_COLUMNS)


@dataclass(frozen=True)
class Update:
    """An update as read.

    Attributes:
        round_id: The round it says it is for; its sender is known from the topic alone.
        base_model_uri: The model it was trained from.
        num_samples: Its weight; judged by the coordinator.
        metrics: Finite numbers by name; others are left out.
        not_finite: Names of the metrics that were NaN or infinite, also of the base model's.
        columns: Names of the features in the order in which the model got them, if it knows them
            by their place alone; empty where they have none.
        base: How good the base model is on samples that its sender does not train on, with
            their number as ``num_samples``; empty if it did not measure that.
        form: JSON or safetensors tensors.
        file: The tensors as a safetensors file; float64 in JSON form, and F32 for BF16 and I8,
            but for one that holds only some differences: that is as it came.
        layout: Where each tensor lies in ``file``.
        is_private: Whether it says that it was made with the noise that was ordered.
    """

    round_id: str
    base_model_uri: str
    num_samples: int
    metrics: Mapping[str, float]
    form: ModelForm
    file: Buffer
    layout: Layout
    base: Evaluation = field(default_factory=dict)
    columns: str = ""
    not_finite: tuple[str, ...] = ()
    is_private: bool = False

    @property
    def shapes(self) -> tuple[tuple[str, tuple[int, ...]], ...]:
        """Name and shape of each tensor, in the order of names."""
        sparse = is_sparse(self.layout)
        tensors = sparse_tensors(self.layout) if sparse else self.layout.entries
        return tuple((each.name, each.shape) for each in tensors)


def parse_update(payload: bytes | memoryview) -> Update:
    """Read an update of either form.

    Raises:
        Refused: malformed, newer_version, bad_update or not_finite, naming what is wrong.
    """
    try:
        content = _content(payload)
        header = _header(content)
        form, file, layout = _file(content.get("update"))
    except Refused as error:
        refusal = BAD_UPDATE if error.refusal is BAD_MODEL else error.refusal
        raise Refused(refusal, error.detail) from None
    metrics = content.get("metrics")
    return Update(
        header.round_id,
        header.base_model_uri,
        header.num_samples,
        _numbers(metrics),
        form,
        file,
        layout,
        _evaluation(metrics.get(BASE)) if isinstance(metrics, dict) else {},
        header.columns,
        _not_finite(metrics),
        content.get(DP_SGD) is True,
    )


def parse_evaluation(payload: bytes | memoryview) -> Evaluation:
    """Read what a participant sends that only measured a model; ``{}`` if it is something else.

    It is a JSON object of numbers with ``num_samples``, and has no parameters.
    """
    if len(payload) > MAX_EVALUATION_BYTES or not is_json(payload):
        return {}
    try:
        content = load_json(payload, unicode=False)
    except Refused:
        return {}
    if not isinstance(content, dict) or "update" in content:
        return {}
    if content.get(DP_SGD) is True:
        del content[DP_SGD]
    # Who has nothing to measure on says so, and need not be waited for.
    return _evaluation(content) or ({NUM_SAMPLES: 0} if content.get(NUM_SAMPLES) == 0 else {})


def not_finite(payload: bytes | memoryview) -> tuple[str, ...]:
    """Return the names of what a participant that only measured found to be NaN or infinite."""
    return _not_finite(load_json(payload, unicode=False))


def is_private(payload: bytes | memoryview) -> bool:
    """Tell whether a participant that only measured says that it did so with noise."""
    return load_json(payload, unicode=False).get(DP_SGD) is True


def _content(payload: bytes | memoryview) -> Mapping[str, Any]:
    content = load_json(payload, unicode=False) if is_json(payload) else _unpack(payload)
    if not isinstance(content, dict):
        raise Refused(BAD_UPDATE, f"a {type(content).__name__} instead of an object")
    return content


def _unpack(payload: bytes | memoryview) -> Any:
    try:
        return msgpack.unpackb(
            payload,
            strict_map_key=True,
            # Memory is set aside for as many as are announced, however few there are.
            max_array_len=MAX_PACKED_ITEMS,
            max_map_len=MAX_PACKED_ITEMS,
        )
    except (ValueError, TypeError, OverflowError, msgpack.UnpackException) as error:
        raise Refused(BAD_UPDATE, f"neither JSON nor MessagePack: {error}") from None


def _header(content: Mapping[str, Any]) -> UpdateHeader:
    fields = {name: content[name] for name in UpdateHeader.model_fields if name in content}
    columns = fields.get("columns")
    if not isinstance(columns, str) or len(columns) > MAX_COLUMNS:
        # A guest may have had a field of its own by this name before it meant anything here.
        fields.pop("columns", None)
    try:
        text = json.dumps(fields)
    except (TypeError, ValueError, RecursionError) as error:
        raise Refused(BAD_UPDATE, f"a field that JSON cannot say: {error}") from None
    return UpdateHeader.decode(text.encode())


def _file(content: object) -> tuple[ModelForm, Buffer, Layout]:
    if isinstance(content, bytes):
        sparse = read_sparse(content)
        if sparse is not None:
            return ModelForm.SAFETENSORS, content, sparse
        form, file = ModelForm.SAFETENSORS, widened(content)
    elif isinstance(content, dict):
        form, file = ModelForm.JSON, encode_safetensors(tensors_from_json(content), {})
    else:
        raise Refused(BAD_UPDATE, "'update' is neither numbers and lists by name nor safetensors")
    return form, file, check_file(file, LARGEST)


def _numbers(content: object) -> dict[str, float]:
    if not isinstance(content, dict):
        return {}
    numbers = {
        name: float(value)
        for name, value in content.items()
        if isinstance(name, str)
        and len(name) <= MAX_METRIC_NAME
        and is_text(name)
        and isinstance(value, int | float)
        and is_finite(value)
    }
    return dict(list(numbers.items())[:MAX_METRICS])


def _not_finite(content: object) -> tuple[str, ...]:
    """Return the names of numbers that are not finite, also of those under ``base``."""
    if not isinstance(content, dict):
        return ()
    base = content.get(BASE)
    found = [*content.items(), *(base.items() if isinstance(base, dict) else ())]
    names = {
        name[:MAX_METRIC_NAME]
        for name, value in found
        if isinstance(name, str) and is_text(name)
        if isinstance(value, int | float) and not is_finite(value)
    }
    return tuple(sorted(names)[:MAX_METRICS])


def _evaluation(content: object) -> Evaluation:
    """Read what was measured of the base model; nothing if it does not say on how many samples."""
    samples = content.get(NUM_SAMPLES) if isinstance(content, dict) else None
    if type(samples) is not int or not 0 < samples <= MAX_SAMPLES:
        return {}
    numbers = {name: number for name, number in _numbers(content).items() if name != NUM_SAMPLES}
    return {**numbers, NUM_SAMPLES: samples}


def encode_update(header: UpdateHeader, metrics: Metrics, tensors: Tensors) -> bytes:
    """Write an update as JSON."""
    content = {**_said(header, metrics), "update": {n: a.tolist() for n, a in tensors.items()}}
    return json.dumps(content, separators=(",", ":")).encode()


def encode_binary_update(header: UpdateHeader, metrics: Metrics, tensors: Tensors) -> bytes:
    """Write an update as MessagePack with its tensors as a safetensors file."""
    return pack_update(header, metrics, encode_safetensors(tensors, {}))


def pack_update(header: UpdateHeader, metrics: Metrics, file: Buffer) -> bytes:
    """Write an update as MessagePack around a safetensors file."""
    packed: bytes = msgpack.packb({**_said(header, metrics), "update": file})
    return packed


def _said(header: UpdateHeader, metrics: Metrics) -> dict[str, Any]:
    columns = {"columns": header.columns} if header.columns else {}
    return {
        **columns,
        "round_id": header.round_id,
        "base_model_uri": header.base_model_uri,
        "num_samples": header.num_samples,
        "metrics": dict(metrics),
    }
