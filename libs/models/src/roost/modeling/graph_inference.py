"""Local inference with a graph model on images, text and time series.

The training guest computes the predictions, so they equal those of a device. Each is a dict:

* a class: `{"class": "cat", "probabilities": {"cat": 0.9, "dog": 0.1}}`
* the next token: `{"next": "the", "probabilities": {"the": 0.3, "a": 0.2}}`
* an autoencoder's mean squared error: `{"anomaly_score": 0.013}`
* a forecast in the columns' own units: `{"forecast": {"heat": [20.5, 20.7]}}`
* anything else, as the guest reports it: `{"values": […]}` or `{"classes": […]}`
"""

import json
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO, Final, TypeVar

import numpy as np
from numpy.typing import NDArray
from roost.chassis.user_errors import UsageError
from roost.datasets import DatasetError, ModelInput, SeriesOptions, prepare_text
from roost.datasets.images import convert_image
from roost.datasets.pixel_depth import DepthConverter
from roost.datasets.series import (
    WindowLayout,
    find_segments,
    forecast_layout,
    load_series,
    summarize_series,
    window_starts,
)
from roost.datasets.series_rows import NO_SOURCE
from roost.datasets.text_losses import TextLosses
from roost.modeling.loaded_graph import input_of, run_prediction
from roost.protocol.round.formats.model import Model
from roost.tables import ReadOptions

DEFAULT_TOP: Final = 5
MAX_TOP: Final = 98
"""The guest lists 100 tokens, two of which may be padding and the unknown word."""

_BATCH_VALUES: Final = 1 << 22

GraphPrediction = dict[str, Any]
T = TypeVar("T")


def predict_samples(model: Model, x: NDArray[Any], top: int = DEFAULT_TOP) -> list[GraphPrediction]:
    """Run inference on prepared samples, in the format of `x.npy`.

    Args:
        model: A graph model.
        x: The samples.
        top: The number of classes or tokens to list.

    Raises:
        UsageError: If the samples do not fit the model.
        DatasetError: If the model is not a graph model.
    """
    spec = input_of(model)
    return [_describe(spec, line, top) for line in _run(model, x, top)]


def predict_numbers(model: Model, numbers: Sequence[float]) -> GraphPrediction:
    """Run inference on one flattened sample of floats. See `predict_samples`."""
    size = math.prod(input_of(model).shape)
    if len(numbers) != size:
        raise UsageError(f"the model takes {size} numbers, got {len(numbers)}")
    return predict_samples(model, np.array([numbers], np.float32))[0]


def predict_images(
    model: Model,
    images: Iterable[str | Path | BinaryIO],
    top: int = DEFAULT_TOP,
    notes: list[str] | None = None,
) -> list[GraphPrediction]:
    """Run inference on image files. See `predict_samples`. `notes` receives warnings.

    Raises:
        DatasetError: If the model does not take images, or a file is not an image.
        OSError: If a file cannot be read.
    """
    spec = input_of(model)
    spec.require_kind("image")
    files = (Path(image).expanduser() if isinstance(image, str) else image for image in images)
    predictions, depth = [], DepthConverter(spec.pixel_range)
    for batch in _batches(files, spec):
        pixels = b"".join(convert_image(file, spec.shape, depth, spec.resize) for file in batch)
        x = np.frombuffer(pixels, np.uint8).reshape(-1, *spec.shape)
        predictions += predict_samples(model, x, top)
    warnings = depth.check()
    if notes is not None:
        notes += map(str, warnings)
    return predictions


def predict_texts(
    model: Model, texts: Iterable[str], top: int = DEFAULT_TOP, notes: list[str] | None = None
) -> list[GraphPrediction]:
    """Predict each text's class or next token. See `predict_samples`.

    A prediction has the key `notes` if its text was truncated or contained the padding token.
    The argument `notes` receives the numbers of these texts.

    Raises:
        DatasetError: If the model does not take text, or a text is empty.
    """
    spec = input_of(model)
    predictions, losses = [], None
    if spec.tokenizer:
        window = math.prod(spec.shape)
        losses = TextLosses(spec.tokenizer, window, keeps_end=spec.predicts_next_token)
    for batch in _batches([texts] if isinstance(texts, str) else texts, spec):
        samples = [prepare_text(text, spec) for text in batch]
        lines: dict[int, GraphPrediction] = {}
        for length in set(map(len, samples)):  # Prompts are not padded.
            rows = [row for row, sample in enumerate(samples) if len(sample) == length]
            x = np.array([samples[row] for row in rows], np.int32)
            lines.update(zip(rows, _run(model, x, top), strict=True))
        for row, text in enumerate(batch):
            prediction = _describe(spec, lines[row], top, text)
            if losses and (text_notes := losses.encode([text])[1]):
                prediction["notes"] = text_notes
            predictions.append(prediction)
    if notes is not None and losses:
        notes += losses.summarize()
    return predictions


