"""Describe a graph model's input, and run it on one sample in the training guest (API-048)."""

import math
from typing import Any, Final

from roost.client.demo import LAYERS
from roost.client.errors import UsageError
from roost.dashboard.core.prediction_models import (
    InputItem,
    ModelSignature,
    Prediction,
    PredictionInput,
)
from roost.datasets import ModelInput
from roost.modeling.local_guest import GuestLimits, limit_local_guests
from roost.modeling.sample_inference import predict_sample
from roost.protocol.round.formats.model import Model

GUEST_LIMITS: Final = GuestLimits(timeout_s=10, memory_mb=512)
"""A graph is untrusted, and its guest runs in the dashboard's process."""

_MAX_SAMPLE_VALUES: Final = 1 << 22
"""Samples are prepared outside the guest, in the shape that the graph declares."""
_IMAGE_AXES: Final = 3
_IMAGE_CHANNELS: Final = {1, 3}


def add_signature(signature: ModelSignature, model: Model) -> None:
    """Add a graph model's input and output to its signature."""
    spec = ModelInput.from_metadata(model.metadata)
    signature.input_shape, signature.classes = list(spec.shape), list(spec.classes)
    count = len(spec.columns)
    units, means = spec.units or [""] * count, spec.mean or [0] * count
    signature.inputs = [
        InputItem(name=name, kind="number", unit=unit, words=[], example=f"{mean:g}")
        for name, unit, mean in zip(spec.columns, units, means, strict=True)
    ]
    looks_like_image = len(spec.shape) == _IMAGE_AXES and _IMAGE_CHANNELS & {*spec.shape[::2]}
    if spec.kind == "text":
        signature.takes = "text"
    elif spec.columns:
        signature.takes = "series"
    elif spec.kind is None and (math.prod(spec.shape), spec.class_count) == (LAYERS[0], LAYERS[-1]):
        signature.takes = "digit"
    elif spec.kind == "image" or (spec.kind is None and looks_like_image):
        signature.takes = "image"
    else:
        signature.takes = "numbers"
    if spec.tokenizer is not None and spec.predicts_next_token:
        signature.label = "next character" if spec.tokenizer.digest == "bytes" else "next word"
    elif spec.is_autoencoder:
        signature.label = "anomaly score"


def predict_graph(version: int, model: Model, body: PredictionInput) -> Prediction:
    """Return the prediction for the request's one sample.

    Raises:
        UsageError: If the input is not what the model takes.
        TableError: If the input cannot be decoded.
        WaitTimeoutError: If the guest exceeds its time limit.
    """
    with limit_local_guests(GUEST_LIMITS):
        result = _run(model, body)
    probabilities = result.get("probabilities", {})
    outputs = result.get("forecast", {"values": result["values"]} if "values" in result else {})
    value = next((result[key] for key in ("class", "next", "anomaly_score") if key in result), "")
    hints = ["a higher score means more unusual"] if "anomaly_score" in result else []
    return Prediction(
        version=version,
        value=value,
        certainty=probabilities.get(value),
        probabilities=probabilities,
        outputs=outputs,
        unit="",
        notes=[*hints, *result.get("notes", ())],
    )


def _run(model: Model, body: PredictionInput) -> dict[str, Any]:
    spec = ModelInput.from_metadata(model.metadata)
    if (size := math.prod(spec.shape)) > _MAX_SAMPLE_VALUES:
        raise UsageError(
            f"the model takes {size} values, over the dashboard's limit of {_MAX_SAMPLE_VALUES}; "
            "use `roost model predict`"
        )
    return predict_sample(model, body.model_dump())
