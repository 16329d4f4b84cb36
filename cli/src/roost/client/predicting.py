"""A model's answers for the rows of a table."""

import csv
import io
import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray
from roost.client.architectures import scores_of
from roost.client.errors import UsageProblem
from roost.client.guest_models import layers_of
from roost.protocol.round.model import Model
from roost.tables import Answers, Output, Schema, as_text, encoded, encoded_record, schema_from_json

_PLACES: Final = 3

Floats = NDArray[np.floating[Any]]


class Prediction(NamedTuple):
    """What a model says about one row.

    Attributes:
        value: a class, or a number.
        certainty: the probability of that class, in 0..1; None for a number.
    """

    value: str | float
    certainty: float | None = None


class Answer(NamedTuple):
    """All that a model says about one row.

    Attributes:
        value: a class, or a number.
        probabilities: of each class.
        unit: of the number.
        unknown: the word of each column that the model does not know.
    """

    value: str | float
    probabilities: dict[str, float]
    unit: str
    unknown: dict[str, str]


def schema_of(model: Model) -> Schema:
    """Return what a model takes and gives.

    Raises:
        UsageProblem: it does not say.
    """
    text = model.metadata.get("schema")
    if text is None:
        raise UsageProblem(
            "the model does not say which columns it takes: only one that was made for tables does "
            "(`roost model init --data`)"
        )
    return schema_from_json(text)


def predict(model: Model, file: Path, answers: Answers) -> list[Prediction]:
    """Return the model's answer for each row of a table; arguments and errors as `predict_rows`."""
    schema = schema_of(model)
    with as_text(file, answers.sheet) as table:
        _, blocks = encoded(table, schema, answers)
        return [each for _, inputs in blocks for each in _answer(model, inputs, schema.output)]


def predict_rows(
    model: Model, file: Path, answers: Answers, out: BinaryIO, unknown: dict[str, str] | None = None
) -> int:
    """Write the rows of a table with the model's answer beside each.

    Args:
        model: One that was made for tables.
        file: The table; the column to be predicted may lack.
        answers: What a person said about the file.
        out: Takes CSV in UTF-8, cut by the file's own separator. It begins with a mark where the
            file was not plain UTF-8: a spreadsheet that writes so needs one to read it.
        unknown: Gets a word of each column that the model does not know, if there is one.

    Returns:
        How many rows there were.

    Raises:
        TableProblem: the file lacks a column that the model takes, or is no table.
    """
    with as_text(file, answers.sheet) as table:
        return _predict(model, table, answers, out, unknown)


def predict_record(model: Model, record: Mapping[str, object]) -> dict[str, object]:
    """Return a row with the model's answer beside its values.

    Raises:
        TableProblem: it lacks a column that the model takes, or has something else there.
    """
    schema = schema_of(model)
    inputs = [[value] for value in encoded_record(record, schema)]
    (said,) = _answer(model, inputs, schema.output)
    name = f"predicted {schema.output.name}"
    if isinstance(said.value, str):
        return {**record, name: said.value, "certainty": round(said.certainty or 0.0, 4)}
    return {**record, name: round(said.value, _places(schema.output))}


def numbered_classes(outputs: int) -> tuple[str, ...]:
    """Return the classes of a model that was not made for tables; one output tells 1 from 0."""
    return tuple(map(str, range(max(2, outputs))))


def ask(model: Model, about: Mapping[str, object] | Sequence[float]) -> Answer:
    """Return what a model says about a row, or one that was not made for tables about numbers.

    Raises:
        RoostError: it is a script's model.
        UsageProblem: it takes the other of the two, or more numbers, or fewer.
        TableProblem: the row lacks a column that the model takes, or has something else there.
    """
    layers, unknown = layers_of(model), dict[str, str]()
    if isinstance(about, Mapping):
        schema = schema_of(model)
        inputs, output = encoded_record(about, schema, unknown), schema.output
    elif "schema" in model.metadata:
        names = ", ".join(each.name for each in schema_of(model).inputs)
        raise UsageProblem(f"the model takes a row with the columns {names}, not bare numbers")
    elif len(about) != layers[0].inputs:
        raise UsageProblem(f"the model takes {layers[0].inputs} numbers, not {len(about)}")
    else:
        inputs, output = list(about), Output("", numbered_classes(layers[-1].outputs))
    with np.errstate(all="ignore"):
        scores = scores_of(model.tensors, np.array([inputs], np.float32))
    if not np.isfinite(scores).all():
        raise UsageProblem("these numbers are too large for the model")
    if not output.classes:
        value = float(scores[0, 0]) * output.scale + output.mean
        return Answer(round(value, _places(output)), {}, output.unit, unknown)
    if scores.shape[1] < len(output.classes):
        scores = np.hstack([np.zeros_like(scores), scores])
    shares = dict(zip(output.classes, map(float, _shares(scores)[0]), strict=True))
    return Answer(output.classes[scores.argmax()], shares, "", unknown)


def _shares(scores: Floats) -> Floats:
    """Return the probability of each class, for each row."""
    shares: Floats = np.exp(scores - scores.max(axis=1, keepdims=True))
    shares /= shares.sum(axis=1, keepdims=True)
    return shares


def _predict(
    model: Model, file: Path, answers: Answers, out: BinaryIO, unknown: dict[str, str] | None
) -> int:
    schema = schema_of(model)
    form, blocks = encoded(file, schema, answers, unknown)
    encoding = "utf-8" if form.source.encoding == "utf-8" else "utf-8-sig"
    text = io.TextIOWrapper(out, encoding=encoding, newline="", write_through=True)
    writer = csv.writer(text, delimiter=form.layout.separator, lineterminator="\n")
    name = f"predicted {schema.output.name}"
    more = [name, "certainty"] if schema.output.classes else [name]
    writer.writerow([*form.layout.names, *more])
    rows = 0
    for block, inputs in blocks:
        found = _answer(model, inputs, schema.output)
        rows_here = zip(zip(*block, strict=True), found, strict=True)
        writer.writerows(
            [*cells, *_cells(said, schema.output, form.decimal)] for cells, said in rows_here
        )
        rows += len(found)
    text.detach()
    return rows


def _answer(model: Model, inputs: list[list[float]], output: Output) -> list[Prediction]:
    """Return what the model says about each row: a class and its probability, or a number."""
    scores = scores_of(model.tensors, np.array(inputs, np.float32).T)
    if not output.classes:
        return [
            Prediction(float(value))
            for value in scores[:, 0].astype(np.float64) * output.scale + output.mean
        ]
    return [
        Prediction(output.classes[place], float(row[place]))
        for place, row in zip(scores.argmax(axis=1), _shares(scores), strict=True)
    ]


def _cells(said: Prediction, output: Output, decimal: str) -> list[str]:
    """Return what is written beside a row."""
    if isinstance(said.value, str):
        return [said.value, _shown(f"{said.certainty:.4g}", decimal)]
    return [_shown(f"{said.value:.{_places(output)}f}", decimal)]  # never as 2.453e+05


def _places(output: Output) -> int:
    """Return after how many digits a number ends: at a thousandth of how far all of them spread."""
    return max(0, _PLACES - math.floor(math.log10(output.scale)))


def _shown(text: str, decimal: str) -> str:
    return text.replace(".", decimal or ".")
