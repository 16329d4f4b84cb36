"""`roost model init --dictionary`: build a model from a study's data dictionary."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click
from roost.cli.commands.datasets.dictionary_import import load_dictionary
from roost.cli.options import CommandContext, combine_options
from roost.cli.tabular.parsing_options import convert_table_errors
from roost.client.errors import UsageError
from roost.client.models import publish_new_model, require_unused_name
from roost.client.tabular.dictionary_model import (
    MIDPOINTS_NOTICE,
    check_scaling_options,
    model_from_dictionary,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.tables.model_dictionary import columns_from_dictionary

options = combine_options(
    click.option(
        "--dictionary",
        metavar="NAME|FILE",
        help="Build the model from a data dictionary. Means and scales come from a secure sum if "
        "three devices allow `describe` without a privacy budget, and otherwise from its ranges.",
    ),
    click.option(
        "--midpoints",
        is_flag=True,
        help="With --dictionary, ask no device, and read a blank as the middle of its range.",
    ),
)


def init(  # noqa: PLR0913 - an option each
    call: CommandContext,
    reference: str,
    name: str,
    hidden: Sequence[int],
    seed: int,
    columns: dict[str, Any],
    other_sources: Sequence[object],
    *,
    dataset: str | None,
    devices: Sequence[str],
    midpoints: bool,
    architecture: str,
) -> int:
    """Publish version 0. `columns` holds the options for a sample table's columns."""
    from roost.stats.scaling import measure_scaling  # noqa: PLC0415 - slow to import

    label, omitted = (
        columns.pop("label"),
        (*columns.pop("leave_out"), *columns.pop("analysis_only")),
    )
    if any(other_sources) or any(columns.values()):
        raise UsageError(
            "--dictionary defines the columns; combine it only with --label, --leave-out, "
            "--analysis-only, --dataset, --on, --midpoints, --hidden, --seed, --model and "
            "--arch trees"
        )
    check_scaling_options(
        architecture, midpoints=midpoints, selects_tables=bool(dataset or devices)
    )
    dictionary = load_dictionary(call, reference, None)
    with convert_table_errors(Path(reference)):
        public = columns_from_dictionary(dictionary, label, omitted)
    call.out.note(f"{name} predicts {label} from {', '.join(c.name for c in public.features)}")
    schema = public.schema()
    with call.connect() as connection:
        require_unused_name(connection, name)
        if midpoints:
            call.out.note(MIDPOINTS_NOTICE)
        elif find_model_type(architecture).scales_inputs:
            schema = measure_scaling(
                call.connect, schema, dictionary, call.out.note, dataset, devices
            )
        model = model_from_dictionary(dictionary, public, schema, hidden, seed, architecture)
        version = publish_new_model(connection, name, model, call.timeout_s)
    call.out.result(
        version.model_dump(mode="json"), f"published {version.topic} ({version.size} bytes)"
    )
    return 0
