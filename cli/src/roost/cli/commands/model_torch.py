"""The options of `roost model init` that convert a PyTorch module."""

from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource
from roost.cli.commands.data_media import parse_names, parse_shape, pixel_range_option
from roost.cli.options import CommandContext, combine_options
from roost.cli.tabular.parsing_options import build_parse_options
from roost.client.errors import UsageError
from roost.client.modeling.torch_graph.converted import LOSSES
from roost.client.modeling.torch_models import IGNORE_INDEX, model_from_torch
from roost.client.models import publish_new_model, require_unused_name

SECTION: Final = {
    "From a PyTorch module": "--torch --example --loss --weights --ignore-index --output-index",
    "The module's input": "--shape --classes --tokenizer --vocabulary --columns --targets "
    "--pixel-range",
}
_NAMES: Final = [flag[2:].replace("-", "_") for flags in SECTION.values() for flag in flags.split()]
_TABLE_ONLY: Final = ("predict", "id", "analysis_only", "words", "exact_words")
_OTHER_SOURCES: Final = ("arch", "layers", "mount", "table", "participants", "on", "hidden", "kind")

options = combine_options(
    click.option(
        "--torch",
        metavar="FILE.py:NAME",
        help="Convert a PyTorch module, so that devices train it without PyTorch. NAME is a "
        "module, or a class or function that returns one when called without arguments.",
    ),
    click.option(
        "--example",
        type=click.Path(path_type=Path),
        metavar="PATH",
        help="A batch of inputs as a .npy file, an image, a text file, a directory of either, or a "
        "time series. Only its class names, and a series' columns, means and standard deviations "
        "are published.",
    ),
    click.option("--loss", type=click.Choice(LOSSES), help="Loss function to train with."),
    click.option(
        "--weights",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="Pretrained weights: a state_dict saved as safetensors or with torch.save.",
    ),
    click.option(
        "--ignore-index",
        type=int,
        metavar="LABEL",
        show_default=str(IGNORE_INDEX),
        help="Label that cross_entropy and nll skip, such as padding.",
    ),
    click.option(
        "--output-index",
        type=int,
        metavar="N",
        show_default="0",
        help="Output to train on, if the module returns several.",
    ),
    pixel_range_option,
    click.option(
        "--shape",
        type=parse_shape,
        metavar="3,32,32",
        show_default="the image's, 64 tokens, or one row",
        help="Shape of one sample, unless the example is an array.",
    ),
    click.option(
        "--classes",
        type=parse_names,
        metavar="A,B,…",
        show_default="the example's",
        help="Class names in output order, by which devices match their labels.",
    ),
    click.option(
        "--tokenizer",
        metavar="bytes|hash",
        show_default="bytes for an embedding of 256 rows, else hash",
        help="Split text into bytes, or hash its words to the rows of the embedding.",
    ),
    click.option(
        "--vocabulary",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="Public list of words, one per line, which is published with the model. The first "
        "word is token 2.",
    ),
    click.option(
        "--columns",
        type=parse_names,
        metavar="A,B,…",
        show_default="the example's",
        help="Columns of a time series, in input order.",
    ),
    click.option(
        "--targets",
        type=parse_names,
        metavar="A,B,…",
        show_default="all columns, unless the output has the input's shape",
        help="Columns that the model forecasts.",
    ),
)


def pop_options(arguments: dict[str, Any]) -> dict[str, Any]:
    """Remove this module's options from a command's arguments, and return those that were given.

    Raises:
        UsageError: If they are incomplete, or combined with another source of the model.
    """
    given = {name: value for name in _NAMES if (value := arguments.pop(name)) is not None}
    if not given:
        return given
    if "torch" not in given:
        raise UsageError(f"--{next(iter(given)).replace('_', '-')} needs --torch FILE.py:NAME")
    if not {"example", "loss"} <= given.keys():
        raise UsageError("--torch needs --example FILE.npy and --loss, such as cross_entropy")
    context = click.get_current_context()
    for option in context.command.params:
        source = context.get_parameter_source(option.name or "")
        if option.name in _OTHER_SOURCES and source is ParameterSource.COMMANDLINE:
            raise UsageError(f"--torch defines the model; omit {option.opts[0]}")
    if given["example"].suffix != ".npy":  # The remaining arguments specify how to read a table.
        reading = {name: arguments.pop(name) for name in [*arguments] if name not in _TABLE_ONLY}
        leave_out, reading["label"] = reading.pop("leave_out"), reading["label"] or ""
        given["read_options"] = build_parse_options(reading, leave_out)
    return given


def init(call: CommandContext, name: str, seed: int, *, torch: str, **conversion: Any) -> int:
    """Convert the module, publish it as version 0 of `name`, and return the exit code."""
    with call.connect() as connection:
        require_unused_name(connection, name)  # before the conversion, which is slow
    model = model_from_torch(torch, seed=seed, notify=call.out.note, **conversion)
    call.out.note("the training guest matches PyTorch in evaluation and after one training step")
    with call.connect() as connection:
        version = publish_new_model(connection, name, model, call.timeout_s)
    call.out.result(
        version.model_dump(mode="json"), f"published {version.topic} ({version.size} bytes)"
    )
    return 0
