"""Completing a training request with its model's default hyperparameters (DATASET-070)."""

from collections.abc import Mapping
from typing import Any, Final

from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.guest_compatibility import is_training_guest
from roost.modeling.default_hyperparams import with_model_defaults
from roost.protocol.round.feature_compatibility import Feature, Features, request_features
from roost.protocol.round.messages import ModelVersion

_FETCH_TIMEOUT_S: Final = 120.0
_WITHOUT_MOMENTUM: Final = {Feature.SCAFFOLD, Feature.WORK, Feature.PER_UPDATE_STRATEGY}
_WITHOUT_SCAFFOLD: Final = {
    Feature.ASYNC,
    Feature.WORK,
    Feature.TOP_K,
    Feature.QUANTIZED_MODEL,
    Feature.TUNING,
}


def apply_model_defaults(
    wire: BrokerConnection, request: dict[str, Any], base: ModelVersion
) -> dict[str, Any]:
    """Add a graph model's default hyperparameters, if the built-in guest trains it without DP."""
    images = str(request["task_wasm_image"]).split()
    if not (any(map(is_training_guest, images)) and _takes_defaults(request)):
        return request
    return complete_hyperparams(request, fetch_header(wire, base, _FETCH_TIMEOUT_S).metadata)


def complete_hyperparams(
    request: dict[str, Any], metadata: Mapping[str, Any], extra: Features = frozenset()
) -> dict[str, Any]:
    """Add the defaults in a model's metadata to a request for the built-in guest.

    `extra` has the features that the request's fields do not show, such as tuning.
    """
    if not _takes_defaults(request):
        return request
    given, features = request.get("hyperparams", {}), request_features(request) | extra
    completed = with_model_defaults(
        given,
        metadata,
        allows_momentum=not features & _WITHOUT_MOMENTUM,
        is_plain_fedavg=_is_plain_fedavg(request, features),
    )
    return request if completed == given else {**request, "hyperparams": completed}


def _is_plain_fedavg(request: Mapping[str, Any], features: Features) -> bool:
    """Return whether each round averages the same work of all devices, as SCAFFOLD assumes."""
    return (
        request.get("strategy") in (None, "fedavg")
        and request.get("participants_per_round") is None
        and not features & _WITHOUT_SCAFFOLD
    )


def _takes_defaults(request: Mapping[str, Any]) -> bool:
    is_plain = "measure_on" not in request and Feature.DP not in request_features(request)
    return is_plain and isinstance(request.get("hyperparams", {}), dict)
