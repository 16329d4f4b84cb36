"""Logging of the unknown fields in requests to the manager (WIRE-011)."""

from collections.abc import Iterable
from typing import TypeVar

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.wire.message import Message

RequestT = TypeVar("RequestT", bound=Message)


def decode_request(changes: ManagerChanges, kind: type[RequestT], payload: bytes) -> RequestT:
    """Decode a request, and log its unknown fields.

    Raises:
        RejectedError: If the request is invalid or has a misspelled field.
    """
    request, ignored = kind.decode_handwritten(payload)
    if ignored:
        changes.emit(
            note("request.fields_ignored", "warning", request=kind.__name__, fields=ignored)
        )
    return request


def log_ignored_launch_fields(changes: ManagerChanges, key: str, fields: Iterable[str]) -> None:
    """Log each unknown field of a launch message."""
    for field in fields:
        text = f"the request's unknown field '{field}' is ignored"
        changes.emit(note("launch.field_ignored", "warning", task=key, why=text))
