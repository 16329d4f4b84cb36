"""The request and response bodies of the inference routes."""

from typing import Annotated, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

_MAX_INPUT_VALUE: Final = 1e30
_MAX_TEXT_CHARS: Final = 10_000

_Number = Annotated[float, Field(ge=-_MAX_INPUT_VALUE, le=_MAX_INPUT_VALUE)]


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
    takes: Literal["digit", "row", "numbers", "image", "text", "series"] | None = Field(
        default=None,
        description="input type; a digit is 64 numbers from 0 to 1 in row-major order. Null "
        "for a script's model, which only the script can run",
    )
    input_shape: list[int] | None = Field(
        default=None, description="shape of one sample of a graph model"
    )
    inputs: list[InputItem] = []
    label: str | None = None
    classes: list[str] = []


class PredictionInput(BaseModel):
    """The input to a prediction: exactly one of the fields."""

    model_config = ConfigDict(strict=True)

    row: dict[str, str | float | bool | None] | None = Field(
        default=None, description="a value for each column; null is a missing value"
    )
    numbers: list[_Number] | None = Field(
        default=None, description="input vector for a non-tabular model"
    )
    image: str | None = Field(default=None, description="an image file in base64")
    text: str | None = Field(
        default=None,
        min_length=1,
        max_length=_MAX_TEXT_CHARS,
        description="text to classify or continue",
    )
    readings: list[list[_Number]] | None = Field(
        default=None,
        description="one window of a time series: unscaled rows of the model's columns, oldest "
        "first",
    )


class Prediction(BaseModel):
    """A model's prediction."""

    version: int
    value: str | float = Field(description="predicted class, token, value or anomaly score")
    certainty: float | None = Field(description="probability of the predicted class")
    probabilities: dict[str, float] = Field(description="probability of each class")
    outputs: dict[str, list[float]] = Field(
        default={}, description="a graph model's forecast by column, or else its `values`"
    )
    unit: str
    notes: list[str]
    positive_class: str | None = Field(
        default=None, description="a table classifier's positive class"
    )
    threshold: float | None = Field(
        default=None, description="probability from which that class is predicted, if one is stored"
    )
    probability: float | None = Field(default=None, description="probability of that class")
