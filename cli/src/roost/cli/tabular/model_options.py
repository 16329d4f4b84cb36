"""Command helpers for building models for the devices' tabular data."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
from roost.cli.options import CommandContext, combine_options
from roost.cli.tabular.parsing_options import (
    build_parse_options,
    convert_table_errors,
    table_format_options,
)
from roost.client.errors import UsageError
from roost.client.tabular.model_builder import HIDDEN_SIZES
from roost.modeling.architectures import MAX_WIDTH
from roost.tables import PublicColumns, read_sample

DEFAULT_HIDDEN = ",".join(map(str, HIDDEN_SIZES))

# The options of `roost data import` that apply to a public sample.
sample_options = combine_options(
    click.option(
        "--leave-out",
        multiple=True,
        metavar="COLUMN",
        help="Exclude this column of the sample from the model. Repeatable.",
    ),
    click.option(
        "--id", metavar="COLUMN", help="Exclude this column, which identifies each row's person."
    ),
    click.option(
        "--analysis-only",
        multiple=True,
        metavar="COLUMN",
        help="Exclude this column, which the devices store only for statistics. Repeatable.",
    ),
    click.option(
        "--predict",
        type=click.Choice(["classes", "number"]),
        show_default="detected",
        help="Predict classes (classification) or a number (regression).",
    ),
    click.option(
        "--words",
        multiple=True,
        metavar="COLUMN",
        help="Treat this column as categorical. Repeatable.",
    ),
    click.option(
        "--exact-words",
        is_flag=True,
        help="Distinguish categories that differ only in letter case or spaces.",
    ),
    table_format_options,
)


def read_sample_columns(
    call: CommandContext, file: Path, options: Mapping[str, Any]
) -> PublicColumns:
    """Read a public sample table with `--label` and `sample_options`; report the columns used.

    Raises:
        UsageError: If the file cannot be used as it is.
    """
    reading = {**options, "words": frozenset(options["words"])}
    label, predict, leave_out = (reading.pop(key) for key in ("label", "predict", "leave_out"))
    leave_out = (*leave_out, *reading.pop("analysis_only"), *filter(None, [reading.pop("id")]))
    with convert_table_errors(file):
        sample = read_sample(file, label, build_parse_options(reading, leave_out), predict=predict)
        columns = PublicColumns.from_sample(sample)
    for name, reason in sample.left_out.items():
        call.out.note(f"{name} is left out: {reason}")
    for note in sample.notes:
        call.out.note(str(note))
    features = ", ".join(column.name for column in columns.features)
    call.out.note(f"the model predicts {columns.label.name} from {features}")
    call.out.note(
        f"the categories, means and bounds of {file.name} are published with the model: every "
        "device and user of this Roost can read them"
    )
    return columns


def parse_hidden(text: str) -> list[int]:
    """Parse a comma-separated list of hidden layer sizes; `0` means no hidden layers.

    Raises:
        UsageError: If the text is not a list of valid sizes.
    """
    try:
        sizes = [int(size) for size in text.split(",")]
    except ValueError:
        sizes = [-1]
    if sizes == [0]:
        return []
    if not all(0 < size <= MAX_WIDTH for size in sizes):
        raise UsageError(f"--hidden must be 0 or a list of sizes such as 16,8, got {text!r}")
    return sizes
