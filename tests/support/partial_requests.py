"""Typed training requests for the tests of single steps, and of whole plans."""

from typing import Any

from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.partial_request import PartialRequest
from roost.client.state.service_faults import Notify
from roost.client.training_requests import parse_request, run_plan


def partial_request(fields: dict[str, Any]) -> PartialRequest:
    """Return the request with exactly these fields, as a step receives it."""
    return PartialRequest.model_validate(fields, strict=False)


def complete(
    wire: BrokerConnection, fields: dict[str, Any], tell: Notify | None = None
) -> PartialRequest:
    """Parse a request as the front ends do, run its plan, and return the completed request."""
    kind = "experiment" if "experiment_id" in fields else "round"
    return run_plan(wire, parse_request(kind, fields), 1, tell)
