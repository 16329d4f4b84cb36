"""Completing a training request with its model's default hyperparameters (DATASET-070)."""

from collections.abc import Mapping
from typing import Any, Final

from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.requests.partial_request import PartialRequest
from roost.client.state.queries import model_index
from roost.modeling.default_hyperparams import with_model_defaults
from roost.protocol.round.feature_compatibility import (
    Feature,
    Features,
    request_features,
    request_options,
)
from roost.protocol.round.messages import ModelIndex, ModelVersion
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.recipe import WITHOUT_SCAFFOLD
from roost.protocol.round.topics import model_name, unquantized_topic

_FETCH_TIMEOUT_S: Final = 120.0
_WITHOUT_MOMENTUM: Final = {Feature.SCAFFOLD, Feature.WORK, Feature.PER_UPDATE_STRATEGY}


def apply_model_defaults(
    wire: BrokerConnection, request: PartialRequest, base: ModelVersion
) -> PartialRequest:
    """Add a graph model's default hyperparameters, if the built-in guest trains it without DP."""
    images = request.task_wasm_image.split()
    if not (any(map(is_training_guest, images)) and _takes_defaults(request)):
        return request
    return complete_hyperparams(request, fetch_header(wire, base, _FETCH_TIMEOUT_S).metadata)


def read_model_defaults(wire: BrokerConnection, request: PartialRequest) -> Mapping[str, Any]:
    """Return a request's hyperparameters with the defaults of its model's newest version."""
    name = model_name(unquantized_topic(request.model_uri))
    line = (model_index(wire) or ModelIndex()).models.get(name)
    newest = line.versions[-1] if line and line.versions else None
    if newest is None or not type_of_version(newest).is_built_in:
        return {}
    metadata = fetch_header(wire, newest, _FETCH_TIMEOUT_S).metadata
    return complete_hyperparams(request, metadata).hyperparams


def complete_hyperparams(
    request: PartialRequest, metadata: Mapping[str, Any], extra: Features = frozenset()
) -> PartialRequest:
    """Add the defaults in a model's metadata to a request for the built-in guest.

    `extra` has the features that the request's fields do not show, such as tuning.
    """
    if not _takes_defaults(request):
        return request
    given, features = request.hyperparams, request_features(request.fields) | extra
    completed = with_model_defaults(
        given,
        metadata,
        allows_momentum=not features & _WITHOUT_MOMENTUM,
        is_plain_fedavg=WITHOUT_SCAFFOLD.isdisjoint({*features, *request_options(request.fields)}),
    )
    return request if completed == given else request.replace(hyperparams=completed)


def _takes_defaults(request: PartialRequest) -> bool:
    return not request.measure_on and Feature.DP not in request_features(request.fields)
