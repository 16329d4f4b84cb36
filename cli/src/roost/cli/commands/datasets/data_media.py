"""The part of `roost data import` for images, text and time series."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource
from roost.cli.device.dataset_descriptions import describe_dataset
from roost.cli.options import CommandContext, combine_options, flag_of
from roost.client.errors import UsageError
from roost.client.formatting.column_values import format_category_counts
from roost.client.model_references import split_model_reference
from roost.datasets import (
    ImportedDataset,
    ModelInput,
    SeriesOptions,
    Tokenizer,
    import_images,
    import_series,
    import_text,
)
from roost.datasets.detection import detect_kind
from roost.datasets.images import DEFAULT_SHAPE
from roost.datasets.model_input import KINDS
from roost.datasets.series import DEFAULT_HOLDOUT, DEFAULT_MAX_GAP
from roost.datasets.text import DEFAULT_WINDOW
from roost.tables import ReadOptions

SECTIONS: Final = {
    "Images, text and time series": "--model --kind --shape --window --text --tokenizer "
    "--vocabulary --pixel-range",
    "Time series": "--time-column --source "
    "--columns --targets --horizon --stride --holdout --max-gap --fill",
}
_OPTIONS_BY_KIND: Final = {
    "image": ("shape", "pixel_range"),
    "text": ("text", "tokenizer", "vocabulary", "window"),
    "series": tuple(field.name for field in fields(SeriesOptions)),
    "table": (),
}
_NAMES: Final = ("model", "kind", *(name for names in _OPTIONS_BY_KIND.values() for name in names))
_SET_BY_MODEL: Final = ("shape", "window", "horizon", "tokenizer", "vocabulary", "pixel_range")
_TABLE_ONLY: Final = ("--predict", "--id", "--missing-ids", "--analysis-only", "--keep-totals")


def parse_names(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list of names."""
    return tuple(name.strip() for name in text.split(","))


def parse_shape(text: str) -> tuple[int, ...]:
    """Parse a shape such as `3,32,32` or `3x32x32`."""
    try:
        return tuple(map(int, text.lower().replace("x", ",").split(",")))
    except ValueError:
        raise ValueError(f"expected sizes such as 3,32,32, got {text!r}") from None


def parse_range(text: str) -> tuple[float, float]:
    """Parse a range such as `0,4095`."""
    try:
        low, high = map(float, text.split(","))
    except ValueError:
        raise ValueError(f"expected two numbers such as 0,4095, got {text!r}") from None
    return low, high


pixel_range_option = click.option(
    "--pixel-range",
    type=parse_range,
    metavar="LOW,HIGH",
    show_default="0,65535 for integers",
    help="Values of black and white in grayscale images of more than 8 bits.",
)

window_options = combine_options(
    click.option(
        "--source",
        metavar="COLUMN",
        show_default="auto-detected",
        help="Column that identifies each row's sensor or recording, or none for one recording.",
    ),
    click.option(
        "--time-column",
        "time",
        metavar="COLUMN",
        show_default="auto-detected",
        help="Column to sort the rows by, or none to keep the file's order.",
    ),
    click.option(
        "--columns",
        type=parse_names,
        metavar="A,B,…",
        show_default="the model's, else all numeric ones",
        help="Input columns, in order.",
    ),
    click.option(
        "--targets",
        type=parse_names,
        metavar="A,B,…",
        show_default="the model's, else all input columns",
        help="Columns to forecast.",
    ),
    click.option(
        "--stride",
        type=int,
        metavar="N",
        show_default="the model's, else 1",
        help="Rows from one window to the next.",
    ),
    click.option(
        "--max-gap",
        type=float,
        metavar="FACTOR",
        show_default=str(DEFAULT_MAX_GAP),
        help="Longest time step within a window, as a multiple of the median step.",
    ),
    click.option(
        "--fill",
        type=int,
        metavar="N",
        show_default="skip their windows",
        help="Repeat the previous value over up to N consecutive missing values.",
    ),
)
"""The options for cutting a time series, which `roost model predict` shares."""

text_column_option = click.option(
    "--text", metavar="COLUMN", help="Column of a table that holds one text per row."
)

options = combine_options(
    click.option(
        "--model",
        metavar="NAME[@VERSION]|FILE",
        help="Prepare the data for this model from `roost model init --torch`: its shape, classes, "
        "tokenizer, columns and scaling. A name is looked up on the broker.",
    ),
    click.option(
        "--kind",
        type=click.Choice(list(_OPTIONS_BY_KIND)),
        show_default="auto-detected",
        help="Kind of data.",
    ),
    click.option(
        "--shape",
        type=parse_shape,
        metavar="C,H,W",
        show_default=",".join(map(str, DEFAULT_SHAPE)),
        help="Channels, height and width of an image, without --model.",
    ),
    click.option(
        "--window",
        type=int,
        metavar="N",
        show_default=f"{DEFAULT_WINDOW} tokens, or 1 row",
        help="Tokens of text or rows of a time series in a sample, without --model.",
    ),
    pixel_range_option,
    text_column_option,
    click.option(
        "--tokenizer",
        metavar="bytes|hash:N",
        show_default="bytes",
        help="Split text into bytes, or hash its words to N ids, without --model.",
    ),
    click.option(
        "--vocabulary",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="Public list of words, one per line, without --model.",
    ),
    window_options,
    click.option("--horizon", type=int, metavar="N", help="Rows to forecast, without --model."),
    click.option(
        "--holdout",
        type=float,
        metavar="FRACTION",
        show_default=str(DEFAULT_HOLDOUT),
        help="Fraction of final rows to hold out for evaluation.",
    ),
)


