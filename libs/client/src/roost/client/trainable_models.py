"""Checks for which models Roost's built-in training guest can train."""

import re
from collections.abc import Mapping
from typing import Any, Final

from roost.client.errors import UsageError
from roost.client.model_download import fetch_header, open_version
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.queries import model_index
from roost.modeling.dense_layers import ScriptModelError
from roost.protocol.round.formats.model import Model, ModelFormat
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.timeouts import is_large_model
from roost.wire.blob import INLINE_LIMIT

_GUEST_TENSOR_NAME: Final = re.compile(r"layers\.\d+\.(weight|bias)")
_FETCH_TIMEOUT_S: Final = 60.0


def open_for_inference(wire: BrokerConnection, version: ModelVersion, timeout_s: float) -> Model:
    """Download a version to run or export it, with BF16 tensors converted to float32.

    Raises:
        RoostError: If it is a large model from a script, which is not downloaded.
    """
    is_runnable = version.form == ModelFormat.JSON or type_of_version(version).is_built_in
    if version.size > INLINE_LIMIT and not is_runnable:
        raise ScriptModelError.for_model(version.topic)
    return open_version(wire, version, timeout_s).widened()


def check_guest_can_train(wire: BrokerConnection, model_uri: str) -> Mapping[str, Any] | None:
    """Check, by its tensor names, that the built-in guest can train a model.

    A model that is missing from the index passes, because the coordinator reports that case.

    Returns:
        The model's metadata, or None if the check did not need to download the model.

    Raises:
        UsageError: If the guest cannot train the model.
    """
    index = model_index(wire)
    version = index.find(model_uri) if index else None
    if version is None or version.form != ModelFormat.SAFETENSORS:
        return None
    model_type = type_of_version(version)
    if model_type.is_fitted:
        raise UsageError(
            f"{version.topic} consists of {model_type.title}, which rounds of gradient descent "
            f"cannot train: use `roost experiment start --dataset NAME --arch {model_type.name}`, "
            "or another --model"
        )
    if model_type.has_dense_layers and not is_large_model(version.size):
        return None  # If it has BF16 tensors, the guest reports that within seconds.
    header = fetch_header(wire, version, _FETCH_TIMEOUT_S)
    foreign = next((name for name in header.dtypes if not _GUEST_TENSOR_NAME.fullmatch(name)), None)
    if foreign is not None and not model_type.takes_samples:
        raise UsageError(
            f"{version.topic} is a script's model (it has a tensor {foreign!r}), which the "
            "built-in training guest cannot train: choose another --model, or train it with its "
            "script by passing --program NAME"
        )
    if "BF16" in header.dtypes.values():
        raise UsageError(
            f"{version.topic} has BF16 tensors, which the built-in training guest cannot read: "
            "push it as F32 or F16, or train it with a script by passing --program NAME"
        )
    return header.metadata
