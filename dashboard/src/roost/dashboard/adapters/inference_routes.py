"""Routes that describe a model version and run inference on one sample."""

import threading
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from fastapi import APIRouter, HTTPException
from roost.client.demo import LAYERS
from roost.client.errors import RoostError, UsageError
from roost.client.formatting.column_values import format_value
from roost.dashboard.adapters.download_routes import DOWNLOAD_LIMIT, VersionSelector
from roost.dashboard.adapters.error_mapping import (
    RESPONSE_TIMEOUT_S,
    limit_concurrency_and_map_errors,
)
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.core.prediction_models import (
    InputItem,
    ModelSignature,
    Prediction,
    PredictionInput,
    Tensor,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.tables import InputColumn, TableError
from roost.wire.notes import NoteLike

if TYPE_CHECKING:
    from roost.protocol.round.formats.model import Model

MAX_MODEL_BYTES: Final = 128 << 20
_GUEST_LIMIT: Final = (threading.BoundedSemaphore(3), "predictions are running")
_CACHE_LOCK: Final = threading.Lock()
_MODEL_CACHE: Final[dict[str, "Model"]] = {}
"""The most recently used model by file digest, cached because every pen stroke is a request."""

router = APIRouter(tags=["Downloads and inference"])


@router.get("/models/{name}/versions/{version}/shape", summary="Get a model's inputs and outputs")
def _shape(watch: LiveModelDep, name: str, version: VersionSelector) -> ModelSignature:
    """The model can be at most 128 MB."""
    from roost.modeling.inference import default_class_names, require_schema  # noqa: PLC0415
    from roost.modeling.runtimes.registry import runtime_of  # noqa: PLC0415 - loads NumPy

    number, model = _load_model(watch, name, version)
    shape = ModelSignature(
        version=number,
        parameters=sum(tensor.size for tensor in model.tensors.values()),
        tensors=[
            Tensor(name=key, shape=list(tensor.shape), type=tensor.dtype.name)
            for key, tensor in model.tensors.items()
        ],
    )
    if _takes_samples(model):
        from roost.dashboard.adapters.graph_predictions import add_signature  # noqa: PLC0415

        with suppress(TableError):  # Without a usable description, it can only be downloaded.
            add_signature(shape, model)
        return shape
    try:
        sizes = runtime_of(model).layer_sizes(model)
    except RoostError:
        return shape
    if sizes:
        shape.layers = sizes
    if "schema" in model.metadata:
        schema = require_schema(model)
        shape.takes, shape.inputs = "row", [_input(column) for column in schema.inputs]
        shape.label, shape.classes = schema.output.name, list(schema.output.classes)
    elif sizes:
        is_digit = (sizes[0], sizes[-1]) == (LAYERS[0], LAYERS[-1])
        shape.takes = "digit" if is_digit else "numbers"
        shape.classes = list(default_class_names(sizes[-1]))
    return shape


@router.post("/models/{name}/versions/{version}/predict", summary="Run inference")
def _predict(
    watch: LiveModelDep, name: str, version: VersionSelector, body: PredictionInput
) -> Prediction:
    """Predict on one sample. This changes nothing, so viewers may use it too."""
    from roost.modeling.inference import predict_one  # noqa: PLC0415 - loads NumPy
    from roost.modeling.table_metadata import read_decision_rule  # noqa: PLC0415 - loads NumPy

    if sum(value is not None for _, value in body) != 1:
        detail = "specify exactly one of `row`, `numbers`, `image`, `text` and `readings`"
        raise HTTPException(HTTPStatus.UNPROCESSABLE_ENTITY, detail)
    number, model = _load_model(watch, name, version)
    if _takes_samples(model):
        from roost.dashboard.adapters.graph_predictions import predict_graph  # noqa: PLC0415

        with limit_concurrency_and_map_errors(*_GUEST_LIMIT):
            try:
                return predict_graph(number, model, body)
            except TableError as error:
                raise UsageError(str(error)) from error
    with limit_concurrency_and_map_errors():
        inputs = body.numbers if body.row is None else body.row
        if inputs is None:
            raise UsageError("this model takes `row` or `numbers`")
        notes: list[NoteLike] = []
        try:
            prediction = predict_one(model, inputs, notes)
        except TableError as error:
            raise UsageError(f"invalid row: {error}") from error
        rule = read_decision_rule(model) if "schema" in model.metadata else None
    return Prediction(
        version=number,
        value=prediction.value,
        certainty=prediction.probabilities.get(str(prediction.value)),
        probabilities=prediction.probabilities,
        unit=prediction.unit,
        positive_class=rule.positive if rule else None,
        threshold=rule.threshold if rule else None,
        probability=prediction.probabilities[rule.positive] if rule else None,
        notes=[*map(str, notes)]
        + [
            f"unknown category {word!r} in column {column!r}: it matches none of the model's "
            "categories"
            for column, word in prediction.unknown.items()
        ],
    )


def _takes_samples(model: "Model") -> bool:
    return find_model_type(model.metadata.get("architecture")).takes_samples


def _input(column: InputColumn) -> InputItem:
    example = column.words[0] if column.words else format_value(column.kind, column.mean)
    return InputItem(
        name=column.name,
        kind=column.kind,
        unit=column.unit,
        words=list(column.words),
        example=("no", "yes")[column.mean * 2 > 1] if column.kind == "yes/no" else example,
    )


def _load_model(watch: LiveReadModel, name: str, version: str) -> tuple[int, "Model"]:
    from roost.client.models import find_version  # noqa: PLC0415 - loads NumPy
    from roost.protocol.round.formats.model import parse_model  # noqa: PLC0415

    with limit_concurrency_and_map_errors(*DOWNLOAD_LIMIT), watch.sharing.wire() as connection:
        entry = find_version(connection, name, version)
        if entry.size > MAX_MODEL_BYTES:
            raise RoostError(
                f"{entry.topic} is {entry.size >> 20} MB, over the dashboard's limit of "
                f"{MAX_MODEL_BYTES >> 20} MB; download it instead"
            )
        with _CACHE_LOCK:
            if entry.sha256 not in _MODEL_CACHE:
                _MODEL_CACHE.clear()
                _MODEL_CACHE[entry.sha256] = parse_model(
                    connection.fetch(entry.topic, RESPONSE_TIMEOUT_S)
                ).widened()
            return entry.version, _MODEL_CACHE[entry.sha256]
