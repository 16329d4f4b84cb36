"""Local inference on the rows of a table."""

import io
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain, islice
from pathlib import Path
from shlex import quote
from typing import Any, BinaryIO, Final, NamedTuple, Self

import numpy as np
from numpy.typing import NDArray
from roost.chassis.csv_output import write_rows
from roost.chassis.user_errors import UsageError
from roost.modeling.log_link import count_decimals, predict_amounts
from roost.modeling.runtimes.registry import runtime_of
from roost.modeling.table_metadata import read_decision_rule, read_schema
from roost.protocol.round.formats.model import Model
from roost.tables import OutputColumn, ReadOptions, Schema, TableError, encode_record
from roost.tables.decision_rule import DecisionRule, probability_heading
from roost.tables.inference.reader import TableFormat
from roost.tables.inference.table_source import TableInput
from roost.tables.input_ranges import RangeCheck
from roost.tables.mappings.stored_mapping import TableMapping
from roost.tables.model_dictionary import decode_record, read_model_dictionary
from roost.tables.prediction_input import open_prediction_input
from roost.tables.series_rows import is_anomaly_label
from roost.wire.notes import NoteLike

_PLACES: Final = 3
_MIN_ROWS_FOR_ADVICE: Final = 50
"""Fewer rows may well have a single class."""
_TOO_LARGE: Final = "the input values are too large for the model"

Floats = NDArray[np.floating[Any]]


class _ValueAndCertainty(NamedTuple):
    value: str | float
    certainty: float | None = None


class Prediction(_ValueAndCertainty):
    """A model's prediction for one row. It unpacks as `value, certainty`.

    Attributes:
        value: The predicted class, or the predicted number for regression. NaN if the row has no
            prediction, as for a category that the model's dictionary lacks.
        certainty: The probability of that class, from 0 to 1; None for regression.
        probability: The probability of the positive class (the risk); None for regression.
        positive_class: The name of the positive class; None for regression.
        probabilities: The probability of each class; empty for regression.
    """

    probability: float | None = None
    positive_class: str | None = None
    _classes: Sequence[str] = ()
    _shares: Sequence[float] = ()

    @property
    def probabilities(self) -> dict[str, float]:
        """The probability of each class."""
        return dict(zip(self._classes, self._shares, strict=True))

    @classmethod
    def of_class(cls, index: int, shares: Sequence[float], rule: DecisionRule) -> Self:
        """Return the prediction of a class, given its index and the probability of each class."""
        prediction = cls(rule.classes[index], shares[index])
        prediction.probability, prediction.positive_class = shares[rule.index], rule.positive
        prediction._classes, prediction._shares = rule.classes, shares
        return prediction

    def __repr__(self) -> str:
        if self.probability is None:
            return super().__repr__()
        risk = f"probability={self.probability!r}, positive_class={self.positive_class!r}"
        return f"{super().__repr__()[:-1]}, {risk})"


class DetailedPrediction(NamedTuple):
    """A model's detailed prediction for one row.

    Attributes:
        value: The predicted class, or the predicted number for regression.
        probabilities: The probability of each class; empty for regression.
        unit: The unit of the predicted number.
        unknown: The row's categories that the model does not know, by column.
    """

    value: str | float
    probabilities: dict[str, float]
    unit: str
    unknown: dict[str, str]


def require_schema(model: Model) -> Schema:
    """Return the schema of a model's inputs and output.

    Raises:
        UsageError: If the model has no schema.
    """
    return runtime_of(model).adapt_schema(read_schema(model))


def with_decision_rule(model: Model, positive: str | None, threshold: float | None) -> Model:
    """Return a model with another positive class or threshold. None keeps the model's own.

    Raises:
        UsageError: If a value is invalid, or is given for a model that is not a table classifier.
    """
    if positive is None and threshold is None:
        return model
    if "schema" not in model.metadata or (rule := read_decision_rule(model)) is None:
        raise UsageError("a threshold or positive class needs a table model that predicts classes")
    try:
        rule = rule.overridden(positive, threshold)
    except TableError as error:
        raise UsageError(str(error)) from None
    return replace(model, metadata=rule.store_in(model.metadata))


