"""Deleting models, and retaining a version in the broker for clients that cannot request it."""

from collections.abc import Sequence

from pydantic import ValidationError
from roost.client.errors import NotFound, RoostError, UsageError
from roost.client.ids import generate_id
from roost.client.mqtt.connection import BrokerConnection, await_state
from roost.client.state.queries import model_index
from roost.protocol.round.messages import (
    ModelAction,
    ModelIndex,
    ModelRequest,
    ModelRequestOutcome,
    ModelVersion,
)
from roost.protocol.round.refusals import UNKNOWN_VERSION
from roost.protocol.round.topics import MODEL, MODEL_INDEX, MODEL_PUBLISH
from roost.wire.message import summarize_validation_error


def delete_model(
    connection: BrokerConnection, name: str, versions: Sequence[int] | None, timeout_s: float
) -> ModelRequestOutcome:
    """Delete the given versions of a model, or with None the whole model.

    Raises:
        UsageError: If the name or a version number is invalid.
        NotFound: If there is no such model or version.
        RoostError: If a version is in use, or the model server predates this request.
        WaitTimeoutError: If no model server responds.
    """
    numbers = None if versions is None else tuple(versions)
    return _request(connection, timeout_s, action=ModelAction.DELETE, name=name, versions=numbers)


def retain_version(
    connection: BrokerConnection, version: ModelVersion, seconds: float, timeout_s: float
) -> ModelRequestOutcome:
    """Have the broker retain a version's chunks for some seconds. See `delete_model` for errors."""
    return _request(
        connection,
        timeout_s,
        action=ModelAction.RETAIN,
        name=(MODEL.match(version.topic) or {}).get("name"),
        versions=(version.version,),
        seconds=seconds,
    )


def _request(
    connection: BrokerConnection, timeout_s: float, **fields: object
) -> ModelRequestOutcome:
    """Send a request to the model server, and wait for its outcome in the model index."""
    try:
        request = ModelRequest.model_validate({"request_id": generate_id("model"), **fields})
    except ValidationError as error:
        raise UsageError(summarize_validation_error(error)) from None
    index = model_index(connection)
    if index is not None and not index.on_demand:
        raise RoostError(
            f"cannot {request.action} {request.name}: the model server runs an earlier release, "
            "which retains all versions and cannot delete them; upgrade Roost on the server"
        )

    def outcomes(index: ModelIndex) -> list[ModelRequestOutcome]:
        return [entry for entry in index.requests or () if entry.request_id == request.request_id]

    connection.subscribe(MODEL_INDEX.template)
    connection.publish(MODEL_PUBLISH.template, request, expiry_s=max(1.0, timeout_s))
    index = await_state(
        connection,
        MODEL_INDEX,
        ModelIndex,
        lambda index: bool(outcomes(index)),
        timeout_s,
        "the model server has not responded; is it running?",
    )
    (outcome,) = outcomes(index)
    if outcome.reason is not None:
        error_type = NotFound if outcome.code == UNKNOWN_VERSION.code else RoostError
        raise error_type(outcome.reason, code=outcome.code)
    return outcome
