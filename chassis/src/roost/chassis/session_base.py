"""What every MQTT session has, whoever runs its connection: a thread of paho, or an event loop."""

import threading
from collections.abc import Callable, Sequence

from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.incoming import Subscribe, Subscriptions, Unsubscribe, several
from roost.chassis.ports import Handler


class SessionBase:
    """Whether there is a connection, who hears of that, and the subscriptions that outlast it.

    Attributes:
        generation: Counts the connections from 1.
        on_connected: Hears the number of each new connection, before its first message.
        on_disconnected: Hears that it was lost.
        on_fatal: Hears why there is no point in going on.
    """

    def __init__(self, subscribe: Subscribe, unsubscribe: Unsubscribe) -> None:
        """Tell the broker of subscriptions by these functions."""
        self._subscriptions = Subscriptions(subscribe, unsubscribe)
        self._connected = threading.Event()
        self.generation = 0
        self.on_connected: Callable[[int], None] = lambda _generation: None
        self.on_disconnected: Callable[[], None] = lambda: None
        self.on_fatal: Callable[[str], None] = lambda _reason: None

    @property
    def connected(self) -> bool:
        """Whether the broker has accepted the present connection."""
        return self._connected.is_set()

    def wait_connected(self, timeout_s: float) -> bool:
        """Wait until connected; False when the time ended first."""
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
            topic_filters: Without the prefix; several go in one packet.
            handler: Called for each message; must acknowledge it, now or later.
            retained: False: the broker's retained messages are not wanted.
            as_published: Keep the retain flag of messages that are sent now, too. Otherwise
                the flag means: not sent now, but kept by the broker.
            queued: False: what comes while this side is away is not wanted later.
            once: True: retained messages are wanted only if the broker's session is new to this.
        """
        options = SubscribeOptions(
            qos=int(queued),
            retainHandling=int(once) if retained else 2,
            retainAsPublished=as_published,
        )
        self._subscriptions.add(several(topic_filters), handler, options)

    def unsubscribe(self, topic_filters: str | Sequence[str]) -> None:
        """End subscriptions; while disconnected it is remembered."""
        self._subscriptions.remove(several(topic_filters))
