"""The message with which the coordinator asks device owners for consent to an experiment."""

from pydantic import Field
from roost.protocol.round.messages import MAX_PARTICIPANTS
from roost.wire.ids import Id
from roost.wire.message import Message


class ConsentStart(Message):
    """Request to deliver one request for consent to devices (``fl/consents/start``)."""

    request_id: Id
    devices: tuple[Id, ...] = Field(max_length=MAX_PARTICIPANTS)
    request: str = Field(description="the task protocol's ConsentRequest, as JSON text")