def predict_series(
    model: Model,
    path: str | Path,
    top: int = DEFAULT_TOP,
    options: SeriesOptions | None = None,
    read_options: ReadOptions | None = None,
    notes: list[str] | None = None,
) -> list[GraphPrediction]:
    """Run inference on each window of a time series, adding its last row's `time`.

    The last prediction of a forecaster is for the rows that follow the table.

    Args:
        model: A graph model.
        path: The table.
        top: The number of classes to list.
        options: How to cut the windows. Nothing is held out.
        read_options: How to read the file.
        notes: Receives findings about the series, such as gaps.

    Raises:
        TableError: If the file is not a table, or does not fit the model.
        OSError: If the file cannot be read.
    """
    spec, options = input_of(model), options or SeriesOptions()
    file = Path(path).expanduser()
    if math.prod(spec.shape) == len(spec.columns):  # A window of one row cannot mix sources.
        options = replace(options, source=options.source or NO_SOURCE)
    series, inputs = load_series(file, spec, options, read_options or ReadOptions())
    forecast = forecast_layout(spec, inputs, options.targets)
    segments = find_segments(series, inputs.rows, options.max_gap)
    predictions: list[GraphPrediction] = []
    # With the model's stride, a forecaster could miss the newest rows.
    stride = options.stride or (None if forecast else spec.stride) or 1
    starts = window_starts(segments, range(len(series)), inputs.rows, stride)
    for batch in _batches(starts, spec):
        x = np.array([inputs.cut(series, start) for start in batch], np.float32)
        results = (
            _forecast(model, spec, x, forecast) if forecast else predict_samples(model, x, top)
        )
        times = (series.format_time(start + inputs.rows - 1) for start in batch)
        predictions += [{"time": t, **result} for t, result in zip(times, results, strict=True)]
    if not predictions:
        problem = f"{file.name} has no run of {inputs.rows} complete rows, which the model takes"
        raise DatasetError("; ".join([problem, *map(str, series.notes)]))
    if notes is not None:
        findings = summarize_series(series, spec).check()
        notes += map(str, [*series.notes, *(f.to_note() for f in findings if f.code == "extreme")])
    return predictions


def _batches(items: Iterable[T], spec: ModelInput) -> Iterator[list[T]]:
    remaining, size = iter(items), max(1, _BATCH_VALUES // math.prod(spec.shape))
    while batch := list(islice(remaining, size)):
        yield batch


def _run(model: Model, x: NDArray[Any], top: int) -> list[GraphPrediction]:
    if not 1 <= top <= MAX_TOP:
        raise UsageError(f"the number of classes to list must be from 1 to {MAX_TOP}, got {top}")
    return [json.loads(line) for line in run_prediction(model, x, top + 2).splitlines()]


def _forecast(
    model: Model, spec: ModelInput, x: NDArray[Any], layout: WindowLayout
) -> list[GraphPrediction]:
    """Read raw outputs, since the guest would score a forecast as long as its input."""
    raw = run_prediction(model, x, 0)
    flat, count = np.frombuffer(raw, "<f4").astype(np.float64), len(layout.columns)
    if not np.isfinite(flat).all():
        raise UsageError("the input values are too large for the model")
    if layout.time_last:
        values = flat.reshape(len(x), count, -1)
    else:
        values = flat.reshape(len(x), -1, count).transpose(0, 2, 1)
    for at, name in enumerate(layout.columns if spec.mean else ()):
        column = spec.columns.index(name)
        values[:, at] = values[:, at] * spec.scale[column] + spec.mean[column]
    return [{"forecast": dict(zip(layout.columns, row, strict=True))} for row in values.tolist()]


def _describe(spec: ModelInput, line: GraphPrediction, top: int, text: str = "") -> GraphPrediction:
    """Replace the indexes in one of the guest's predictions with class names or tokens."""
    ranked: Sequence[tuple[int, float]]
    if "top" in line:
        ranked = list(zip(line["top"], line["probabilities"], strict=True))
    elif spec.loss.startswith("bce") and len(line.get("values", ())) == 1:
        ranked = sorted(enumerate([1 - line["values"][0], *line["values"]]), key=lambda p: -p[1])
    else:
        return line
    key, names = "class", [spec.classes[at] if spec.classes else str(at) for at, _ in ranked]
    if spec.tokenizer is not None and spec.predicts_next_token:
        key, names = "next", [spec.tokenizer.decode(at, text) or "" for at, _ in ranked]
    pairs = [(name, p) for name, (_, p) in zip(names, ranked, strict=True) if name][:top]
    return {key: pairs[0][0] if pairs else "", "probabilities": dict(pairs)}
