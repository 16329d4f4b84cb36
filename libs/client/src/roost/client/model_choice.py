"""Deciding which type of model a request trains, and under which model name."""

from typing import Final, Literal, TypeAlias

from roost.client.errors import UsageError
from roost.client.model_download import fetch_header
from roost.client.models import find_newest_trusted_version
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.partial_request import PartialRequest
from roost.client.state.queries import model_index
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, ModelIndex
from roost.protocol.round.model_types.base import ModelType
from roost.protocol.round.model_types.registry import (
    find_model_type,
    table_architectures,
    type_of_version,
)
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.tables.public_columns import COLUMNS_KEY

TableArchitecture: TypeAlias = Literal["mlp", "trees"]
_FETCH_TIMEOUT_S: Final = 60.0


def check_architecture(architecture: object) -> None:
    """Raise `UsageError` unless Roost can build this kind of model for a table."""
    if architecture not in table_architectures():
        choices = " or ".join(map(repr, table_architectures()))
        raise UsageError(f"the architecture must be {choices}, got {architecture!r}")


def check_masked_sum_size(sum_of: object) -> None:
    """Raise `UsageError` for a sum size that only boosted trees accept."""
    if isinstance(sum_of, int) and sum_of < MIN_SUM_DEVICES:
        raise UsageError(
            f"--sum-of (`sum_of`) must be at least {MIN_SUM_DEVICES}, got {sum_of}; only boosted "
            "trees (--arch trees) accept fewer devices"
        )


def resolve_architecture(
    wire: BrokerConnection, given: PartialRequest, tell: Notify
) -> PartialRequest:
    """Return a request that has an `architecture` only if its type is fitted, as trees are.

    Without an architecture, the model decides. If the model named like the dataset is of another
    type, the request moves to `DATASET-ARCHITECTURE`.

    Raises:
        UsageError: If the architecture is unknown, or contradicts a model that the user named.
    """
    request, wanted = given.replace(architecture=None), given.architecture
    if wanted is None and given.project:
        return request  # Its model is named after the project.
    model = given.model_uri or given.data or DEFAULT_MODEL_NAME
    index = model_index(wire) or ModelIndex()
    stored = _find_type(index, model)
    if wanted is not None:
        check_architecture(wanted)
    model_type = stored if wanted is None else find_model_type(wanted)
    if stored and model_type and _excludes(stored, model_type):
        name = model_name(unquantized_topic(model)) if "/" in model else model
        other = f"{name}-{wanted}"
        conflict = f"the model {name} " + (
            f"has {stored.title}" if stored.is_fitted else f"does not have {model_type.title}"
        )
        is_taken = _excludes(_find_type(index, other) or model_type, model_type)
        if given.model_uri or not given.data or is_taken:
            raise UsageError(
                f"{conflict}, and its architecture cannot change; omit --arch to continue it, or "
                f"train a new model with --dataset {given.data or 'NAME'} --arch {wanted} "
                f"--model {'NEW_NAME' if is_taken else other}"
            )
        if other not in index.models and _has_public_columns(wire, name):
            raise UsageError(
                f"{conflict}, and was built from a dictionary or a sample; repeat its `roost model "
                f"init` with `--arch {wanted} --model {other}`, and then this command"
            )
        tell(f"{conflict}, so this experiment trains {other}")
        request = request.replace(model_uri=other)
    if model_type and model_type.is_fitted:
        return request.replace(architecture=model_type.name)
    return request


def _has_public_columns(wire: BrokerConnection, name: str) -> bool:
    """Return whether a model's author chose its columns, which a query would not reproduce."""
    version = find_newest_trusted_version(wire, name)
    return COLUMNS_KEY in fetch_header(wire, version, _FETCH_TIMEOUT_S).metadata


def _excludes(stored: ModelType, wanted: ModelType) -> bool:
    """Return whether a model contradicts `--arch`. A detector or a graph passes for a network."""
    return stored is not wanted and (stored.is_table_choice or wanted.is_fitted)


def _find_type(index: ModelIndex, model: str) -> ModelType | None:
    """Return the type of a model, given by name or topic; None if it does not exist."""
    if "/" in model:
        version = index.find(unquantized_topic(model))
    else:
        line = index.models.get(model)
        version = line.versions[-1] if line and line.versions else None
    return None if version is None else type_of_version(version)
