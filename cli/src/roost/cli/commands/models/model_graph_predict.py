"""The part of `roost model predict` for graph models."""

import io
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, BinaryIO, Final

import click
import numpy as np
from roost.chassis.csv_output import write_rows
from roost.cli.commands.datasets import data_media
from roost.cli.options import CommandContext, combine_options, flag_of
from roost.client.errors import UsageError
from roost.client.formatting.text_table import to_json_line
from roost.datasets import ModelInput, SeriesOptions
from roost.datasets.directories import walk_files
from roost.datasets.images import has_image_suffix
from roost.datasets.text import Document, has_table_suffix, has_text_suffix, read_table_documents
from roost.datasets.text_files import detect_encoding, read_chunks
from roost.modeling import graph_inference
from roost.modeling.graph_inference import DEFAULT_TOP, MAX_TOP, GraphPrediction
from roost.protocol.round.formats.model import Model
from roost.tables import ReadOptions
from roost.wire.notes import NoteLike

SECTIONS: Final = {
    "Graph models": "--prompt --text --id-column --top",
    "Time series": "--time-column --source --columns --targets --stride --max-gap --fill",
}

options = combine_options(
    click.option(
        "--prompt", metavar="TEXT", help="Text to classify or continue, instead of a file."
    ),
    data_media.text_column_option,
    click.option(
        "--id-column",
        metavar="COLUMN",
        help="Column of a table of texts to copy to the output, as `id`.",
    ),
    click.option(
        "--top",
        type=click.IntRange(1, MAX_TOP),
        metavar="N",
        show_default=f"{DEFAULT_TOP} next tokens, or 1 class",
        help="Number of classes or next tokens to list.",
    ),
    data_media.window_options,
)


def pop_options(arguments: dict[str, Any]) -> dict[str, Any]:
    """Remove this module's options from a command's arguments, and return those that were given."""
    names = ("prompt", "top", "id_column")
    own = {name: value for name in names if (value := arguments.pop(name)) is not None}
    return own | data_media.pop_options(arguments)


def predict(
    call: CommandContext,
    model: Model,
    paths: Sequence[Path],
    given: Mapping[str, Any],
    reading: ReadOptions,
) -> list[GraphPrediction]:
    """Return the predictions for images, texts, a time series or an array, each with its `input`.

    Raises:
        UsageError: If the inputs or options do not fit the model.
        TableError: If an input cannot be prepared.
    """
    spec, rest = ModelInput.from_metadata(model.metadata), dict(given)
    top = rest.pop("top", DEFAULT_TOP if call.out.as_json or spec.predicts_next_token else 1)
    names: Sequence[object]
    notes: list[str] = []
    if "prompt" in rest:
        names = [rest.pop("prompt")]
        results = graph_inference.predict_texts(model, [given["prompt"]], top, notes)
    elif len(paths) == 1 and paths[0].suffix == ".npy":
        results = graph_inference.predict_samples(model, _load_array(paths[0]), top)
        names = range(1, len(results) + 1)
    elif spec.kind == "text" and ("text" in rest or has_table_suffix(paths[0])):
        column, id_column = rest.pop("text", None), rest.pop("id_column", None)
        found: list[NoteLike] = []
        tables = (read_table_documents(path, column, reading, found, id_column) for path in paths)
        rows = list(chain.from_iterable(tables))
        notes += map(str, found)
        names, results = _predict_rows(model, rows, top, notes)
    elif spec.kind == "text" and not has_image_suffix(paths[0]):
        names = files = _find_files(paths, "text files")
        contents = (_read_text(file, spec, reading.encoding) for file in files)
        results = graph_inference.predict_texts(model, contents, top, notes)
    elif paths[0].is_dir() or has_image_suffix(paths[0]) or spec.kind == "image":
        names = files = _find_files(paths, "images")
        results = graph_inference.predict_images(model, files, top, notes)
    elif len(paths) == 1 and "text" not in rest:
        unused = {"id_column": rest.pop("id_column")} if "id_column" in rest else {}
        windows, rest = SeriesOptions(**rest), unused
        results = graph_inference.predict_series(model, paths[0], top, windows, reading, notes)
        names = [result.pop("time") for result in results]
    else:
        raise UsageError("the model takes a time series; specify one table, without --text")
    if rest:
        raise UsageError(f"{flag_of(min(rest))} does not apply to this input; omit it")
    for note in notes:
        call.out.note(note)
    return [{"input": str(name), **result} for name, result in zip(names, results, strict=True)]


