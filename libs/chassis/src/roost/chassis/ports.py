"""The connection interface for the runner and transfers. See ``mqtt.session``."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol, TypeAlias

from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage

SUBSCRIBE_TIMEOUT_S: Final = 10.0
"""How long a service waits for the broker to acknowledge a subscription."""

PublishCallback: TypeAlias = Callable[[str | None], None]
"""A publish callback, called once: with None if the broker accepted the message or it expired
before it was sent, otherwise with an error message.
"""

Progress: TypeAlias = Callable[[int, int], None]
"""A callback for the bytes transferred so far and the total. It must not block or raise."""


@dataclass(frozen=True, slots=True)
class AckToken:
    """A handle for acknowledging one message, valid only on the connection that delivered it."""

    generation: int
    mid: int
    qos: int
    is_resent: bool = False


Handler: TypeAlias = Callable[[ReceivedMessage, AckToken], None]
"""A message callback, which must acknowledge the message now or later."""


class SessionPort(Protocol):
    """An MQTT connection that reconnects automatically."""

    on_connected: Callable[[int], None]
    on_disconnected: Callable[[], None]
    on_fatal: Callable[[str], None]
    client_id: str
    max_packet_bytes: int | None
    generation: int

    def start(self) -> None:
        """Open the connection, and keep it open until ``stop``."""

    def stop(self) -> None:
        """Close the connection."""

    @property
    def connected(self) -> bool:
        """Whether the broker has accepted the current connection."""

    def wait_connected(self, timeout_s: float) -> bool:
        """Wait until connected. Return False on timeout."""

    def subscribe(
        self,
        topic_filters: str | Sequence[str],
        handler: Handler,
        *,
        retained: bool = True,
        as_published: bool = False,
        queued: bool = True,
    ) -> None:
        """Subscribe now and after every reconnect."""

    def unsubscribe(self, topic_filters: str | Sequence[str]) -> None:
        """Remove subscriptions."""

    def wait_subscribed(self, timeout_s: float, topic_filter: str | None = None) -> bool:
        """Wait until the subscription changes so far are active; False on timeout (WIRE-029).

        With ``topic_filter``, wait only for the subscription to that filter.
        """

    def publish(self, message: Publish, done: PublishCallback | None = None) -> None:
        """Publish at QoS 1, and call ``done`` with the broker's response."""

    def too_large(self, message: Publish) -> str | None:
        """Return an error message if a message exceeds the broker's size limit, otherwise None."""

    def ack(self, token: AckToken) -> None:
        """Acknowledge a message."""
