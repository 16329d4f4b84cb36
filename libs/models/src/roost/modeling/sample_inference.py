"""Inference with a graph model on one sample that arrives as JSON."""

import base64
import binascii
import csv
import io
import math
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from pydantic import BaseModel, ValidationError
from roost.chassis.user_errors import UsageError
from roost.datasets import SeriesOptions
from roost.datasets.images import has_high_bit_depth
from roost.datasets.series_table import NO_TIME
from roost.modeling import graph_inference
from roost.modeling.loaded_graph import input_of
from roost.protocol.round.formats.model import Model
from roost.tables import ReadOptions

_FIELDS: Final = {"image": "image", "text": "text", "series": "readings"}
"""The request's field for each kind of model. Every model also takes `numbers`."""


class _Sample(BaseModel):
    numbers: list[float] | None = None
    text: str | None = None
    image: str | None = None
    readings: list[list[float]] | None = None


def predict_sample(model: Model, fields: Mapping[str, Any]) -> graph_inference.GraphPrediction:
    """Run inference on `text`, an `image` in base64, rows of `readings`, or flat `numbers`.

    Raises:
        UsageError: If the fields are not what the model takes.
        TableError: If the sample cannot be decoded.
    """
    try:
        body = _Sample.model_validate(fields)
    except ValidationError as error:
        problem = error.errors()[0]
        raise UsageError(f"invalid `{problem['loc'][0]}`: {problem['msg']}") from error
    spec = input_of(model)
    if body.numbers is not None and spec.kind != "text":
        return graph_inference.predict_numbers(model, body.numbers)
    if body.text is not None and spec.kind == "text":
        return graph_inference.predict_texts(model, [body.text])[0]
    if body.image is not None and spec.kind in ("image", None):
        try:
            image = io.BytesIO(base64.b64decode(body.image, validate=True))
        except (binascii.Error, ValueError) as error:
            raise UsageError("`image` must be an image file in base64") from error
        if spec.pixel_range and not has_high_bit_depth(io.BytesIO(image.getvalue())):
            raise UsageError(
                "cannot apply the model's pixel range to an 8-bit image, which is all that a web "
                "page can send; pass the original file to `roost model predict` or the API"
            )
        return graph_inference.predict_images(model, [image])[0]
    if body.readings is not None and spec.columns:
        rows = math.prod(spec.shape) // len(spec.columns)
        return _predict_window(model, spec.columns, rows, body.readings)
    field = "readings" if spec.columns else _FIELDS.get(spec.kind or "", "numbers")
    raise UsageError(f"this model takes `{field}`")


def _predict_window(
    model: Model, columns: tuple[str, ...], rows: int, readings: list[list[float]]
) -> dict[str, Any]:
    if len(readings) != rows:
        raise UsageError(f"the model takes {rows} rows, got {len(readings)}")
    for number, row in enumerate(readings, 1):
        if len(row) != len(columns):
            raise UsageError(f"row {number} must have {len(columns)} numbers, got {len(row)}")
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "readings.csv"
        with path.open("w", encoding="utf-8", newline="") as file:
            csv.writer(file).writerows([columns, *readings])
        options, read_options = SeriesOptions(time=NO_TIME), ReadOptions(decimal=".", header=True)
        return graph_inference.predict_series(
            model, path, options=options, read_options=read_options
        )[-1]
