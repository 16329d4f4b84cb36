"""Building a model from a data dictionary's names and codes, and the data's numbers (DICT-046)."""

import json
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final

from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.tabular.model_builder import model_from_schema, with_public_columns
from roost.modeling.default_hyperparams import DICTIONARY_HYPERPARAMS, HYPERPARAMS_KEY
from roost.modeling.runtimes.mlp import init_risk_mlp
from roost.protocol.round.formats.model import Model
from roost.protocol.round.model_types.registry import DEFAULT_ARCHITECTURE, find_model_type
from roost.tables import PublicColumns, Schema
from roost.tables.public_columns import COLUMNS_KEY, DataDictionary
from roost.wire.notes import NoteCallback

_Connect = Callable[[], AbstractContextManager[BrokerConnection]]
MeasureScaling = Callable[
    [_Connect, Schema, DataDictionary, NoteCallback, str | None, Sequence[str]], Schema
]
"""The type of `roost.stats.scaling.measure_scaling`, which is built on this package."""

MIDPOINTS_NOTICE: Final = (
    "the model is scaled by the dictionary's ranges, so a blank counts as the middle of the "
    "allowed range, which can distort risks"
)


def check_scaling_options(architecture: str, *, midpoints: bool, selects_tables: bool) -> None:
    """Raise `UsageError` if a dataset or devices are selected although no device is asked."""
    model_type = find_model_type(architecture)
    if not model_type.scales_inputs and (midpoints or selects_tables):
        raise UsageError(
            f"{model_type.title} need no means; omit --dataset, --on and --midpoints (in Python, "
            "`data`, `participants` and `midpoints`)"
        )
    if midpoints and selects_tables:
        raise UsageError(
            "--midpoints asks no device; omit --dataset and --on (in Python, `data` and "
            "`participants`)"
        )


def model_from_dictionary(
    dictionary: DataDictionary,
    columns: PublicColumns,
    schema: Schema,
    hidden: Sequence[int],
    seed: int,
    architecture: str = DEFAULT_ARCHITECTURE,
) -> Model:
    """Build an untrained model. `schema` is that of `columns`, with any measured scaling."""
    if not find_model_type(architecture).has_dense_layers:
        model = model_from_schema(schema, (), seed, dictionary, architecture=architecture)
        return with_public_columns(model, columns)
    if gives_risk(schema) and not hidden:
        schema = require_categories(schema)
    model = model_from_schema(schema, hidden, seed, dictionary, architecture=architecture)
    if gives_risk(schema) and hidden:
        model = replace(model, tensors=init_risk_mlp(schema, hidden, seed))
    metadata = {COLUMNS_KEY: columns.to_json(), HYPERPARAMS_KEY: json.dumps(DICTIONARY_HYPERPARAMS)}
    return replace(model, metadata={**model.metadata, **metadata})


def gives_risk(schema: Schema) -> bool:
    """Return whether a model predicts one of two classes."""
    return len(schema.output.classes) == 2  # noqa: PLR2004


def require_categories(schema: Schema) -> Schema:
    """Mark the categories of a linear classifier as required, since it has no constant neuron."""
    inputs = (replace(c, required=True) if len(c.words) > 1 else c for c in schema.inputs)
    return replace(schema, inputs=tuple(inputs))