def pop_options(arguments: dict[str, Any]) -> dict[str, Any]:
    """Remove this module's options from a command's arguments, and return those that were given."""
    return {name: value for name in _NAMES if (value := arguments.pop(name, None)) is not None}


def _load_model(call: CommandContext, reference: str) -> ModelInput:
    """Read the description of a model in a file, or of a published version."""
    path = Path(reference).expanduser()
    if path.is_file() or path.suffix == ".safetensors":
        return ModelInput.from_file(path)
    try:
        from roost.client.model_download import fetch_header  # noqa: PLC0415 - roost-board has no NumPy
        from roost.client.models import find_version  # noqa: PLC0415 - as above
    except ImportError as error:
        raise UsageError(
            f"this installation cannot download models; run `roost model pull {reference}` "
            "on the server, copy the file here, and pass it as --model"
        ) from error
    with call.connect_to_read() as connection:
        name, which = split_model_reference(reference)
        version = find_version(connection, name, name if "/" in name else which or "latest")
        return ModelInput.from_metadata(fetch_header(connection, version, call.timeout_s).metadata)


def _choose_kind(
    paths: Sequence[Path], given: Mapping[str, Any], model: ModelInput | None, label: str
) -> str:
    if "kind" in given:
        return str(given["kind"])
    if not paths[0].is_dir():
        if given.keys() & {"text", "tokenizer", "vocabulary"}:
            return "text"
        if given.keys() & set(_OPTIONS_BY_KIND["series"]) - {"window"}:
            return "series"
    kind = detect_kind(paths)
    if kind == "image" or paths[0].is_dir():
        return kind
    if model is not None:
        return "text" if model.kind == "text" else "series"
    table = "series" if "window" in given else "table"
    return table if kind == "table" or label else kind


def _check_options(kind: str, given: Mapping[str, Any], paths: Sequence[Path]) -> None:
    data = KINDS.get(kind, "a table")
    for name in given:
        if "model" in given and name in _SET_BY_MODEL:
            raise UsageError(f"the model sets {flag_of(name)}; omit it")
        if name not in ("kind", *_OPTIONS_BY_KIND[kind]) and (name != "model" or kind == "table"):
            raise UsageError(f"{flag_of(name)} does not apply to {data}; omit it, or set --kind")
    if kind != "text" and len(paths) > 1:
        source = "directory" if kind == "image" else "file"
        raise UsageError(f"importing {data} takes one {source}, got {len(paths)} paths")
    if given.keys() >= {"tokenizer", "vocabulary"}:
        raise UsageError("--vocabulary is a tokenizer; omit --tokenizer")
    unused = (*_TABLE_ONLY, "--label") if kind == "image" else _TABLE_ONLY
    context = click.get_current_context()
    for option in context.command.params if kind != "table" else ():
        origin = context.get_parameter_source(option.name or "")
        if option.opts[0] in unused and origin is ParameterSource.COMMANDLINE:
            other = ", or use --source" * ((kind, option.opts[0]) == ("series", "--id"))
            raise UsageError(f"{option.opts[0]} does not apply to {data}; omit it{other}")


def select_importer(
    call: CommandContext,
    paths: Sequence[Path],
    given: Mapping[str, Any],
    label: str | None,
    reading: ReadOptions,
    *,
    reset_mapping: bool = False,
) -> Callable[[Path], ImportedDataset] | None:
    """Return the function that imports the paths into a folder, or None for a plain table.

    Raises:
        UsageError: If the options do not apply to the kind of data.
        TableError: If the model or the vocabulary is invalid.
        OSError: If a path does not exist.
    """
    for path in paths:
        path.stat()
    model = _load_model(call, given["model"]) if "model" in given else None
    kind = _choose_kind(paths, given, model, label or "")
    if model is not None and kind != "table":
        model.require_kind(kind)
    _check_options(kind, given, paths)
    reading = replace(reading, label=label or "")
    if kind == "image":
        shape = given.get("shape", DEFAULT_SHAPE)
        return lambda folder: import_images(
            paths[0],
            folder,
            model,
            shape=shape,
            leave_out=reading.leave_out,
            pixel_range=given.get("pixel_range", ()),
        )
    if kind == "text":
        tokenizer = Tokenizer.from_name(given.get("tokenizer", "bytes"))
        if "vocabulary" in given:
            tokenizer = Tokenizer.from_file(given["vocabulary"])
        return lambda folder: import_text(
            paths,
            folder,
            model,
            text_column=given.get("text"),
            options=reading,
            tokenizer=tokenizer,
            window=given.get("window", DEFAULT_WINDOW),
            reset_mapping=reset_mapping,
        )
    if kind == "series":
        windows = SeriesOptions(**{k: v for k, v in given.items() if k in _OPTIONS_BY_KIND[kind]})
        return lambda folder: import_series(
            paths[0], folder, model, windows, reading, reset_mapping=reset_mapping
        )
    return None


def report_dataset(
    call: CommandContext, imported: ImportedDataset, location: Mapping[str, object]
) -> None:
    """Print the result of an import."""
    summary = {**location, **imported.description, "class_counts": imported.class_counts}
    call.out.result(
        {**summary, "notes": imported.notes, "preview": imported.preview},
        f"{location['folder']} has {describe_dataset(imported.description)}",
    )
    if imported.class_counts:
        call.out.line(f"classes: {format_category_counts(imported.class_counts)}")
    call.out.line("preview, standardized:" if "mean" in imported.description else "preview:")
    for line in imported.preview:
        call.out.line(f"  {line}")
    for note in imported.notes:
        call.out.note(note)
