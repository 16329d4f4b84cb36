"""The client side of a connection in virtual time, like ``roost.chassis.mqtt.session`` over paho.

A message is in flight until its PUBACK; after a reconnect it is sent again, in order, after the
subscriptions. All of it is memory: a killed process leaves nothing.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count
from random import Random

from roost.chassis.effects import Publish
from roost.chassis.mqtt.incoming import OrderedAcks, as_filter_list
from roost.chassis.ports import AckToken, Handler, PublishCallback
from roost.chassis.received_message import ReceivedMessage

from .broker import SimBroker, SubscriptionOptions, covers
from .scheduler import Scheduler

BACKOFF_S = (0.1, 2.0)
_LOOK_S = 0.25


@dataclass(slots=True)
class _Outgoing:
    message: Publish
    done: PublishCallback | None


class SimSession:
    """A connection that reconnects automatically."""

    max_packet_bytes: int | None = None

    def __init__(
        self,
        hub: Scheduler,
        broker: SimBroker,
        name: str,
        rng: Random,
        *,
        will: Publish | None = None,
        resends: bool = True,
        point: Callable[[str, str], None] = lambda _kind, _what: None,
        guard: Callable[[Callable[[], None]], None] = lambda call: call(),
    ) -> None:
        """Prepare.

        Args:
            hub: Virtual time.
            broker: Where to connect.
            name: Client id.
            rng: Source of delays.
            will: The last will.
            resends: Whether a connection begins with what the last one left unanswered.
            point: Called before whatever a crash may fall into.
            guard: Calls what handles a message, and sees to it when that is killed.
        """
        self.name = self.client_id = name
        self._hub, self._broker, self._rng, self._will = hub, broker, rng, will
        self._point, self._guard, self._resends = point, guard, resends
        self._filters: dict[str, tuple[Handler, SubscriptionOptions]] = {}
        self._earlier: dict[str, tuple[Handler, SubscriptionOptions]] = {}
        self._outgoing: dict[int, _Outgoing] = {}
        self._numbers = count(1)
        self._last_arrival = 0.0
        self._link = 0
        self._dead = self._started = False
        self._acks = OrderedAcks(self._send_ack)
        self.generation = 0
        self.connected = False
        self.on_connected: Callable[[int], None] = lambda _generation: None
        self.on_disconnected: Callable[[], None] = lambda: None
        self.on_fatal: Callable[[str], None] = lambda _reason: None

    def start(self) -> None:
        """Connect, and again whenever it is lost."""
        if self._started:
            return
        self._started = True
        self._hub.after(self._rng.uniform(0.001, 0.05), self._try)

    def _try(self) -> None:
        if self._dead or self.connected:
            return
        if not self._broker.up or self.name in self._broker.unreachable_from:
            self._hub.after(self._rng.uniform(*BACKOFF_S), self._try)
            return
        self._link = self._broker.connect(self, self._will)
        self.generation += 1
        self.connected = True
        self._last_arrival = 0.0
        self._acks.restart(self.generation)
        self._say(lambda link: self._broker.subscribe(self.name, link, self._wanted()))
        if not self._resends:
            self._outgoing.clear()
        for number in list(self._outgoing):
            self._transmit(number)
        self.on_connected(self.generation)

    def _wanted(self) -> list[tuple[str, SubscriptionOptions]]:
        return [(name, option) for name, (_, option) in self._filters.items()]

    def stop(self) -> None:
        """Disconnect cleanly."""
        self.kill()
        self._broker.disconnect(self.name)

    def kill(self) -> None:
        """Vanish with the process; the broker still gets what is under way, then the will."""
        self._dead = True
        if self.connected:
            self.connected = False
            link = self._link
            delay = max(self._last_arrival, self._hub.now)
            self._hub.at(delay, lambda: self._lost(link))

    def _lost(self, link: int) -> None:
        session = self._broker.subscribers.get(self.name)
        if session is not None and session.link == link and self._broker.up:
            self._broker.lose(self.name)

    def cut(self, link: int) -> None:
        """Lose the connection, and try again."""
        if not self.connected or link != self._link or self._dead:
            return
        self.connected = False
        self._hub.after(self._rng.uniform(*BACKOFF_S), self._try)
        self.on_disconnected()

    def wait_connected(self, timeout_s: float) -> bool:
        """Wait until connected; False when the time ended first."""
        until = self._hub.now + timeout_s
        while not self.connected and self._hub.now < until:
            self._hub.sleep(min(_LOOK_S, until - self._hub.now))
        return self.connected

    # -- subscriptions -------------------------------------------------------------------------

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
        option = SubscriptionOptions(retained, as_published, queued)
        wanted = [(name, option) for name in as_filter_list(topic_filters)]
        for name, _ in wanted:
            before = self._filters.get(name)
            if before is not None and before[0] != handler:
                self._earlier[name] = before
        self._filters.update({name: (handler, option) for name, _ in wanted})
        self._say(lambda link: self._broker.subscribe(self.name, link, wanted))

    def unsubscribe(self, topic_filters: str | Sequence[str]) -> None:
        """End subscriptions; whoever had a filter before has it again, as in ``Subscriptions``."""
        names = as_filter_list(topic_filters)
        again = {name: self._earlier.pop(name) for name in names if name in self._earlier}
        unwanted = [name for name in names if name not in again]
        for name in unwanted:
            self._filters.pop(name, None)
        self._filters.update(again)
        wanted = [(name, option) for name, (_, option) in again.items()]
        if wanted:
            self._say(lambda link: self._broker.subscribe(self.name, link, wanted))
        self._say(lambda link: self._broker.unsubscribe(self.name, link, unwanted))

    def wait_subscribed(self, _timeout_s: float, _topic_filter: str | None = None) -> bool:
        """Nothing is refused here."""
        return True

    def _say(self, packet: Callable[[int], None]) -> None:
        """Send a packet after all that were sent before."""
        if not self.connected or self._dead:
            return
        arrival = max(self._last_arrival, self._hub.now + self._delay())
        self._last_arrival = arrival
        link = self._link
        self._hub.at(arrival, lambda: packet(link))

    def _delay(self) -> float:
        weather = self._broker.weather
        delay = self._rng.uniform(*weather.base_s)
        if weather.late[0] and self._rng.random() < weather.late[0] / 2:
            delay += self._rng.uniform(0.0, weather.late[1])
        return delay

    # -- publishing ----------------------------------------------------------------------------

    def publish(self, message: Publish, done: PublishCallback | None = None) -> None:
        """Publish with QoS 1; while disconnected it waits in memory.

        Raises:
            ValueError: the topic is none; so does paho.
        """
        if {"+", "#"} & set(message.topic):
            raise ValueError(f"{message.topic!r} is no topic")
        self._point("publish", message.topic)
        number = next(self._numbers)
        self._outgoing[number] = _Outgoing(message, done)
        if self.connected:
            self._transmit(number)

    def too_large(self, _message: Publish) -> str | None:
        """This broker takes everything."""
        return None

    def _transmit(self, number: int) -> None:
        message = self._outgoing[number].message

        def arrive(link: int) -> None:
            if self._broker.publish(self.name, link, message):
                self._hub.after(self._delay(), lambda: self._acknowledged(number, link))

        self._say(arrive)

    def _acknowledged(self, number: int, link: int) -> None:
        if self._dead or not self.connected or link != self._link:
            return
        outgoing = self._outgoing.pop(number, None)
        if outgoing is not None and outgoing.done is not None:
            done = outgoing.done
            self._guard(lambda: done(None))

    # -- receiving -----------------------------------------------------------------------------

    def deliver(self, received: ReceivedMessage, mid: int, link: int) -> None:
        """Take a message of the broker in."""
        if self._dead or not self.connected or link != self._link:
            return
        self._acks.record_arrival(mid)
        handler = self._handler(received.topic)
        token = AckToken(self.generation, mid, 1)
        if handler is None:
            self._guard(lambda: self.ack(token))
        else:
            self._guard(lambda: handler(received, token))

    def _handler(self, topic: str) -> Handler | None:
        exact = self._filters.get(topic)
        if exact is not None:
            return exact[0]
        for topic_filter, (handler, _) in self._filters.items():
            if covers(topic_filter, topic):
                return handler
        return None

    def ack(self, token: AckToken) -> None:
        """Acknowledge a message; nothing happens if its connection is gone."""
        self._point("ack", "")
        self._acks.finish(token.generation, token.mid)

    def _send_ack(self, mid: int) -> None:
        self._say(lambda link: self._broker.puback(self.name, link, mid))
