"""Rejects requests that the built-in training guest cannot fulfill (ROUND-064)."""

from contextlib import suppress
from typing import Final

from roost.client.errors import UsageError
from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.privacy_notices import model_schema
from roost.client.requests.validation import TrainingRequest
from roost.datasets.errors import DatasetError
from roost.datasets.model_input import ModelInput
from roost.modeling.local_guest import find_hyperparams_error
from roost.protocol.round.messages import ExperimentStart, ModelVersion
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.objective import metric_of
from roost.protocol.round.pooled_metrics import AUC
from roost.protocol.round.privacy import DP_SGD
from roost.tables.parsing.categories import CategoryLookup

_FETCH_TIMEOUT_S: Final = 120.0
_REGRESSION_LOSSES: Final = ("mse", "l1")
_CLASS_WEIGHT: Final = "class_weight"


class InvalidHyperparamsError(UsageError):
    """The training guest rejects a request's hyperparameters."""


def request_objective_metric(request: PartialRequest) -> PartialRequest:
    """Ask the built-in guest for an AUC if that is the objective; it sends none unasked."""
    is_wanted = metric_of(str(request.objective)) == AUC
    if not (is_wanted and is_training_guest(request.task_wasm_image)):
        return request
    return request.replace(hyperparams={**request.hyperparams, AUC: True})


def check_guest_request(
    wire: BrokerConnection, request: TrainingRequest, base: ModelVersion | None
) -> None:
    """Check a request's hyperparameters and accuracy target, if only the built-in guest runs it.

    Raises:
        UsageError: If the guest rejects the hyperparameters, or will report no accuracy.
    """
    if not is_training_guest(request.task_wasm_image):
        return
    # The services check the first two. Calibration replaces the others, which may be fractions.
    omitted = {"dataset", DP_SGD, *(("epochs", "batch_size") if request.epsilon else ())}
    given = {name: value for name, value in request.hyperparams.items() if name not in omitted}
    if given and (problem := find_hyperparams_error(given)):
        raise InvalidHyperparamsError(f"invalid hyperparameters: {problem}")
    _check_class_settings(wire, request, base)
    until = request.until if isinstance(request, ExperimentStart) else None
    if base and until and until.accuracy is not None and _is_regression(wire, base):
        raise UsageError(
            f"{base.topic} is a regression model, so it has no accuracy to reach "
            f"{until.accuracy:g}: use --until loss=VALUE or --until patience=ROUNDS"
        )


def _check_class_settings(
    wire: BrokerConnection, request: TrainingRequest, base: ModelVersion | None
) -> None:
    """Reject an AUC or class weights that the request's privacy or its model rules out."""
    has_auc, weights = request.hyperparams.get(AUC), request.hyperparams.get(_CLASS_WEIGHT)
    if not has_auc and weights is None:
        return
    if request.epsilon or DP_SGD in request.hyperparams:
        raise UsageError(
            "AUC cannot be computed with differential privacy; use --objective min:loss"
            if has_auc
            else "class_weight cannot be combined with differential privacy; store a threshold "
            "with `roost model configure` instead"
        )
    if has_auc and request.sum_encoding == "compatible":
        raise UsageError("--sum-encoding compatible has no room for an AUC; leave it out")
    if base is None:
        return
    schema = model_schema(wire, base.topic)
    classes = schema.output.classes if schema else None
    if has_auc and classes is not None and len(classes) != 2:  # noqa: PLR2004 - binary
        raise UsageError(
            f"AUC needs two classes, but {base.topic} has {len(classes) or 'none'}; use "
            "--objective min:loss"
        )
    if weights is not None and (classes == () or not type_of_version(base).supports_class_weight):
        raise UsageError(
            f"class_weight needs a linear, MLP or table model that predicts classes, which "
            f"{base.topic} is not; leave it out"
        )
    for name in weights if classes and isinstance(weights, dict) else ():
        if CategoryLookup(classes or ()).index_of(name) is None:
            raise UsageError(
                f"class_weight names {name!r}, but the classes of {base.topic} are "
                f"{', '.join(classes or ())}"
            )


def read_model_input(wire: BrokerConnection, version: ModelVersion) -> ModelInput | None:
    """Return a graph model's description of its input; None if it has no valid one."""
    if type_of_version(version).takes_samples:
        with suppress(DatasetError):  # The devices report it when they train.
            return ModelInput.from_metadata(fetch_header(wire, version, _FETCH_TIMEOUT_S).metadata)
    return None


def _is_regression(wire: BrokerConnection, version: ModelVersion) -> bool:
    if model := read_model_input(wire, version):
        return model.loss in _REGRESSION_LOSSES
    schema = model_schema(wire, version.topic)
    return schema is not None and not schema.output.classes