def predict(
    model: Model,
    file: TableInput,
    answers: ReadOptions,
    notes: list[NoteLike] | None = None,
    mapping: TableMapping | None = None,
) -> list[Prediction]:
    """Return a prediction for each row of a table. See `predict_rows` for arguments and errors."""
    with _predict_table(model, file, answers, None, notes, mapping) as (_, predictions):
        return list(predictions)


def predict_rows(
    model: Model,
    file: Path,
    answers: ReadOptions,
    out: BinaryIO,
    unknown: dict[str, str] | None = None,
    notes: list[NoteLike] | None = None,
    mapping: TableMapping | None = None,
    *,
    all_probabilities: bool = False,
) -> int:
    """Write a table's rows as CSV, each with the model's prediction appended.

    Args:
        model: A tabular model.
        file: The table. The label column is optional.
        answers: The user's options for reading the file.
        out: Receives UTF-8 CSV with the input's separator. If the input was not plain UTF-8, the
            output starts with a byte order mark, which the spreadsheet that wrote it will need.
        unknown: Receives an example of an unknown category for each column that has one.
        notes: Receives messages about unknown categories, outliers, and joined or skipped rows.
        mapping: The site's stored mapping, or None for a table in the model's own terms.
        all_probabilities: Whether to write every class's probability, or only the positive one's.

    Returns:
        The number of rows.

    Raises:
        TableError: If the file is not a table, or lacks one of the model's input columns.
    """
    schema, rule = require_schema(model), read_decision_rule(model)
    classes = () if rule is None else rule.classes if all_probabilities else (rule.positive,)
    if notes is not None and len(classes) + 1 < len(schema.output.classes):
        notes.append(
            f"the last column is the probability of {classes[0]!r}, one of "
            f"{len(schema.output.classes)} classes; --probabilities writes all of them"
        )
    with _predict_table(model, file, answers, unknown, notes, mapping) as (form, predictions):
        return _write_predictions(schema, classes, form, predictions, out)


def predict_record(model: Model, record: Mapping[str, object]) -> dict[str, object]:
    """Return a copy of a row with the model's prediction, and any `model notes`, added.

    Raises:
        TableError: If one of the model's input columns is missing or has an invalid value.
        UsageError: If a value is too large for the model.
    """
    schema = require_schema(model)
    notes, unknown = list[NoteLike](), dict[str, str]()
    inputs = [[value] for value in _encode_record(model, record, schema, unknown, notes)]
    notes += [
        f"{name!r} is {value!r}, a category that the model does not know; it counts as missing"
        for name, value in unknown.items()
    ]
    record = {**record, "model notes": [*map(str, notes)]} if notes else record
    rule = read_decision_rule(model)
    with np.errstate(all="ignore"):
        (prediction,) = _predict_block(model, inputs, schema, rule)
    if not (isinstance(prediction.value, str) or math.isfinite(prediction.value)):
        raise UsageError(_TOO_LARGE)
    name = _prediction_name(schema)
    if rule is not None:
        return {
            **record,
            name: prediction.value,
            "certainty": round(prediction.certainty or 0.0, 4),
            rule.column(schema.output.name): float(f"{prediction.probability:.4g}"),
        }
    return {**record, name: _round_number(float(prediction.value), schema.output)}


def default_class_names(outputs: int) -> tuple[str, ...]:
    """Return class names for a non-tabular model. A single output means classes 0 and 1."""
    return tuple(map(str, range(max(2, outputs))))


