"""The options of `roost model init` that convert a PyTorch module or a pretrained model."""

from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource
from roost.cli.commands.datasets.data_media import parse_names, parse_shape, pixel_range_option
from roost.cli.options import CommandContext, combine_options
from roost.cli.tabular.parsing_options import build_parse_options
from roost.client.errors import UsageError
from roost.client.models import publish_new_model, require_unused_name
from roost.modeling.pretrained.conversion import model_from_pretrained
from roost.modeling.torch_graph.converted import LOSSES
from roost.modeling.torch_models import IGNORE_INDEX, model_from_torch

SECTION: Final = {
    "From a pretrained model": "--pretrained --lora",
    "From a PyTorch module": "--torch --example --loss --weights --ignore-index --output-index",
    "The module's input": "--shape --classes --tokenizer --vocabulary --columns --targets "
    "--stride --pixel-range",
}
_NAMES: Final = [flag[2:].replace("-", "_") for flags in SECTION.values() for flag in flags.split()]
_TABLE_ONLY: Final = ("predict", "id", "analysis_only", "words", "exact_words")
_OTHER_SOURCES: Final = ("arch", "layers", "mount", "table", "participants", "hidden", "kind")

options = combine_options(
    click.option(
        "--pretrained",
        metavar="NAME|DIR",
        help="Convert a Hugging Face or timm model for text or images, with its preprocessing. "
        "Its backbone is frozen, and --classes gives it a new head.",
    ),
    click.option(
        "--lora", type=int, metavar="RANK", help="Also train LoRA adapters of this rank, such as 8."
    ),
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
        "are published. For several inputs, a .npz file with a batch for each.",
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
        metavar="bytes|hash|NAME|DIR",
        show_default="bytes for an embedding of 256 rows, else hash",
        help="Split text into bytes, hash its words to the rows of the embedding, or use the "
        "tokenizer of a Hugging Face model.",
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
    click.option(
        "--stride",
        type=int,
        metavar="N",
        help="Rows from one window of a time series to the next, on every device.",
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
    flag = _check_source(given)
    context = click.get_current_context()
    for option in context.command.params:
        source = context.get_parameter_source(option.name or "")
        if option.name in _OTHER_SOURCES and source is ParameterSource.COMMANDLINE:
            raise UsageError(f"{flag} defines the model; omit {option.opts[0]}")
    if "example" in given and given["example"].suffix not in (".npy", ".npz"):
        # The remaining arguments specify how to read a table.
        reading = {name: arguments.pop(name) for name in [*arguments] if name not in _TABLE_ONLY}
        leave_out, reading["label"] = reading.pop("leave_out"), reading["label"] or ""
        given["read_options"] = build_parse_options(reading, leave_out)
    return given


def _check_source(given: dict[str, Any]) -> str:
    """Check that the options suit the source of the model, and return the source's flag."""
    if "pretrained" in given:
        if unused := given.keys() - {"pretrained", "lora", "classes", "shape"}:
            flag = min(unused).replace("_", "-")
            raise UsageError(f"--pretrained defines the model; omit --{flag}")
        return "--pretrained"
    if "lora" in given:
        raise UsageError("--lora needs --pretrained NAME")
    if "torch" not in given:
        raise UsageError(f"--{next(iter(given)).replace('_', '-')} needs --torch FILE.py:NAME")
    if not {"example", "loss"} <= given.keys():
        raise UsageError("--torch needs --example FILE.npy and --loss, such as cross_entropy")
    return "--torch"


def init(call: CommandContext, name: str, seed: int, **conversion: Any) -> int:
    """Convert the module, publish it as version 0 of `name`, and return the exit code."""
    with call.connect() as connection:
        require_unused_name(connection, name)  # before the conversion, which is slow
    conversion |= {"seed": seed, "notify": call.out.note}
    if "pretrained" in conversion:
        model = model_from_pretrained(conversion.pop("pretrained"), **conversion)
    else:
        model = model_from_torch(conversion.pop("torch"), **conversion)
    call.out.note("the training guest matches PyTorch in evaluation and after one training step")
    with call.connect() as connection:
        version = publish_new_model(connection, name, model, call.timeout_s)
    call.out.result(
        version.model_dump(mode="json"), f"published {version.topic} ({version.size} bytes)"
    )
    return 0
