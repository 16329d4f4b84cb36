"""Converting the fields that a front end received to a typed request."""

from collections.abc import Mapping
from numbers import Integral
from typing import Any, Literal, TypeAlias

from pydantic import ValidationError
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client.model_choice import check_architecture
from roost.client.projects.packing import Project
from roost.client.requests.defaults import (
    PLACEHOLDERS,
    build_request,
    check_image_reference,
    parse_sample_size,
)
from roost.client.requests.differential_privacy import require_epsilon
from roost.client.requests.options import TrainingOptions
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.readiness_rule import parse_among
from roost.protocol.round.messages import MAX_RESERVE, EvaluationStart, ExperimentStart, RoundStart
from roost.wire.message import summarize_validation_error

RequestKind: TypeAlias = Literal["round", "experiment"]


def read_request(kind: RequestKind, fields: Mapping[str, Any]) -> PartialRequest:
    """Validate each field by itself, and resolve `program`. Unknown fields are dropped.

    Only a `Project` object counts as a project, so JSON cannot name a folder of the server.

    Raises:
        UsageError: If a value is invalid.
    """
    round_type = EvaluationStart if "measure_on" in fields else RoundStart
    message_type = round_type if kind == "round" else ExperimentStart
    given = {name: value for name, value in fields.items() if name in message_type.model_fields}
    own = _read_options(fields) | _read_wider_fields(given)
    rest = {name: value for name, value in given.items() if name not in own}
    message = build_request(message_type, PLACEHOLDERS | rest)
    if isinstance(project := fields.get("project"), Project):
        own["project"] = project
    values = own | {name: getattr(message, name) for name in rest}
    return _resolve_program(PartialRequest.model_construct(**values))


def _read_options(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the client's options, and the message's fields that the client resolves."""
    try:
        options = TrainingOptions.model_validate(fields)
    except ValidationError as error:
        raise UsageError(summarize_validation_error(error)) from None
    values = options.model_dump(exclude_unset=True, exclude={"hyperparams"})
    if values.get("task_wasm_image") == "":  # Otherwise it would count as not given.
        check_image_reference("")
    if "participants" in values:
        values["participants"] = tuple(options.participants)
    return values


def _read_wider_fields(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the fields that accept more than the message does, or have a better error."""
    values: dict[str, Any] = {}
    if "participants_per_round" in given:
        values["participants_per_round"] = parse_sample_size(given["participants_per_round"])
    if (epsilon := given.get("epsilon")) is not None:
        values["epsilon"] = require_epsilon(epsilon)
    if (among := given.get("among")) is not None:
        values["among"] = parse_among(among)
    if isinstance(size := given.get("sum_of"), Integral) and not isinstance(size, bool):
        values["sum_of"] = int(size)  # Its range depends on the model's type.
    if (architecture := given.get("architecture")) is not None:
        if not isinstance(architecture, str):
            check_architecture(architecture)
        values["architecture"] = architecture
    reserve = given.get("reserve")
    for name in (given.get("test_on"), *(reserve[:MAX_RESERVE] if type(reserve) is list else ())):
        if name is not None:
            require_id("proplet", name)
    return values


def _resolve_program(request: PartialRequest) -> PartialRequest:
    """Translate a request's `program` into the image and model fields that the coordinator reads.

    The program takes precedence over other images, and its name is the default model name.

    Raises:
        UsageError: If the program's name is invalid.
    """
    if request.program is None:
        return request
    images = f"program:{require_id('program', request.program)} {request.task_wasm_image}"
    model = request.model_uri or request.program
    return request.replace(program=None, model_uri=model, task_wasm_image=images.removesuffix(" "))
