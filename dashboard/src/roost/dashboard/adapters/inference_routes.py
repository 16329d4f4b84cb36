"""Routes that describe a model version and run inference on one row or image."""

import threading
from http import HTTPStatus
from typing import TYPE_CHECKING, Annotated, Final, Literal

from fastapi import APIRouter, HTTPException
from pydantic import BaseModel, ConfigDict, Field
from roost.client.demo import LAYERS
from roost.client.errors import RoostError, UsageError
from roost.client.formatting.column_values import format_value
from roost.dashboard.adapters.download_routes import DOWNLOAD_LIMIT, VersionSelector
from roost.dashboard.adapters.error_mapping import (
    RESPONSE_TIMEOUT_S,
    limit_concurrency_and_map_errors,
)
from roost.dashboard.adapters.live_read_model import LiveModelDep, LiveReadModel
from roost.tables import InputColumn, TableError

if TYPE_CHECKING:
    from roost.protocol.round.model import Model

MAX_MODEL_BYTES: Final = 64 << 20
_MAX_INPUT_VALUE: Final = 1e30
_CACHE_LOCK: Final = threading.Lock()
_MODEL_CACHE: Final[dict[str, "Model"]] = {}
"""The most recently used model by file digest, cached because every pen stroke is a request."""

router = APIRouter(tags=["Downloads and inference"])


class Tensor(BaseModel):
    """The name, shape and type of one of a model's tensors."""

    name: str
    shape: list[int]
    type: str


class InputItem(BaseModel):
    """An input column of a model."""

    name: str
    kind: str = Field(description="number, yes/no, date, time or words")
    unit: str
    words: list[str] = Field(description="categories that the model knows")
    example: str = Field(description="a valid value: the mean, or the first category")


class ModelSignature(BaseModel):
    """A model's architecture, inputs and outputs."""

    version: int
    parameters: int
    tensors: list[Tensor]
    layers: list[int] | None = Field(default=None, description="layer sizes from input to output")
    takes: Literal["digit", "row", "numbers"] | None = Field(
        default=None,
        description="input type; a digit is 64 numbers from 0 to 1 in row-major order. Null "
        "for a script's model, which only the script can run",
    )
    inputs: list[InputItem] = []
    label: str | None = None
    classes: list[str] = []


class PredictionInput(BaseModel):
    """The input to a prediction: either `row` or `numbers`."""

    model_config = ConfigDict(strict=True)

    row: dict[str, str | float | bool | None] | None = Field(
        default=None, description="a value for each column; null is a missing value"
    )
    numbers: list[Annotated[float, Field(ge=-_MAX_INPUT_VALUE, le=_MAX_INPUT_VALUE)]] | None = (
        Field(default=None, description="input vector for a non-tabular model")
    )


class Prediction(BaseModel):
    """A model's prediction."""

    version: int
    value: str | float = Field(description="predicted class or value")
    certainty: float | None = Field(description="probability of the predicted class")
    probabilities: dict[str, float] = Field(description="probability of each class")
    unit: str
    notes: list[str]


@router.get("/models/{name}/versions/{version}/shape", summary="Get a model's inputs and outputs")
def _shape(watch: LiveModelDep, name: str, version: VersionSelector) -> ModelSignature:
    """The model can be at most 64 MB."""
    from roost.client.modeling.inference import default_class_names, require_schema  # noqa: PLC0415
    from roost.client.modeling.trainable_models import dense_layers  # noqa: PLC0415 - loads NumPy

    number, model = _load_model(watch, name, version)
    shape = ModelSignature(
        version=number,
        parameters=sum(tensor.size for tensor in model.tensors.values()),
        tensors=[
            Tensor(name=key, shape=list(tensor.shape), type=tensor.dtype.name)
            for key, tensor in model.tensors.items()
        ],
    )
    try:
        layers = dense_layers(model)
    except RoostError:
        return shape
    shape.layers = [layers[0].inputs, *(layer.outputs for layer in layers)]
    if "schema" in model.metadata:
        schema = require_schema(model)
        shape.takes, shape.inputs = "row", [_input(column) for column in schema.inputs]
        shape.label, shape.classes = schema.output.name, list(schema.output.classes)
    else:
        is_digit = (shape.layers[0], shape.layers[-1]) == (LAYERS[0], LAYERS[-1])
        shape.takes = "digit" if is_digit else "numbers"
        shape.classes = list(default_class_names(shape.layers[-1]))
    return shape


@router.post("/models/{name}/versions/{version}/predict", summary="Run inference")
def _predict(
    watch: LiveModelDep, name: str, version: VersionSelector, body: PredictionInput
) -> Prediction:
    """Predict on one row or one image. This changes nothing, so viewers may use it too."""
    from roost.client.modeling.inference import predict_one  # noqa: PLC0415 - loads NumPy

    inputs = body.numbers if body.row is None else body.row
    if inputs is None or None not in (body.row, body.numbers):
        raise HTTPException(
            HTTPStatus.UNPROCESSABLE_ENTITY, "specify either `row` or `numbers`, but not both"
        )
    number, model = _load_model(watch, name, version)
    with limit_concurrency_and_map_errors():
        try:
            prediction = predict_one(model, inputs)
        except TableError as error:
            raise UsageError(f"invalid row: {error}") from error
    return Prediction(
        version=number,
        value=prediction.value,
        certainty=prediction.probabilities.get(str(prediction.value)),
        probabilities=prediction.probabilities,
        unit=prediction.unit,
        notes=[
            f"unknown category {word!r} in column {column!r}: it matches none of the model's "
            "categories"
            for column, word in prediction.unknown.items()
        ],
    )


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
    from roost.protocol.round.model import parse_model  # noqa: PLC0415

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