def _predict_rows(
    model: Model, rows: Sequence[Document], top: int, notes: list[str]
) -> tuple[list[str], list[GraphPrediction]]:
    """Return the texts that are not empty, and their predictions with any row ids."""
    spec = ModelInput.from_metadata(model.metadata)
    used = [row for row in rows if _has_tokens("".join(row.chunks).strip(), spec)]
    if skipped := len(rows) - len(used):
        notes.append(f"rows skipped because their text is empty: {skipped}")
    texts = ["".join(row.chunks) for row in used]
    results = graph_inference.predict_texts(model, texts, top, notes)
    return texts, [
        result if row.row_id is None else {"id": row.row_id, **result}
        for row, result in zip(used, results, strict=True)
    ]


def _has_tokens(text: str, spec: ModelInput) -> bool:
    spec.require_kind("text")
    assert spec.tokenizer is not None
    return bool(spec.tokenizer.encode(text))


def _read_text(file: Path, spec: ModelInput, encoding: str | None) -> str:
    text = "".join(read_chunks(file, detect_encoding(file, encoding)))
    if not _has_tokens(text, spec):
        raise UsageError(f"{file} has no text that the model can read; remove it from the input")
    return text


def _load_array(path: Path) -> Any:
    try:
        return np.lib.format.open_memmap(path, mode="r")
    except ValueError as error:
        raise UsageError(f"{path} is not a .npy file; write it with numpy.save") from error


def _find_files(paths: Sequence[Path], kind: str) -> list[Path]:
    is_sample = has_image_suffix if kind == "images" else has_text_suffix
    files = [f for path in paths for f in walk_files(path) if f == path or is_sample(f)]
    if not files:
        raise UsageError(f"{paths[0]} has no {kind}")
    return files


def write_predictions(
    predictions: Sequence[GraphPrediction], out: BinaryIO, *, as_json: bool
) -> None:
    """Write predictions as JSON lines, or as CSV with one row per class, token or forecast step."""
    if as_json:
        out.writelines(f"{to_json_line(prediction)}\n".encode() for prediction in predictions)
        return
    text = io.TextIOWrapper(out, "utf-8", "replace", newline="", write_through=True)
    for index, prediction in enumerate(predictions):
        header, *rows = _table(prediction)
        source = {key: prediction[key] for key in ("id", "input") if key in prediction}
        if index == 0:
            write_rows(text, [[*source, *header]])
        write_rows(text, ([*source.values(), *row] for row in rows))
    text.detach()


def _table(prediction: GraphPrediction) -> Iterator[Sequence[object]]:
    """Yield a prediction's column names, and then its rows."""
    if "probabilities" in prediction:
        yield "next token" if "next" in prediction else "predicted class", "certainty"
        yield from ((name, f"{p:.4g}") for name, p in prediction["probabilities"].items())
    elif "forecast" in prediction:
        yield "step", *prediction["forecast"]
        steps = enumerate(zip(*prediction["forecast"].values(), strict=True), 1)
        yield from ((step, *(f"{value:.7g}" for value in values)) for step, values in steps)
    elif "anomaly_score" in prediction:
        yield from (["anomaly score"], [prediction["anomaly_score"]])
    else:
        values = prediction.get("values") or prediction["classes"]
        yield from ([f"output {at}" for at in range(len(values))], values)
