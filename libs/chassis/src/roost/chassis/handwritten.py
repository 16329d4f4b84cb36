"""Decoding of requests that a person may have typed, for the adapters of all services."""

from typing import TypeVar

from roost.chassis.logs import get_logger
from roost.wire.message import Message

RequestT = TypeVar("RequestT", bound=Message)


def decode_request(kind: type[RequestT], payload: bytes) -> RequestT:
    """Decode a request, and log its unknown fields.

    Raises:
        RejectedError: If the request is invalid or has a misspelled field.
    """
    request, ignored = kind.decode_handwritten(payload)
    if ignored:
        get_logger().warning("request.fields_ignored", request=kind.__name__, fields=ignored)
    return request
