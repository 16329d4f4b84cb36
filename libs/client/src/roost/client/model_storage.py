"""Requests to the model server: deleting, retaining and promoting versions, and protection."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from pydantic import ValidationError
from roost.chassis.received_message import ReceivedMessage
from roost.checkpoints.archive_names import is_archive_model
from roost.checkpoints.attachments import archive_model_of
from roost.client.errors import ForbiddenError, NotFound, RoostError, UsageError, WaitTimeoutError
from roost.client.ids import generate_id
from roost.client.model_download import fetch_header
from roost.client.models import find_version
from roost.client.mqtt.connection import BrokerConnection, decode_received, list_retained
from roost.client.state.queries import model_index
from roost.client.state.service_faults import FAULT_TOPICS, FaultTracker
from roost.client.state.serving_status import follows_model
from roost.protocol.round.messages import (
    ModelAction,
    ModelIndex,
    ModelRequest,
    ModelRequestOutcome,
    ModelVersion,
)
from roost.protocol.round.refusals import PROTECTED_MODEL, UNKNOWN_VERSION
from roost.protocol.round.topics import MODEL, MODEL_INDEX, MODEL_PUBLISH, model_name
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import STATE
from roost.wire.message import summarize_validation_error
from roost.wire.refusal import FORBIDDEN
from roost.wire.requester import analyst_name

_ERRORS: Final[Mapping[int | None, type[RoostError]]] = {
    UNKNOWN_VERSION.code: NotFound,
    FORBIDDEN.code: ForbiddenError,
    PROTECTED_MODEL.code: ForbiddenError,
}


def delete_model(
    connection: BrokerConnection, name: str, versions: Sequence[int] | None, timeout_s: float
) -> ModelRequestOutcome:
    """Delete the given versions of a model, or with None the whole model.

    The separate model that holds a whole model's attachments is deleted too, unless it is shared.

    Raises:
        UsageError: If the name or a version number is invalid.
        NotFound: If there is no such model or version.
        RoostError: If a version is in use.
        WaitTimeoutError: If no model server responds.
    """
    numbers = None if versions is None else tuple(versions)
    archive = None
    if versions is None:
        _refuse_served_model(connection, name)
        with suppress(RoostError):  # A model that cannot be read can still be deleted.
            archive = next(_archives_in_use(connection, timeout_s, name), None)
    outcome = _request(
        connection, timeout_s, action=ModelAction.DELETE, name=name, versions=numbers
    )
    with suppress(RoostError):  # If in doubt, keep the archive.
        if archive is not None and archive not in _archives_in_use(connection, timeout_s):
            _request(connection, timeout_s, action=ModelAction.DELETE, name=archive)
    return outcome


def _refuse_served_model(connection: BrokerConnection, name: str) -> None:
    services = sorted(
        {
            task.group or task.task_id
            for task in list_retained(connection, STATE, TaskState)
            if not task.state.final and follows_model(task, name)
        }
    )
    if services:
        commands = " and ".join(f"`roost task stop {service}`" for service in services)
        raise RoostError(
            f"cannot delete {name}: it is served by {', '.join(services)}; run {commands} first"
        )


def _archives_in_use(
    connection: BrokerConnection, timeout_s: float, only: str | None = None
) -> Iterator[str]:
    """Yield the archive models that hold the attachments of all models, or of `only` one."""
    models = (model_index(connection) or ModelIndex()).models
    if not any(map(is_archive_model, models)):
        return
    for name, line in models.items():
        if only in (None, name) and not is_archive_model(name) and line.versions:
            metadata = fetch_header(connection, line.versions[0], timeout_s).metadata
            if archive := archive_model_of(metadata):
                yield archive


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


def protect_model(
    connection: BrokerConnection, name: str, timeout_s: float, *, is_enabled: bool
) -> None:
    """Protect a model, or end its protection. See `delete_model` for errors."""
    action = ModelAction.PROTECT if is_enabled else ModelAction.UNPROTECT
    _request(connection, timeout_s, action=action, name=name)


def find_version_to_promote(connection: BrokerConnection, name: str, which: str) -> ModelVersion:
    """Look up a version like `find_version`, but do not accept a proposal by accident.

    Raises:
        RoostError: If `latest` or `best` is an analyst's proposal for a protected model.
    """
    version = find_version(connection, name, which)
    if (
        version.proposed_by
        and which in {"latest", "best"}
        and not analyst_name(connection.requester)
    ):
        model = model_name(version.topic)
        raise RoostError(
            f"the {which} version of the protected model {model} is a proposal by analyst "
            f"{version.proposed_by}; to accept it, run `roost model promote "
            f"{model}@{version.version}`"
        )
    return version


def promote_version(
    connection: BrokerConnection, version: ModelVersion, reason: str | None, timeout_s: float
) -> None:
    """Move a model's production alias to a version. See `delete_model` for errors."""
    _request(
        connection,
        timeout_s,
        action=ModelAction.PROMOTE,
        name=model_name(version.topic),
        versions=(version.version,),
        reason=reason,
    )


def _request(
    connection: BrokerConnection, timeout_s: float, **fields: object
) -> ModelRequestOutcome:
    """Send a request to the model server, and wait for its outcome in the model index."""
    try:
        request = ModelRequest.model_validate({"request_id": generate_id("model"), **fields})
    except ValidationError as error:
        raise UsageError(summarize_validation_error(error)) from None
    connection.subscribe(MODEL_INDEX.template, FAULT_TOPICS)
    connection.publish(MODEL_PUBLISH.template, request, expiry_s=max(1.0, timeout_s))
    outcome = _await_outcome(connection, request, timeout_s)
    if outcome.reason is not None:
        raise _ERRORS.get(outcome.code, RoostError)(outcome.reason, code=outcome.code)
    return outcome


def _await_outcome(
    connection: BrokerConnection, request: ModelRequest, timeout_s: float
) -> ModelRequestOutcome:
    """Wait for a request's outcome. A timeout names the model server's disk fault, if any."""
    faults = FaultTracker(MODEL_INDEX.writers)

    def outcomes(received: ReceivedMessage) -> list[ModelRequestOutcome]:
        faults.record(received)
        index = decode_received(MODEL_INDEX, received, ModelIndex) or ModelIndex()
        return [outcome] if (outcome := index.find_outcome(request.request_id)) else []

    silence = "the model server has not responded; is it running?"
    try:
        answer = connection.await_message(lambda m: bool(outcomes(m)), timeout_s, silence)
    except WaitTimeoutError:
        if not str(faults):
            raise
        raise WaitTimeoutError(
            f"cannot {request.action} {request.name} yet: {faults}. A few MB are enough to record "
            "the request, which the model server may then still carry out",
            timeout_s=timeout_s,
        ) from None
    return outcomes(answer)[0]
