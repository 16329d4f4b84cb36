"""Building a model from a data dictionary's names and codes, and the data's numbers (DICT-046)."""

import json
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray
from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.service_faults import Notify
from roost.client.tabular.model_builder import model_from_schema, with_public_columns
from roost.modeling.architectures import init_mlp
from roost.modeling.default_hyperparams import (
    DICTIONARY_HYPERPARAMS,
    FEDAVG_KEY,
    HYPERPARAMS_KEY,
    RISK_HYPERPARAMS,
)
from roost.protocol.round.formats.model import Model
from roost.protocol.round.model_types.registry import DEFAULT_ARCHITECTURE, find_model_type
from roost.tables import PublicColumns, Schema
from roost.tables.public_columns import COLUMNS_KEY, DataDictionary
from roost.tables.schemas.schema import SchemaSource

_Connect = Callable[[], AbstractContextManager[BrokerConnection]]
MeasureScaling = Callable[
    [_Connect, Schema, DataDictionary, Notify, str | None, Sequence[str]], Schema
]
"""The type of `roost.stats.scaling.measure_scaling`, which is built on this package."""

MIDPOINTS_NOTICE: Final = (
    "the model is scaled by the dictionary's ranges, so a blank counts as the middle of the "
    "allowed range, which can distort risks"
)
_MAX_FULL_BATCH_WIDTH: Final = 400
"""The floats per row with which a full batch takes 100 MiB of the guest's 256."""
_INTERCEPT_ACTIVATION: Final = 3.0
"""Makes the intercept train 1 + 3² times as fast. A larger value makes the mean risk swing."""
_OUTPUT_GAIN: Final = 0.25
"""Slows the earlier layers until the intercept has been fitted."""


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
    has_midpoints = schema.source is not SchemaSource.SECURE_SUM and any(
        column.kind != "words" for column in schema.inputs
    )
    is_small = schema.sizes[0] + 2 * sum(hidden) <= _MAX_FULL_BATCH_WIDTH
    gives_risks = gives_risk(schema) and is_small and not has_midpoints
    defaults = (
        {**DICTIONARY_HYPERPARAMS, FEDAVG_KEY: RISK_HYPERPARAMS}
        if gives_risks
        else DICTIONARY_HYPERPARAMS
    )
    metadata = {COLUMNS_KEY: columns.to_json(), HYPERPARAMS_KEY: json.dumps(defaults)}
    return replace(model, metadata={**model.metadata, **metadata})


def gives_risk(schema: Schema) -> bool:
    """Return whether a model predicts one of two classes."""
    return len(schema.output.classes) == 2  # noqa: PLR2004


def init_risk_mlp(
    schema: Schema, hidden: Sequence[int], seed: int
) -> dict[str, NDArray[np.float32]]:
    """Create a two-class MLP in which each column's one-hot weights have a zero mean.

    A blank category is the all-zero one-hot vector. If the training rows have no blanks, a column's
    weights receive the gradient of the bias, so they absorb part of the intercept, which a blank
    then lacks. For a rare outcome, that multiplies the risk. A constant neuron in the last hidden
    layer therefore fits the intercept before those weights can.
    """
    inputs, outputs = schema.sizes
    tensors, start, last = init_mlp([inputs, *hidden, outputs], seed), 0, len(hidden)
    for column in schema.inputs:
        if column.width > 1:
            weights = tensors["layers.0.weight"][:, start : start + column.width]
            weights -= weights.mean(axis=1, keepdims=True)
        start += column.width
    tensors[f"layers.{last - 1}.weight"][0] = 0
    tensors[f"layers.{last - 1}.bias"][0] = _INTERCEPT_ACTIVATION
    tensors[f"layers.{last}.weight"] *= _OUTPUT_GAIN
    if hidden[-1] > 1:  # A lone neuron needs its output weights to receive a gradient.
        tensors[f"layers.{last}.weight"][:, 0] = 0
    return tensors


def require_categories(schema: Schema) -> Schema:
    """Mark the categories of a linear classifier as required, since it has no constant neuron."""
    inputs = (replace(c, required=True) if len(c.words) > 1 else c for c in schema.inputs)
    return replace(schema, inputs=tuple(inputs))
