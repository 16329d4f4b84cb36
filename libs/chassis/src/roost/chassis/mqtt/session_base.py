"""The base class for MQTT sessions, whether driven by paho's thread or an event loop."""

import threading
from collections.abc import Callable, Sequence
from typing import Final

from paho.mqtt.properties import Properties
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.mqtt.incoming import Subscribe, Subscriptions, Unsubscribe, as_filter_list
from roost.chassis.mqtt.redacted_copies import RedactedCopyReader
from roost.chassis.ports import Handler

_NO_RETAINED: Final = SubscribeOptions(retainHandling=SubscribeOptions.RETAIN_DO_NOT_SEND)


class SessionBase:
    """Connection state, its callbacks, and subscriptions that survive reconnects.

    Attributes:
        generation: The number of the current connection, starting at 1.
        on_connected: Called with each new connection's number, before its first message.
        on_disconnected: Called when the connection is lost.
        on_fatal: Called with the reason for an unrecoverable fault.
        copy_reader: Substitutes redacted copies for states; by default, for none.
        is_command: Whether the session follows the rules for commands (WIRE-083, WIRE-084).
    """

    def __init__(self, subscribe: Subscribe, unsubscribe: Unsubscribe) -> None:
        """Store the functions that send SUBSCRIBE and UNSUBSCRIBE packets."""
        self._subscribe_packet, self._unsubscribe_packet = subscribe, unsubscribe
        self._held: set[str] = set()
        self._subscriptions = Subscriptions(self._subscribe_tracked, self._unsubscribe_held)
        self._connected = threading.Event()
        self.generation = 0
        self.is_command = False
        self.copy_reader = RedactedCopyReader()
        self.on_connected: Callable[[int], None] = lambda _generation: None
        self.on_disconnected: Callable[[], None] = lambda: None
        self.on_fatal: Callable[[str], None] = lambda _reason: None

    @property
    def connected(self) -> bool:
        """Whether the broker has accepted the current connection."""
        return self._connected.is_set()

    def wait_connected(self, timeout_s: float) -> bool:
        """Wait until connected. Return False on timeout."""
        return self._connected.wait(timeout_s)

    def subscribe(
        self,
        topic_filters: str | Sequence[str],
        handler: Handler,
        *,
        retained: bool = True,
        as_published: bool = False,
        queued: bool = True,
        once: bool = False,
    ) -> None:
        """Subscribe now and after every reconnect.

        Args:
            topic_filters: Filters without the prefix. Several are sent in one packet.
            handler: Called for each message, which it must acknowledge now or later.
            retained: Whether to receive the broker's retained messages.
            as_published: Whether live messages keep their retain flag. Otherwise the flag is set
                only on messages from the broker's retained store.
            queued: Whether the broker queues messages while the client is offline.
            once: Whether to receive retained messages only if the subscription is new.
        """
        options = SubscribeOptions(
            qos=int(queued),
            retainHandling=int(once) if retained else 2,
            retainAsPublished=as_published,
        )
        self._subscriptions.add(as_filter_list(topic_filters), handler, options)

    def unsubscribe(self, topic_filters: str | Sequence[str]) -> None:
        """Remove subscriptions, after the next connect if currently disconnected."""
        self._subscriptions.remove(as_filter_list(topic_filters))

    def wait_subscribed(self, timeout_s: float, topic_filter: str | None = None) -> bool:
        """Wait until the broker acknowledges the subscription changes so far; False on timeout.

        This returns immediately while disconnected, because the next connection sends them first.
        Do not call it on the network thread. With ``topic_filter``, it waits only for the
        subscription to that filter, so that polling ends while other threads keep subscribing.
        """
        return self._subscriptions.wait_acknowledged(timeout_s, topic_filter)

    def _resubscribe(self, connack: Properties | None = None) -> set[int]:
        """Send all subscription changes on a new connection; return the SUBSCRIBE packets' IDs."""
        self._held.clear()
        if self.is_command:
            # Lingering needs retained messages for a repeated subscription. It is limited to
            # brokers that announce a Receive Maximum, as Mosquitto and the embedded broker do.
            self._subscriptions.use_for_commands(lingers=hasattr(connack, "ReceiveMaximum"))
        return self._subscriptions.opened()

    def _subscribe_tracked(self, filters: list[tuple[str, SubscribeOptions]]) -> int | None:
        copies = [
            (copy, options)
            for name, options in filters
            for copy in self.copy_reader.filters_for_copies(name)
        ]
        if copies:  # Their SUBACK is ignored, because the broker may deny them.
            self._subscribe_packet(copies)
        self._held.update(name for name, _ in filters)
        return self._subscribe_packet(filters)

    def _unsubscribe_held(self, names: list[str]) -> int | None:
        """Unsubscribe, first subscribing to any filter that the session may not hold (WIRE-027).

        ejabberd counts each filter's subscribers, and decrements that count on every UNSUBSCRIBE.
        One too many cancels another client's subscription.
        """
        held = (name for name in names if name in self._held)
        if copies := [copy for name in held for copy in self.copy_reader.filters_for_copies(name)]:
            self._unsubscribe_packet(copies)
        if uncertain := [name for name in names if name not in self._held]:
            self._subscribe_packet([(name, _NO_RETAINED) for name in uncertain])
        self._held.difference_update(names)
        return self._unsubscribe_packet(names)