def predict_one(
    model: Model, about: Mapping[str, object] | Sequence[float], notes: list[NoteLike] | None = None
) -> DetailedPrediction:
    """Run inference on one table row or, with a non-tabular model, on one feature vector.

    `notes` receives a warning for each value outside the range that the model knows.

    Raises:
        RoostError: If the model belongs to a script.
        UsageError: If the input is of the wrong kind or length for the model.
        TableError: If one of the model's input columns is missing or has an invalid value.
    """
    runtime, unknown = runtime_of(model), dict[str, str]()
    sizes = runtime.layer_sizes(model)
    if isinstance(about, Mapping):
        schema = require_schema(model)
        inputs = _encode_record(model, about, schema, unknown, [] if notes is None else notes)
        output = schema.output
        if output.link is not None:
            (amount,) = _predict_block(model, [[value] for value in inputs], schema, None)
            if math.isnan(value := float(amount.value)):
                raise UsageError(_TOO_LARGE)
            return DetailedPrediction(_round_number(value, output), {}, output.unit, unknown)
    elif not sizes or "schema" in model.metadata:
        names = ", ".join(column.name for column in require_schema(model).inputs)
        raise UsageError(f"the model expects a row with the columns {names}, not a vector")
    elif len(about) != sizes[0]:
        raise UsageError(f"the model takes {sizes[0]} numbers, got {len(about)}")
    else:
        inputs, output = list(about), OutputColumn("", default_class_names(sizes[-1]))
    with np.errstate(all="ignore"):
        scores = runtime.score_rows(model, np.array([inputs]))
    if not np.isfinite(scores).all():
        raise UsageError(_TOO_LARGE)
    if not output.classes:
        value = float(scores[0, 0]) * output.scale + output.mean
        return DetailedPrediction(_round_number(value, output), {}, output.unit, unknown)
    if scores.shape[1] < len(output.classes):
        scores = np.hstack([np.zeros_like(scores), scores])
    probabilities = dict(zip(output.classes, map(float, _softmax(scores)[0]), strict=True))
    (index,) = _choose_classes(scores, DecisionRule.of(output.classes, model.metadata))
    return DetailedPrediction(output.classes[index], probabilities, "", unknown)


def _prediction_name(schema: Schema) -> str:
    name = schema.output.name
    return "anomaly_score" if is_anomaly_label(name) else f"predicted {name}"


def _choose_classes(scores: Floats, rule: DecisionRule | None) -> NDArray[np.intp]:
    """Return the index of the predicted class for each row of scores (MODEL-121)."""
    if rule is None or rule.threshold is None:
        return np.asarray(scores.argmax(axis=1))
    others = np.where(np.arange(scores.shape[1]) == rule.index, -np.inf, scores)
    is_positive = _softmax(scores)[:, rule.index].astype(np.float64) >= rule.threshold
    best_other: NDArray[np.intp] = others.argmax(axis=1)
    return np.where(is_positive, rule.index, best_other)


def _softmax(scores: Floats) -> Floats:
    """Convert each row of scores to class probabilities (softmax)."""
    probabilities: Floats = np.exp(scores - scores.max(axis=1, keepdims=True))
    probabilities /= probabilities.sum(axis=1, keepdims=True)
    return probabilities


def _encode_record(
    model: Model,
    record: Mapping[str, object],
    schema: Schema,
    unknown: dict[str, str],
    notes: list[NoteLike],
) -> list[float]:
    dictionary = read_model_dictionary(model.metadata)
    inputs = encode_record(decode_record(record, dictionary), schema, unknown)
    ranges = RangeCheck(schema, model.metadata, dictionary)
    ranges.observe([[value] for value in inputs])
    notes += ranges.notes()
    return inputs


@contextmanager
def _predict_table(
    model: Model,
    file: TableInput,
    answers: ReadOptions,
    unknown: dict[str, str] | None,
    notes: list[NoteLike] | None,
    mapping: TableMapping | None,
) -> Iterator[tuple[TableFormat, Iterator[Prediction]]]:
    """Yield a table's format and predictions, and add to `notes` once the block has read them."""
    schema, unknown = require_schema(model), {} if unknown is None else unknown
    rule, counts = read_decision_rule(model), Counter[str | float]()

    def count_classes(block: list[Prediction]) -> list[Prediction]:
        counts.update(prediction.value for prediction in block if prediction.certainty)
        return block

    with open_prediction_input(
        file, schema, model.metadata, answers, mapping or TableMapping(), unknown
    ) as table:
        blocks = (_predict_block(model, inputs, schema, rule) for inputs in table.blocks)
        yield table.form, chain.from_iterable(map(count_classes, blocks))
        if notes is not None:
            notes += [*table.notes, *_single_class_notes(rule, counts)]


