"""A connection to the broker for as long as one command lasts.

Commands ask and wait: publish an order, then take messages from an inbox until one says what became
of it. What is retained below a filter is collected by asking for it and then for a message to
oneself: a broker sends in order, so when that one is back, all others have come.
"""

from __future__ import annotations

import queue
import random
import secrets
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import structlog
from pydantic import ValidationError
from roost.chassis import logs
from roost.chassis.blobs import manifest_of, offer
from roost.chassis.broker_faults import find_old_broker
from roost.chassis.effects import Publish
from roost.chassis.errors import BlobCorrupt, BrokerRefused, FetchTimeout, TrustUnusable
from roost.chassis.local_network import probe_permission
from roost.chassis.ports import SessionPort, Token
from roost.chassis.received import Received
from roost.chassis.session import Session
from roost.chassis.settings import BrokerSettings
from roost.chassis.tls import why_distrusted, why_silent
from roost.chassis.transfer import Fetcher, send_all
from roost.client.errors import NoBroker, RoostError, UsageProblem, WaitedTooLong
from roost.client.finding import is_open, no_broker
from roost.protocol.task.topics import LAUNCH_REPLY
from roost.wire.blob import INLINE_LIMIT, MANIFEST_CONTENT_TYPE, Manifest
from roost.wire.message import Message, describe
from roost.wire.refusal import Refused
from roost.wire.topic import Topic

#: Whose blobs this command publishes.
OPERATOR = "operator"

#: An order that nobody took within a minute is not carried out later, by surprise.
ORDER_EXPIRY_S = 60.0
_CONNECT_S = 10.0
_NOT_AUTHORIZED = "Not authorized"
_ACK_S = 20.0
_LOOK_S = 1.0
#: A broker that is restarted is back sooner.
_AWAY_S = 120.0

AnyMessage = TypeVar("AnyMessage", bound=Message)


def reply_name(username: str | None, otherwise: str) -> str:
    """Below which name replies come: the user name, as rights demand, if a topic can hold it.

    No rights of Roost's name another one, but a broker of somebody else may know `Jörg Maier`.
    """
    topic = LAUNCH_REPLY.template.format(client=username or "")
    return username if username and LAUNCH_REPLY.match(topic) is not None else otherwise


