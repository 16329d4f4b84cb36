"""Decoding of incoming MQTT requests into core events."""

from collections.abc import Callable
from typing import Any

from roost.agent.requests import REQUEST_DECODERS
from roost.chassis.handwritten import decode_request
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.core.events import DrainRequested, MarkedOffline
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.proplet_requests import DrainProplet, StartTask
from roost.wire.refusal import BAD_TOPIC, RETAINED_REQUEST, RejectedError


def subscriptions(proplet_id: str) -> list[str]:
    """Return the topic filters for requests addressed to one proplet."""
    return [row.filter.replace("+", proplet_id, 1) for row in (*REQUEST_DECODERS, topics.DRAIN)]


def own_presence_topic(proplet_id: str) -> str:
    """Return the topic of this proplet's own presence."""
    return topics.PRESENCE.format(proplet_id=proplet_id)


def decode(
    received: ReceivedMessage,
    at: float,
    offer_follow_up: Callable[[str, StartTask], Any] = lambda _task_id, _request: None,
) -> Any:
    """Decode a request, or a message on this proplet's presence topic, into an event.

    A follow-up is passed to `offer_follow_up` with the id of its task, which returns any event.

    Raises:
        RejectedError: If the request is retained, is malformed, or has an invalid id in its topic.
    """
    if topics.PRESENCE.match(received.topic) is not None:
        return _presence(received, at)
    if received.retain:
        raise RejectedError(
            RETAINED_REQUEST, f"the request on {received.topic} is a retained message"
        )
    if topics.DRAIN.match(received.topic) is not None:
        return DrainRequested(at, decode_request(DrainProplet, received.payload).drain)
    if b'"follow_up"' in received.payload and (ids := topics.START.match(received.topic)):
        request = StartTask.decode(received.payload)
        if request.follow_up is not None:
            return offer_follow_up(ids["task_id"], request)
    for row, read in REQUEST_DECODERS.items():
        ids = row.match(received.topic)
        if ids is not None:
            return read(received.payload, at, ids["task_id"], "")
    raise RejectedError(BAD_TOPIC, f"{received.topic} is not a request topic")


def _presence(received: ReceivedMessage, at: float) -> MarkedOffline | None:
    """Detect that this proplet's own MQTT last will has just been published.

    Retained messages are ignored, because each connect replaces them.
    """
    if received.retain or not received.payload:
        return None
    online = Presence.decode(received.payload).status is PresenceStatus.ONLINE
    return None if online else MarkedOffline(at)
