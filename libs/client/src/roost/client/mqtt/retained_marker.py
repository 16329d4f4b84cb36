"""Detection of when a subscription's retained messages have all arrived (WIRE-025).

MQTT has no end-of-list signal, and lets live messages overtake retained ones. The client therefore
retains a marker on its reply topic and subscribes to it last, so that the marker takes the same
path through the broker as the messages before it. A live marker follows. If that arrives first, the
broker delivers retained messages in the background, and the client waits until they stop.

A broker may also deliver both markers in order while it is still searching for the topics that
match a wildcard, as RMQTT does. For such a filter, the client therefore repeats the marker until no
retained message arrives between two markers.

The reply topic is the only one that every role may write, so all commands of one user share it.
Another command's retained marker serves as well, and a marker that it cleared is published again.
"""

import queue
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, TypeAlias

from roost.chassis.effects import Publish
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.ports import AckToken, Handler, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.client.mqtt.repetition import Repetition
from roost.protocol.task.topics import LAUNCH_REPLY

BATCH_SIZE: Final = 1000
"""The number of retained messages after which a rate-limited broker, such as EMQX, may pause."""
BATCH_PAUSE_S: Final = 1.5
RETRY_DELAYS_S: Final = (0.25, 0.5, 1.0, 2.0)
"""The successive waits for a late marker. After the last, the broker is assumed to retain none."""
_EXPIRY_S: Final = 60.0
_CLEAR_TIMEOUT_S: Final = 1.0

Inbox: TypeAlias = "queue.SimpleQueue[ReceivedMessage]"


class RetainedMarker:
    """The end-of-list marker of one connection, for use by one thread at a time.

    Attributes:
        topic: The topic of the marker.
        is_late: Whether a message has overtaken a retained one that was requested earlier.
        is_overlapped: Whether another subscription matches the topic. It may deliver a foreign
            marker in the middle of a listing, so only this connection's marker counts.
    """

    def __init__(self, session: SessionPort, client: str) -> None:
        """Use the reply topic of the given client name."""
        self._session = session
        self.topic = LAUNCH_REPLY.format(client=client)
        self.is_late = self.is_overlapped = False
        self._received = self._drained = self._at_marker = 0
        self._is_unanswered = self._is_missing = self._is_subscribed = False
        self._cleared = threading.Event()
        self._cleared.set()

    def record(self, received: ReceivedMessage) -> None:
        """Count a message as progress. Call this from the handlers of the awaited subscriptions."""
        # A filter may match the marker, whose repetitions must not count as progress.
        if received.retain and received.topic != self.topic:
            self._received += 1

    def drain(
        self,
        inbox: Inbox,
        publish: Callable[[str, bytes], None],
        timeout_s: float,
        *,
        has_wildcards: bool = True,
    ) -> Iterator[ReceivedMessage]:
        """Yield an inbox's messages until all current subscriptions' retained ones have arrived.

        Args:
            inbox: The queue that the subscriptions fill, if any. Markers pass through it too.
            publish: Publishes the live marker, given its topic and payload.
            timeout_s: How long to wait for each message: thousands may take minutes on a slow link.
            has_wildcards: Whether any awaited filter has a wildcard.

        Raises:
            FetchTimeoutError: If the broker stops responding.
        """

        def take(received: ReceivedMessage, token: AckToken) -> None:
            self._session.ack(token)
            if received.retain:
                self._at_marker = self._received  # More may arrive before the marker is read.
            inbox.put(received)

        try:
            yield from self._until_marker(inbox, take, publish, timeout_s)
            # If the broker retains no marker, a repetition would only wait for it again.
            while (has_wildcards or self.is_late) and not self._is_missing:
                before = self._at_marker
                yield from self._until_marker(inbox, take, publish, timeout_s)
                if self._received == before:
                    break
                self.is_late = True
        finally:
            self._clear()
        count = self._received - self._drained
        if count >= BATCH_SIZE and (self.is_late or count % BATCH_SIZE == 0):
            rest = self._until_quiet(inbox, BATCH_PAUSE_S)
            yield from (received for received in rest if received.topic != self.topic)
        self._drained = self._received

    def wait_cleared(self) -> None:
        """Wait briefly until the broker has removed the marker, which would otherwise expire."""
        if self._session.connected:
            self._cleared.wait(_CLEAR_TIMEOUT_S)

    def _until_marker(
        self, inbox: Inbox, take: Handler, publish: Callable[[str, bytes], None], timeout_s: float
    ) -> Iterator[ReceivedMessage]:
        nonce = secrets.token_hex(8).encode()
        # A marker without our nonce could also be the answer to an earlier subscription.
        accepts_any = not (self._is_unanswered or self.is_overlapped)
        self._is_unanswered = True

        def is_marker(received: ReceivedMessage) -> bool:
            return received.retain and (accepts_any or received.payload.startswith(nonce))

        self._request(nonce + b"-0", take)
        publish(self.topic, nonce)
        live = Repetition(
            partial(self._session.publish, Publish(self.topic, nonce, expiry_s=_EXPIRY_S))
        )
        while (received := self._next(inbox, live, timeout_s)).payload != nonce:
            if received.topic != self.topic:
                yield received
            elif is_marker(received):
                self._is_unanswered = self._is_missing = False
                return
        for attempt, delay_s in enumerate(RETRY_DELAYS_S[: 1 if self._is_missing else None]):
            payload = b"%s-%d" % (nonce, attempt)
            if attempt:
                self._request(payload, take)
            for received in self._until_quiet(inbox, delay_s):
                if received.topic != self.topic:
                    yield received
                elif is_marker(received):
                    self.is_late |= not attempt or received.payload == nonce + b"-0"
                    self._is_unanswered = attempt > 0 and received.payload != payload
                    self._is_missing = False
                    return
        self._is_missing = True

    def _until_quiet(self, inbox: Inbox, quiet_s: float) -> Iterator[ReceivedMessage]:
        """Yield messages until an interval passes without a retained one."""
        before = None
        while before != self._received:
            before = self._received
            yield from _read_for(inbox, quiet_s)

    def _next(self, inbox: Inbox, live: Repetition, timeout_s: float) -> ReceivedMessage:
        while True:
            before = self._received
            if (received := live.read(inbox, timeout_s)) is not None:
                return received
            if self._received == before:
                raise FetchTimeoutError(
                    f"timed out after {timeout_s:g} s waiting for retained messages"
                )

    def _request(self, payload: bytes, take: Handler) -> None:
        """Retain a marker and subscribe to it, without waiting in between."""
        self._unsubscribe()  # A broker may send retained messages only for a new subscription.
        self._session.publish(Publish(self.topic, payload, retain=True, expiry_s=_EXPIRY_S))
        self._session.subscribe(self.topic, take)
        self._is_subscribed = True

    def _unsubscribe(self) -> None:
        if self._is_subscribed:
            self._is_subscribed = False
            self._session.unsubscribe(self.topic)

    def _clear(self) -> None:
        self._unsubscribe()
        self._cleared = cleared = threading.Event()
        self._session.publish(Publish(self.topic, retain=True), lambda _problem: cleared.set())


def _read_for(inbox: Inbox, seconds: float) -> Iterator[ReceivedMessage]:
    """Yield the messages that arrive within the given time, however long the caller takes."""
    deadline = time.monotonic() + seconds
    while (remaining_s := deadline - time.monotonic()) > 0:
        try:
            received = inbox.get(timeout=remaining_s)
        except queue.Empty:
            return
        yield received
    for _ in range(inbox.qsize()):
        yield inbox.get()