class Wire:
    """Publishes, and receives what was subscribed to, in order.

    Attributes:
        session: the connection, for blobs.
        url: where it leads.
        client: below which replies to it are, see `reply_name`.
    """

    def __init__(self, settings: BrokerSettings) -> None:
        self.url, self._settings = settings.broker, settings
        connection = f"roost-{secrets.token_hex(4)}"
        self.client = reply_name(settings.username, connection)
        self.session = self._session(connection)
        self._inbox: queue.SimpleQueue[Received] = queue.SimpleQueue()
        self._wanted: set[str] = set()
        self._fatal: list[str] = []
        self._up = threading.Event()
        self.session.on_connected = lambda _generation: self._up.set()
        self.session.on_fatal = self._on_fatal

    def _session(self, connection: str) -> SessionPort:
        return Session(self._settings, connection, rng=random.Random(), clean=True)  # noqa: S311

    @classmethod
    @contextmanager
    def connect(cls, url: str) -> Iterator[Wire]:
        """Connect to a broker; ROOST_USERNAME, ROOST_CA_FILE and so on apply.

        Raises:
            UsageProblem: the URL or a ROOST_… variable cannot be used.
            NoBroker: nothing answers, or it refuses us.
        """
        with cls.connect_as(broker_settings(broker=url)) as wire:
            yield wire

    @classmethod
    @contextmanager
    def connect_as(cls, settings: BrokerSettings) -> Iterator[Wire]:
        """Connect with these settings.

        Raises:
            UsageProblem: a file that they name cannot be used.
            NoBroker: nothing answers, or it refuses us.
        """
        if not structlog.is_configured():  # a notebook may have logs of its own
            quiet()
        if not is_open(settings.host, settings.port, timeout_s=3):
            advice = probe_permission(settings.host, settings.port) or (
                "is Roost running? Start it with "
                "`roost up`, or name its broker (--broker URL, in Python connect(URL))"
            )
            raise no_broker(settings.broker, f"nothing answers at {settings.broker}: {advice}")
        try:
            distrust = why_distrusted(settings)
            wire = cls(settings)
        except TrustUnusable as problem:
            raise UsageProblem(str(problem)) from problem
        if distrust is not None:
            raise NoBroker(f"no connection to {settings.broker}: {distrust}")
        wire._open()
        try:
            yield wire
        finally:
            wire.session.stop()

    def publish(
        self,
        topic: str,
        message: Message | bytes,
        *,
        retain: bool = False,
        expiry_s: float | None = ORDER_EXPIRY_S,
        content_type: str | None = None,
    ) -> None:
        """Publish and wait for the broker's acknowledgement.

        Raises:
            RoostError: the broker refused it, or it is too large for the broker.
            NoBroker: no acknowledgement came.
        """
        payload = message.encode() if isinstance(message, Message) else message
        done: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        effect = Publish(
            topic, payload, retain=retain, expiry_s=expiry_s, content_type=content_type
        )
        self.session.publish(effect, done.put)
        try:
            problem = done.get(timeout=_ACK_S)
        except queue.Empty:
            raise NoBroker(f"the broker at {self.url} did not acknowledge {topic}") from None
        if problem is not None:
            raise RoostError(problem + self._rights(problem, topic))

    def _rights(self, problem: str, topic: str) -> str:
        """Whose right it is, where that is what was missing."""
        if _NOT_AUTHORIZED not in problem:
            return ""
        return (
            f": {self.client} may not publish {topic}. Orders are for operators, lists are for "
            "operators and viewers: use the settings of one (`roost broker user add` on the "
            "broker's machine)"
        )

    def send(self, topic: str, payload: bytes) -> None:
        """Publish an order that may be large: beyond the inline limit as a blob with a manifest.

        Raises:
            RoostError: the broker refused it.
            NoBroker: the broker went away meanwhile.
        """
        if len(payload) <= INLINE_LIMIT:
            self.publish(topic, payload)
            return
        with tempfile.TemporaryDirectory(prefix="roost-") as folder:
            file = Path(folder, "payload")
            file.write_bytes(payload)
            manifest = self.offer(file)
        self.publish(topic, manifest, content_type=MANIFEST_CONTENT_TYPE)

    def subscribe(self, *topic_filters: str, retained: bool = True) -> None:
        """Let what matches arrive in the inbox; first what the broker has kept, if wanted."""
        for topic_filter in topic_filters:
            self._wanted.add(topic_filter)
            self.session.subscribe(topic_filter, self._receive, retained=retained)

    def unsubscribe(self, *topic_filters: str) -> None:
        """Let it arrive no longer."""
        for topic_filter in topic_filters:
            self._wanted.discard(topic_filter)
            self.session.unsubscribe(topic_filter)

    def next(self, timeout_s: float | None) -> Received | None:
        """The next message of the inbox, or None when the time ended first.

        Raises:
            NoBroker: without a limit of time, the broker went away and did not come back.
        """
        if timeout_s is None:
            return self._await_next()
        try:
            return self._inbox.get(timeout=max(0.0, timeout_s))
        except queue.Empty:
            return None

    def _await_next(self) -> Received:
        connected_at = time.monotonic()
        while (received := self.next(_LOOK_S)) is None:
            now = time.monotonic()
            if self.session.connected:
                connected_at = now
            elif now - connected_at > _AWAY_S:
                raise NoBroker(
                    f"the broker at {self.url} has been unreachable for {_AWAY_S:g} s. Rounds and "
                    "tasks go on without this command: watch them when the broker is back"
                )
        return received

    def await_message(
        self, wanted: Callable[[Received], bool], timeout_s: float, otherwise: str
    ) -> Received:
        """The first message of the inbox that is wanted; others are dropped.

        Raises:
            WaitedTooLong: none came in time; `otherwise` says what that means.
        """
        deadline = time.monotonic() + timeout_s
        while (received := self.next(deadline - time.monotonic())) is not None:
            if wanted(received):
                return received
        raise WaitedTooLong(f"{otherwise} (waited {timeout_s:g} s)", timeout_s=timeout_s)

    def collect(self, *topic_filters: str) -> list[Received]:
        """What is retained below the filters, sorted by topic.

        Raises:
            NoBroker: the broker went away meanwhile.
        """
        found = {each.topic: each for each in self.each_kept(*topic_filters)}
        return [found[topic] for topic in sorted(found)]

    def each_kept(self, *topic_filters: str) -> Iterator[Received]:
        """Yield what is retained below the filters as it comes, and what is published meanwhile.

        Raises:
            NoBroker: the broker went away meanwhile.
        """
        box: queue.SimpleQueue[Received] = queue.SimpleQueue()

        def take(received: Received, token: Token) -> None:
            self.session.ack(token)
            box.put(received)

        marker = LAUNCH_REPLY.format(client=self.client)
        mine = secrets.token_bytes(8)  # another command of this user may be at it as well
        for topic_filter in topic_filters:
            # The embedded broker hands out what is retained only for a subscription that is new.
            self.session.unsubscribe(topic_filter)
            self.session.subscribe(topic_filter, take)
        self.session.subscribe(marker, take)
        self.publish(marker, mine)
        while True:
            try:  # for each: thousands may take minutes on a slow line
                received = box.get(timeout=_ACK_S)
            except queue.Empty:
                raise NoBroker(f"the broker at {self.url} stopped answering") from None
            if received.topic == marker:
                if received.payload == mine:
                    break
            elif received.payload:
                yield received
        for topic_filter in (*topic_filters, marker):
            self.session.unsubscribe(topic_filter)
            if topic_filter in self._wanted:
                self.session.subscribe(topic_filter, self._receive)

    def catch_up(self) -> None:
        """Wait until all has come that the broker keeps of what was subscribed to.

        Raises:
            NoBroker: the broker went away meanwhile.
        """
        self.collect()

    def retained(self, topic: str) -> Received | None:
        """What is retained on exactly this topic, or None."""
        return next(iter(self.collect(topic)), None)

    def fetch(self, topic: str, timeout_s: float) -> bytes:
        """What a retained topic holds, followed to its blob if it is a manifest.

        Raises:
            WaitedTooLong: the topic or a chunk is not there.
            RoostError: what came is damaged.
        """
        return self._taken(
            topic, lambda f: Fetcher(self.session).fetch_payload(topic, timeout_s, f)
        )

    def content(self, received: Received, timeout_s: float) -> bytes:
        """What a received message holds, followed to its blob if it is a manifest.

        Raises:
            WaitedTooLong: a chunk is not there.
            RoostError: what came is damaged.
        """
        if received.content_type != MANIFEST_CONTENT_TYPE:
            return received.payload

        def fetch(file: Path) -> None:
            manifest = Manifest.decode(received.payload)
            Fetcher(self.session).fetch_blob(manifest, timeout_s, file)

        return self._taken(received.topic, fetch)

    def _taken(self, topic: str, fetch: Callable[[Path], object]) -> bytes:
        """What is fetched into a file, with this command's words for what goes wrong."""
        with tempfile.TemporaryDirectory(prefix="roost-") as folder:
            file = Path(folder, "payload")
            try:
                fetch(file)
            except FetchTimeout as problem:
                raise WaitedTooLong(str(problem)) from problem
            except (BlobCorrupt, Refused) as problem:
                raise RoostError(f"{topic}: {problem}") from problem
            return file.read_bytes()

    def offer(self, file: Path, *, content_type: str | None = None) -> Manifest:
        """Publish a file as a blob of the operator's; harmless where it is already offered.

        Raises:
            RoostError: the broker refused it.
            NoBroker: the broker went away meanwhile.
        """
        manifest = manifest_of(OPERATOR, file, content_type)
        try:
            send_all(self.session, offer(manifest, file), _ACK_S)
        except BrokerRefused as problem:
            raise RoostError(f"{file.name}: {problem}") from problem
        except FetchTimeout as problem:
            raise NoBroker(f"{self.url}: {problem}") from problem
        return manifest

    def _open(self) -> None:
        self.session.start()
        if self._up.wait(_CONNECT_S) and not self._fatal:
            return
        self.session.stop()
        fault = None if self._fatal else find_old_broker(self._settings, self.client)
        known = [fault.why] if fault is not None else self._fatal
        why = known[0] if known else why_silent(self._settings)
        raise no_broker(self.url, f"no connection to {self.url}: {why}")

    def _receive(self, received: Received, token: Token) -> None:
        self.session.ack(token)
        self._inbox.put(received)

    def _on_fatal(self, reason: str) -> None:
        self._fatal.append(reason)
        self._up.set()


