"""`roost model init --dictionary`: build a model from a study's data dictionary."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click
from roost.cli.commands.dictionary_import import load_dictionary
from roost.cli.options import CommandContext
from roost.cli.tabular.parsing_options import convert_table_errors
from roost.client.errors import UsageError
from roost.client.models import publish_new_model
from roost.client.tabular.model_builder import model_from_sample
from roost.tables.model_dictionary import columns_from_dictionary

option = click.option(
    "--dictionary",
    metavar="NAME|FILE",
    help="Build the model from a data dictionary's categories and ranges, without a sample and "
    "without querying devices.",
)


def init(
    call: CommandContext,
    reference: str,
    name: str,
    hidden: Sequence[int],
    seed: int,
    columns: dict[str, Any],
    other_sources: Sequence[object],
) -> int:
    """Publish version 0. `columns` holds the options for a sample table's columns."""
    label, omitted = (
        columns.pop("label"),
        (*columns.pop("leave_out"), *columns.pop("analysis_only")),
    )
    if any(other_sources) or any(columns.values()):
        raise UsageError(
            "--dictionary defines the columns; combine it only with --label, --leave-out, "
            "--analysis-only, --hidden, --seed and --name"
        )
    dictionary = load_dictionary(call, reference, None)
    with convert_table_errors(Path(reference)):
        public = columns_from_dictionary(dictionary, label, omitted)
    call.out.note(f"{name} predicts {label} from {', '.join(c.name for c in public.features)}")
    model = model_from_sample(public, hidden, seed, dictionary)
    with call.connect() as connection:
        version = publish_new_model(connection, name, model, call.timeout_s)
    call.out.result(
        version.model_dump(mode="json"), f"published {version.topic} ({version.size} bytes)"
    )
    return 0
