"""Decoding of messages into events. An inline part is saved before its event is returned."""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from roost.chassis.received_message import ReceivedMessage
from roost.protocol.task.secure_sum.sums import (
    SUM_REQUEST_RETENTION_S,
    DeviceKeys,
    OrderSum,
    SumAgreed,
    SumOpened,
)
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import (
    KEYS,
    STATE,
    SUM_AGREED,
    SUM_DISCARD,
    SUM_OPENED,
    SUM_ORDER,
    SUM_PART,
    SUM_RESEND,
)
from roost.sum_server.adapters.masked_input_files import MaskedInputFiles
from roost.sum_server.core.events import (
    KeysPublished,
    MaskedInputOffered,
    MaskedInputSaved,
    SharesReceived,
    SignatureReceived,
    SumRequestCleared,
    SumRequested,
    TaskFinished,
    TotalDiscarded,
    TotalResendRequested,
)
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest
from roost.wire.refusal import RETAINED_REQUEST, RejectedError
from roost.wire.topic import Topic

SUBSCRIPTIONS: Final = (
    KEYS,
    STATE,
    SUM_ORDER,
    SUM_PART,
    SUM_AGREED,
    SUM_OPENED,
    SUM_RESEND,
    SUM_DISCARD,
)
_RETAINED: Final = tuple(row for row in SUBSCRIPTIONS if row.retained)

_MAX_MESSAGE_CHARS: Final = 1_000
_FINAL_STATUS: Final = re.compile(
    "|".join(f'"{status.value}"' for status in TaskStatus if status.final).encode()
)


class Decoder:
    """A callable that converts messages to events."""

    def __init__(self, files: MaskedInputFiles) -> None:
        """Create a decoder that saves incoming masked inputs in ``files``."""
        self._files = files

    def __call__(self, received: ReceivedMessage, at: float) -> Any:
        """Return the event for a message, or None to ignore it.

        Raises:
            RejectedError: If the message is malformed, or is a request that was published as
                retained.
        """
        if received.retain and not any(row.match(received.topic) for row in _RETAINED):
            raise RejectedError(
                RETAINED_REQUEST, f"the request on {received.topic} is a retained message"
            )
        for row, read in _READERS.items():
            if (ids := row.match(received.topic)) is not None:
                return read(received, at, *ids.values())
        if (ids := SUM_PART.match(received.topic)) is not None:
            return self._part(ids["sum_id"], ids["proplet_id"], received, at)
        return None

    def _part(self, sum_id: str, device: str, received: ReceivedMessage, at: float) -> Any:
        if received.content_type == MANIFEST_CONTENT_TYPE:
            return MaskedInputOffered(at, sum_id, device, Manifest.decode(received.payload))
        return MaskedInputSaved(at, sum_id, device, *self._files.save(received.payload))


def _task(received: ReceivedMessage, at: float, task_id: str) -> TaskFinished | None:
    if not _FINAL_STATUS.search(received.payload):  # Most states are of unfinished tasks.
        return None
    task = TaskState.decode(received.payload)
    succeeded, message = (
        task.state is TaskStatus.SUCCEEDED,
        (task.message or "")[:_MAX_MESSAGE_CHARS],
    )
    if not task.state.final:
        return None
    return TaskFinished(at, task_id, succeeded, message or None, task.state is TaskStatus.CANCELLED)


def _keys(received: ReceivedMessage, at: float, device: str) -> KeysPublished:
    return KeysPublished(
        at, device, DeviceKeys.decode(received.payload) if received.payload else None
    )


def _order(received: ReceivedMessage, at: float, sum_id: str) -> SumRequested | SumRequestCleared:
    if not received.payload:
        return SumRequestCleared(at, sum_id)
    request = OrderSum.decode(received.payload)
    if received.expiry_s is not None:  # The request may have waited at the broker.
        remaining_s = max(0.0, received.expiry_s - SUM_REQUEST_RETENTION_S)
        request = request.model_copy(update={"within_s": min(request.within_s, remaining_s)})
    return SumRequested(at, sum_id, request)


def _agreed(received: ReceivedMessage, at: float, sum_id: str, device: str) -> SignatureReceived:
    return SignatureReceived(at, sum_id, device, SumAgreed.decode(received.payload))


def _opened(received: ReceivedMessage, at: float, sum_id: str, device: str) -> SharesReceived:
    return SharesReceived(at, sum_id, device, SumOpened.decode(received.payload))


_READERS: Final[Mapping[Topic, Callable[..., Any]]] = {
    STATE: _task,
    KEYS: _keys,
    SUM_ORDER: _order,
    SUM_RESEND: lambda _received, at, sum_id: TotalResendRequested(at, sum_id),
    SUM_DISCARD: lambda _received, at, sum_id: TotalDiscarded(at, sum_id),
    SUM_AGREED: _agreed,
    SUM_OPENED: _opened,
}