def quiet() -> None:
    """Let connections log errors only: what they log is nobody's output."""
    logs.configure("roost", "error", "console")


def broker_settings(**said: str) -> BrokerSettings:
    """What the environment says of brokers, and what was said instead.

    Raises:
        UsageProblem: one of it cannot be used.
    """
    try:
        return BrokerSettings(**said)  # type: ignore[arg-type] # pydantic reads texts
    except ValidationError as problem:
        raise UsageProblem(f"broker settings (ROOST_…): {describe(problem)}") from problem


def image_reference(sha256: str) -> str:
    """How a task names an image that was offered as a blob of the operator's."""
    return f"blob:{OPERATOR}/{sha256}"


def kept(wire: Wire, topic: Topic, kind: type[AnyMessage], **ids: str) -> AnyMessage | None:
    """What the broker keeps on the topic with these ids, read as `read` does."""
    return read(topic, wire.retained(topic.format(**ids)), kind)


def all_kept(wire: Wire, topic: Topic, kind: type[AnyMessage]) -> list[AnyMessage]:
    """What the broker keeps on all topics of a row."""
    found = (read(topic, received, kind) for received in wire.collect(topic.filter))
    return [each for each in found if each is not None]


def await_state(
    wire: Wire,
    topic: Topic,
    kind: type[AnyMessage],
    wanted: Callable[[AnyMessage], bool],
    timeout_s: float,
    otherwise: str,
) -> AnyMessage:
    """The first message of a subscribed topic that is wanted.

    Raises:
        WaitedTooLong: none came in time; `otherwise` says what that means.
    """

    def is_it(received: Received) -> bool:
        found = read(topic, received, kind)
        return found is not None and wanted(found)

    state = read(topic, wire.await_message(is_it, timeout_s, otherwise), kind)
    assert state is not None
    return state


def read(topic: Topic, received: Received | None, kind: type[AnyMessage]) -> AnyMessage | None:
    """`received` as a message of `kind`; None if there is none, or another version wrote it.

    Args:
        topic: the row of the topic table it should be of.
        received: what arrived.
        kind: the row's message.
    """
    if received is None or not received.payload or topic.match(received.topic) is None:
        return None
    try:
        return kind.decode(received.payload)
    except Refused:
        return None