def _single_class_notes(rule: DecisionRule | None, counts: Counter[str | float]) -> list[str]:
    """Explain what to do if a classifier gave many rows the same class."""
    if rule is None or len(counts) != 1 or counts.total() < _MIN_ROWS_FOR_ADVICE:
        return []
    (predicted,) = counts
    if predicted == rule.positive:
        other = next((name for name in rule.classes if name != predicted), rule.positive)
        advice = (
            "which is the positive class; check that the model is trained. To flag a rarer class, "
            f"use --positive {quote(other)} with a --threshold; `roost model configure` stores both"
        )
    elif rule.threshold is None:
        advice = (
            f"as is usual for a rare outcome; sort by the probability of {rule.positive!r}, or "
            "flag rows from a chosen probability with --threshold, which `roost model configure` "
            "stores"
        )
    else:
        advice = (
            f"because no probability of {rule.positive!r} reaches the threshold {rule.threshold:g}"
        )
    return [f"all {counts.total():,} rows are predicted as {predicted!r}, {advice}"]


def _write_predictions(
    schema: Schema,
    classes: Sequence[str],
    form: TableFormat,
    predictions: Iterator[Prediction],
    out: BinaryIO,
) -> int:
    """Write each row with its prediction, and the probabilities of `classes`."""
    encoding = "utf-8" if form.source.encoding == "utf-8" else "utf-8-sig"
    text = io.TextIOWrapper(out, encoding=encoding, newline="", write_through=True)
    separator = form.layout.separator
    name = _prediction_name(schema)
    headings = [probability_heading(schema.output.name, label) for label in classes]
    added_names = [name, "certainty", *headings] if classes else [name]
    write_rows(
        text,
        [[*(form.layout.written_names or form.layout.names), *added_names]],
        separator=separator,
    )
    rows = 0
    for block in form.source.iter_row_blocks(form.layout):
        block_rows = zip(zip(*block, strict=True), islice(predictions, len(block[0])), strict=True)
        extended = (
            [*cells, *_cells(prediction, schema.output, classes, form.decimal)]
            for cells, prediction in block_rows
        )
        write_rows(text, extended, separator=separator)
        rows += len(block[0])
    text.detach()
    if next(predictions, None) is not None:
        raise TableError(f"{form.source.path.name} changed while it was being read")
    return rows


def _predict_block(
    model: Model, inputs: list[list[float]], schema: Schema, rule: DecisionRule | None
) -> list[Prediction]:
    """Predict a class and probability, or a regression value, per row of column-major `inputs`."""
    x, output = np.array(inputs).T, schema.output
    scores = runtime_of(model).score_rows(model, x)
    if output.link is not None:
        return [*map(Prediction, predict_amounts(schema, x, scores[:, 0]).tolist())]
    if rule is None:
        return [
            Prediction(float(value))
            for value in scores[:, 0].astype(np.float64) * output.scale + output.mean
        ]
    return [
        Prediction(math.nan) if math.isnan(row[index]) else Prediction.of_class(index, row, rule)
        for index, row in zip(_choose_classes(scores, rule), _softmax(scores).tolist(), strict=True)
    ]


def _cells(
    prediction: Prediction, output: OutputColumn, classes: Sequence[str], decimal: str
) -> list[str]:
    """Format a prediction as the extra CSV cells that are appended to the input row."""
    if isinstance(prediction.value, str):
        shares = prediction.certainty, *map(prediction.probabilities.get, classes)
        return [prediction.value, *(_localize_decimal(f"{p:.4g}", decimal) for p in shares)]
    if math.isnan(prediction.value):
        return [""] * (2 + len(classes) if classes else 1)
    places = _decimal_places(prediction.value, output)
    return [_localize_decimal(f"{prediction.value:.{places}f}", decimal)]  # never as 2.453e+05


def _round_number(value: float, output: OutputColumn) -> float:
    return round(value, _decimal_places(value, output))


def _decimal_places(value: float, output: OutputColumn) -> int:
    """Return a prediction's decimals. Without a link, they show 1/1000 of the label's spread."""
    if output.link is not None:
        return count_decimals(value)
    return max(0, _PLACES - math.floor(math.log10(output.scale)))


def _localize_decimal(text: str, decimal: str) -> str:
    return text.replace(".", decimal or ".")
