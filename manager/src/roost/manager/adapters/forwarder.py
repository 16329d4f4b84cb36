"""Verbatim message forwarding over a dedicated connection.

Forwards bypass the runner, so nothing is stored. A message is acknowledged only after the broker
has acknowledged all its copies, so the broker redelivers it after any interruption. The connection
must therefore not resend unacknowledged copies after a reconnect, or they would arrive twice.

Messages are handled entirely on the connection's network thread: manual acknowledgement combined
with a bounded queue between threads would deadlock.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.logs import get_logger
from roost.chassis.mqtt.client import SEND_MAXIMUM
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import SUBSCRIBE_TIMEOUT_S, AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters.forward_queue import ForwardQueue
from roost.manager.core.bindings.forwarding import ForwardingTable, forwarded_copy
from roost.protocol.task.refusals import FORWARD_TOO_LARGE

CLIENT_ID: Final = "manager-fwd"
FORWARD_REFUSED: Final = "forward_refused"
FORWARD_FAILED: Final = "forward_failed"
_DISCONNECTED: Final = "the forwarding connection is not connected to the broker"

Dropped = Callable[[str, str], None]
"""Callback that receives the reason code and description of each failed forward."""


@dataclass(slots=True)
class _Delivery:
    """An incoming message whose forwarded copies are not all acknowledged yet."""

    token: AckToken
    topic: str
    left: int = 0


class Forwarder:
    """An MQTT client that republishes messages according to the active forward rules."""

    def __init__(self, session: Session, dropped: Dropped, folder: Path | None = None) -> None:
        """Create the forwarder; ``start`` connects it.

        Args:
            session: A connection that does not resend. It must be separate from the manager's,
                because brokers may derive the client id from it.
            dropped: Called for each message that could not be forwarded.
            folder: Directory for queued messages that do not fit in memory.
        """
        self._session, self._dropped = session, dropped
        self._log = get_logger(client_id=CLIENT_ID)
        self._plan = ForwardingTable()
        self._in_flight = 0
        self._backlog: ForwardQueue[_Delivery] = ForwardQueue(folder)
        self._refusal: str | None = None
        self._forbidden: list[str] = []
        session.on_connected = self._begin
        session.on_refused = self._refused
        session.on_forbidden = lambda topic, reason: self._forbidden.append(
            f"the broker rejected the subscription to {topic}: {reason}"
        )

    def start(self) -> None:
        """Connect, and stay connected until ``stop``."""
        self._session.start()

    def stop(self) -> None:
        """Close the connection; the broker queues messages until the next one."""
        self._session.stop()

    @property
    def problem(self) -> str | None:
        """The reason that forwarding is down, or None if it is connected."""
        return None if self._session.connected else self._refusal or _DISCONNECTED

    def apply(self, pairs: Iterable[tuple[str, str]], gone: Iterable[str] = ()) -> str | None:
        """Replace the active forward rules.

        Args:
            pairs: Source filter and destination of each rule, without the prefix.
            gone: Obsolete filters that an earlier process left in the broker's session.

        Returns:
            An error message, or None. If disconnected, the rules apply on the next connection.
        """
        before, self._plan = self._plan.sources, ForwardingTable(pairs)
        wanted = self._plan.sources
        self._forbidden.clear()
        if old := sorted({*before, *gone} - {*wanted}):
            self._session.unsubscribe(old)
        if new := [source for source in wanted if source not in before]:
            self._session.subscribe(new, self._take, retained=False)
        if not self._session.wait_subscribed(SUBSCRIBE_TIMEOUT_S):
            return "timed out waiting for the broker to acknowledge the forwarding subscriptions"
        return next(iter(self._forbidden), None)

    def _begin(self, _generation: int) -> None:
        """Reset the forwarder for a new connection; the broker redelivers pending messages."""
        self._refusal = None
        self._in_flight = 0
        self._backlog.clear()

    def _refused(self, reason: str) -> None:
        self._refusal = (
            "the broker refuses the forwarding connection of user "
            f"'{self._session.username}': {reason}; "
            "check ROOST_FORWARDER_USERNAME and ROOST_FORWARDER_PASSWORD"
        )

    def _take(self, received: ReceivedMessage, token: AckToken) -> None:
        """Forward a message. On failure, drop and report it instead of retrying forever."""
        delivery = _Delivery(token, received.topic)
        try:
            self._forward(received, delivery)
        except Exception as error:  # noqa: BLE001 - no failure may cause endless redelivery
            self._log.exception("forward.set_aside")
            self._dropped(FORWARD_FAILED, repr(error))
            delivery.left = 0  # copies still in flight must not acknowledge it again
            self._session.ack(token)

    def _forward(self, received: ReceivedMessage, delivery: _Delivery) -> None:
        targets = () if received.retain else self._plan.targets(received.topic)
        if not targets:
            self._log.debug("forward.unmatched", topic=received.topic, retain=received.retain)
            self._session.ack(delivery.token)
        delivery.left = len(targets)
        for to in targets:
            copy = forwarded_copy(received, to)
            problem = self._session.too_large(copy)
            if problem is not None:
                fix = FORWARD_TOO_LARGE.cure
                self._drop(FORWARD_TOO_LARGE.name, delivery, f"{problem} once forwarded. {fix}")
            elif self._has_room and not self._backlog:
                self._send(copy, delivery)
            else:
                self._backlog.put(copy, delivery)

    @property
    def _has_room(self) -> bool:
        """Whether the connection can send another message without buffering it in memory."""
        return self._in_flight < SEND_MAXIMUM

    def _send(self, copy: Publish, delivery: _Delivery) -> None:
        self._in_flight += 1
        try:
            self._session.publish(copy, lambda problem: self._sent(delivery, problem))
        except ValueError as error:  # invalid topic or payload, so retrying cannot help
            self._in_flight -= 1
            self._drop(FORWARD_FAILED, delivery, str(error))

    def _sent(self, delivery: _Delivery, problem: str | None) -> None:
        """Handle the broker's response to a forwarded message, then send queued messages."""
        self._in_flight -= 1
        if problem is None:
            self._one_done(delivery)
        else:
            self._drop(FORWARD_REFUSED, delivery, problem)
        while self._backlog and self._has_room:
            try:
                copy, waiting = self._backlog.take()
            except OSError as error:
                self._session.on_fatal(f"cannot read the queue of messages to forward: {error}")
                return
            self._send(copy, waiting)

    def _drop(self, name: str, delivery: _Delivery, why: str) -> None:
        """Drop a message that could not be forwarded, and report the reason."""
        self._dropped(name, f"{delivery.topic} -> {why}")
        self._one_done(delivery)

    def _one_done(self, delivery: _Delivery) -> None:
        delivery.left -= 1
        if delivery.left == 0:
            self._session.ack(delivery.token)
