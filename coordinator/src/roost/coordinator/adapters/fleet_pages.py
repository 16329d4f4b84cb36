"""Completion of the coordinator's view of a large fleet from the manager's pages (TASK-275)."""

from collections.abc import Callable
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.message_decoding import Decoder
from roost.coordinator.core.events import FleetPageRead
from roost.protocol.task.fleet import FleetDirectory, FleetPage
from roost.protocol.task.fleet_follower import FleetFollower
from roost.protocol.task.topics import FLEET_DIRECTORY, FLEET_PAGE, FLEET_QUERY

_QUERY: Final = FLEET_QUERY.format(client="coordinator")
_QUERY_EXPIRY_S: Final = 60.0
FLEET_TOPICS: Final = (FLEET_DIRECTORY.template, FLEET_PAGE.format(client="coordinator"))


class FleetPageDecoder:
    """A decoder that also follows the manager's directory of proplets."""

    def __init__(self, decode: Decoder, publish: Callable[[Publish], None], nonce: str) -> None:
        """Wrap the decoder of all other messages. `nonce` is unique to this process."""
        self._decode, self._publish, self._follower = decode, publish, FleetFollower(nonce)

    def __call__(self, received: ReceivedMessage, at: float) -> Any:
        """Return the event for a message, or None if the message is irrelevant."""
        follower = self._follower
        if received.topic not in FLEET_TOPICS:
            follower.on_message(received.topic, received.payload)
            return self._decode(received, at)
        if not received.payload:
            return None
        payloads: dict[str, bytes] = {}
        is_announcement = received.topic == FLEET_DIRECTORY.template
        if is_announcement:
            query = follower.on_directory(FleetDirectory.decode(received.payload), at)
        else:
            payloads, query = follower.on_page(FleetPage.decode(received.payload), at)
        if query is not None:
            self._publish(Publish(_QUERY, query.encode(), expiry_s=_QUERY_EXPIRY_S))
        if is_announcement and not received.retain:
            return None  # Only answers extend the wait, because an ACL may deny the queries.
        events = (
            self._decode(ReceivedMessage(*item, retain=True), at) for item in payloads.items()
        )
        return FleetPageRead(at, tuple(filter(None, events)), follower.is_listing)
