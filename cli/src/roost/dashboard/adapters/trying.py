"""What a version of a model takes, and what it says about one row or one picture."""

import threading
from http import HTTPStatus
from typing import TYPE_CHECKING, Annotated, Final, Literal

from fastapi import APIRouter, HTTPException
from pydantic import BaseModel, ConfigDict, Field
from roost.client.column_values import value_text
from roost.client.demo import LAYERS
from roost.client.errors import RoostError, UsageProblem
from roost.dashboard.adapters.downloads import DOWNLOADS, Which
from roost.dashboard.adapters.refusals import ANSWER_S, refusals
from roost.dashboard.adapters.watch import Watch, Watched
from roost.tables import Input, TableProblem

if TYPE_CHECKING:
    from roost.protocol.round.model import Model

MODEL_BYTES: Final = 64 << 20
_LARGEST: Final = 1e30
_ONE_BY_ONE: Final = threading.Lock()
_LAST: Final[dict[str, "Model"]] = {}
"""The model that was asked last, by its file's digest: each stroke of a pen asks again."""

router = APIRouter(tags=["Take"])


class Tensor(BaseModel):
    """Some of a model's numbers."""

    name: str
    shape: list[int]
    type: str


class InputItem(BaseModel):
    """A column that a model takes."""

    name: str
    kind: str = Field(description="number, yes/no, date, time or words")
    unit: str
    words: list[str] = Field(description="those that it knows")
    example: str = Field(description="a value that it takes: the mean, or the first word")


class Shape(BaseModel):
    """What a model consists of, takes and gives."""

    version: int
    parameters: int
    tensors: list[Tensor]
    layers: list[int] | None = Field(default=None, description="sizes from input to output")
    takes: Literal["digit", "row", "numbers"] | None = Field(
        default=None,
        description="a digit is 64 numbers from 0 to 1, row by row; null: it is a script's model, "
        "which only the script can ask",
    )
    inputs: list[InputItem] = []
    label: str | None = None
    classes: list[str] = []


class Asking(BaseModel):
    """What a model is asked about: one of the two."""

    model_config = ConfigDict(strict=True)

    row: dict[str, str | float | bool | None] | None = Field(
        default=None, description="a value for each column; null is a missing one"
    )
    numbers: list[Annotated[float, Field(ge=-_LARGEST, le=_LARGEST)]] | None = Field(
        default=None, description="for a model that was not made for tables"
    )


class Said(BaseModel):
    """A model's answer."""

    version: int
    value: str | float = Field(description="a class, or a number")
    certainty: float | None = Field(description="the probability of that class")
    probabilities: dict[str, float] = Field(description="of all classes")
    unit: str
    notes: list[str]


@router.get("/models/{name}/versions/{version}/shape", summary="What a model takes and gives")
def _shape(watch: Watched, name: str, version: Which) -> Shape:
    """Of a model of 64 MB at most."""
    from roost.client.guest_models import layers_of  # noqa: PLC0415 - loads NumPy
    from roost.client.predicting import numbered_classes, schema_of  # noqa: PLC0415

    number, model = _fetched(watch, name, version)
    shape = Shape(
        version=number,
        parameters=sum(each.size for each in model.tensors.values()),
        tensors=[
            Tensor(name=key, shape=list(each.shape), type=each.dtype.name)
            for key, each in model.tensors.items()
        ],
    )
    try:
        layers = layers_of(model)
    except RoostError:
        return shape
    shape.layers = [layers[0].inputs, *(each.outputs for each in layers)]
    if "schema" in model.metadata:
        schema = schema_of(model)
        shape.takes, shape.inputs = "row", [_input(each) for each in schema.inputs]
        shape.label, shape.classes = schema.output.name, list(schema.output.classes)
    else:
        is_digit = (shape.layers[0], shape.layers[-1]) == (LAYERS[0], LAYERS[-1])
        shape.takes = "digit" if is_digit else "numbers"
        shape.classes = list(numbered_classes(shape.layers[-1]))
    return shape


@router.post("/models/{name}/versions/{version}/predict", summary="Ask a model")
def _predict(watch: Watched, name: str, version: Which, asking: Asking) -> Said:
    """About one row, or one picture. It changes nothing, so a viewer may ask too."""
    from roost.client.predicting import ask  # noqa: PLC0415 - loads NumPy

    about = asking.numbers if asking.row is None else asking.row
    if about is None or None not in (asking.row, asking.numbers):
        raise HTTPException(HTTPStatus.UNPROCESSABLE_ENTITY, "give either row or numbers")
    number, model = _fetched(watch, name, version)
    with refusals():
        try:
            answer = ask(model, about)
        except TableProblem as error:
            raise UsageProblem(f"the row cannot be used: {error}") from error
    return Said(
        version=number,
        value=answer.value,
        certainty=answer.probabilities.get(str(answer.value)),
        probabilities=answer.probabilities,
        unit=answer.unit,
        notes=[
            f"the model does not know {word!r} in column {column!r}: it counts as none"
            for column, word in answer.unknown.items()
        ],
    )


def _input(wanted: Input) -> InputItem:
    example = wanted.words[0] if wanted.words else value_text(wanted.kind, wanted.mean)
    return InputItem(
        name=wanted.name,
        kind=wanted.kind,
        unit=wanted.unit,
        words=list(wanted.words),
        example=("no", "yes")[wanted.mean * 2 > 1] if wanted.kind == "yes/no" else example,
    )


def _fetched(watch: Watch, name: str, which: str) -> tuple[int, "Model"]:
    from roost.client.models import find_version  # noqa: PLC0415 - loads NumPy
    from roost.protocol.round.model import parse_model  # noqa: PLC0415

    with refusals(*DOWNLOADS), watch.sharing.wire() as wire:
        found = find_version(wire, name, which)
        if found.size > MODEL_BYTES:
            raise RoostError(
                f"{found.topic} has {found.size >> 20} MB, and models of {MODEL_BYTES >> 20} MB at "
                "most are opened here: download it"
            )
        with _ONE_BY_ONE:
            if found.sha256 not in _LAST:
                _LAST.clear()
                _LAST[found.sha256] = parse_model(wire.fetch(found.topic, ANSWER_S))
            return found.version, _LAST[found.sha256]
