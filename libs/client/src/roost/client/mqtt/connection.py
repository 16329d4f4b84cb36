"""A broker connection that lasts for one command.

A command publishes a request, then reads its inbox until a message reports the result. To collect
retained messages, it subscribes to a filter and then waits for a `RetainedMarker`.
"""

from __future__ import annotations

import math
import queue
import random
import secrets
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import TypeVar

from pydantic import ValidationError
from roost.chassis import logs
from roost.chassis.effects import Publish
from roost.chassis.errors import (
    BrokerRejectedError,
    BrokerUnavailableError,
    ChassisError,
    FetchTimeoutError,
    TLSConfigError,
)
from roost.chassis.mqtt.broker_faults import detect_mqtt3_broker
from roost.chassis.mqtt.macos_permission import probe_permission
from roost.chassis.mqtt.redacted_copies import RedactedCopyReader
from roost.chassis.mqtt.session import Session
from roost.chassis.mqtt.session_base import SessionBase
from roost.chassis.mqtt.stale_retained import StaleRetainedFilter
from roost.chassis.mqtt.tls import diagnose_no_response, diagnose_tls_failure
from roost.chassis.network.connector import open_connection
from roost.chassis.network.errors import TunnelError
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import BlobFolder, blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.partial_files import PartialFiles
from roost.chassis.transfer.server import BlobServer
from roost.chassis.version import VERSION
from roost.client.errors import ForbiddenError, NoBroker, RoostError, UsageError, WaitTimeoutError
from roost.client.mqtt.fleet_reader import FleetReader
from roost.client.mqtt.reachability import is_port_open, make_no_broker_error
from roost.client.mqtt.repetition import Repetition
from roost.client.mqtt.retained_marker import Inbox, RetainedMarker
from roost.client.mqtt.server_releases import check_server_releases
from roost.client.mqtt.transfer_status import TransferListener, TransferMeter
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.protocol.task.topics import LAUNCH_REPLY, PRESENCE
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest, chunk_size, inline_limit
from roost.wire.message import Message, summarize_validation_error
from roost.wire.refusal import RejectedError
from roost.wire.releases import RELEASE_PROPERTY, SUPPORTED_RELEASES
from roost.wire.requester import (
    Requester,
    RequesterRole,
    attributed_topic,
    require_owner,
    sender_properties,
)
from roost.wire.topic import Topic, matches
from roost.wire.topic_syntax import has_wildcard
from roost.wire.transfers import TransferDirection

OPERATOR = "operator"
"""The publisher name under which the client stores blobs."""

REQUEST_EXPIRY_S = 60.0
"""Requests expire after a minute, so that an undelivered one does not run unexpectedly later."""
_MAX_IN_MEMORY_GIB = 4
_CONNECT_TIMEOUT_S = 10.0
_NOT_AUTHORIZED = "Not authorized"
_ACK_TIMEOUT_S = 20.0
_POLL_INTERVAL_S = 1.0
_MAX_OUTAGE_S = 120.0
"""How long to tolerate a broker outage; a restart takes less than this."""
_UNATTRIBUTED = ("replies/", "blobs/", "proplets/", "services/", "phones/", "tasks/sums/")
"""The topics whose readers do not accept attributed requests. The ACL alone protects them."""

AnyMessage = TypeVar("AnyMessage", bound=Message)


def reply_topic_client_name(username: str | None, otherwise: str) -> str:
    """Return the name to use in reply topics: the username if valid in a topic, else `otherwise`.

    Roost's ACLs require the username. A third-party broker may allow names that a topic cannot
    contain, such as `Jörg Maier`.
    """
    topic = LAUNCH_REPLY.template.format(client=username or "")
    return username if username and LAUNCH_REPLY.match(topic) is not None else otherwise


def _configured_requester(settings: BrokerSettings) -> Requester | None:
    """Return the identity in the settings, unless it is left over from another user's."""
    if settings.requester is None:
        return None
    requester = Requester.parse(settings.requester)
    # A team's user names have a prefix that ends with a dot.
    return requester if f".{settings.username}".endswith(f".{requester.name}") else None


def _viewer_copy_reader() -> RedactedCopyReader:
    """Return the reader of all redacted states, for a user who may be a viewer."""
    from roost.protocol.round.topics import TOPICS  # noqa: PLC0415 - slow, and few users need it

    return RedactedCopyReader((*TASK_TOPICS, *TOPICS))


class BrokerConnection:
    """A blocking broker connection that queues subscribed messages in an ordered inbox.

    Attributes:
        session: The underlying MQTT session, used for blob transfers.
        url: The broker's URL.
        client: The name used in this connection's reply topics; see `reply_topic_client_name`.
        blob_server: The server of the files that this connection uploads on demand.
        blobs: The folder through which local services share files as hard links.
        scratch: The directory for large temporary files, or None for the system's.
        on_transfer: Receives the progress of downloads and uploads, unless it is None.
        reader: The name under which blobs are requested.
        requester: The identity under which requests are sent, or None to send them anonymously.
        releases: The series of Roost that the server supports, which decide the devices to use.
        approval_timeout_s: How long a request waits for device owners to consent.
        awaits_owners: Whether a call may block for that long. Otherwise it asks them, and fails.
    """

    blobs = BlobFolder()
    scratch: Path | None = None
    on_transfer: TransferListener | None = None
    requester: Requester | None = None
    reader = OPERATOR
    releases: tuple[str, ...] = SUPPORTED_RELEASES
    approval_timeout_s: float = MAX_DEADLINE_S
    awaits_owners = True
    _states_release = False
    _max_offline_s = math.inf
    _repetition: Repetition | None = None
    _skipped_states: tuple[str, ...] = ()

    def __init__(self, settings: BrokerSettings) -> None:
        self.url, self._settings = settings.broker, settings
        connection = f"roost-{secrets.token_hex(4)}"
        self.client = reply_topic_client_name(settings.username, connection)
        self.requester = _configured_requester(settings)
        self.session = self._session(connection)
        if isinstance(self.session, SessionBase):
            self.session.is_command = True
            if settings.username and self.requester is None:
                self.session.copy_reader = _viewer_copy_reader()
        self.blob_server = BlobServer(self.session)
        self._inbox: queue.SimpleQueue[ReceivedMessage] = queue.SimpleQueue()
        self._subscriptions: set[str] = set()
        self._stale = StaleRetainedFilter()
        self._fatal: list[str] = []
        self._connected = threading.Event()
        self.session.on_connected = lambda _generation: self._connected.set()
        self.session.on_fatal = self._on_fatal

    def _session(self, connection: str) -> SessionPort:
        return Session(self._settings, connection, rng=random.Random(), clean=True)  # noqa: S311

    @cached_property
    def _marker(self) -> RetainedMarker:
        # Anonymous clients share 256 topics: mosquitto 2.0 never frees a retained topic's name.
        pooled = f"roost-{secrets.token_hex(1)}"
        return RetainedMarker(
            self.session, reply_topic_client_name(self._settings.username, pooled)
        )

    @cached_property
    def fleet(self) -> FleetReader:
        """The reader of the manager's pages of proplets."""
        return FleetReader(self.session, self.client, self.publish, self.iter_retained)

    @property
    def inline_limit(self) -> int:
        """The size in bytes above which a payload must be sent as a blob."""
        return inline_limit(self.session.max_packet_bytes)

    @classmethod
    @contextmanager
    def connect(cls, url: str) -> Iterator[BrokerConnection]:
        """Connect to a site's broker; ROOST_USERNAME, ROOST_CA_FILE and so on apply.

        Raises:
            RoostError: If the site's server does not support this release.
            UsageError: If the URL or a ROOST_… variable is invalid.
            NoBroker: If the broker is unreachable or refuses the connection.
        """
        with cls.connect_as(broker_settings(broker=url)) as wire:
            wire.state_release()
            yield wire

    @classmethod
    @contextmanager
    def connect_as(cls, settings: BrokerSettings) -> Iterator[BrokerConnection]:
        """Connect to a broker with the given settings.

        Raises:
            UsageError: If a certificate or key file in the settings is unusable.
            NoBroker: If the broker is unreachable or refuses the connection.
        """
        if not logs.is_configured():  # A notebook may have configured logging itself.
            silence_logs()
        if settings.tunnel is not None:
            try:
                open_connection((settings.host, settings.port), 3, settings.tunnel).close()
            except TunnelError as error:
                raise NoBroker(str(error)) from error
        elif not is_port_open(settings.host, settings.port, timeout_s=3):
            advice = probe_permission(settings.host, settings.port) or (
                "is Roost running? Start it with "
                "`roost up`, or specify its broker (--broker URL, in Python connect(URL))"
            )
            raise make_no_broker_error(
                settings.broker, f"nothing answers at {settings.broker}: {advice}"
            )
        try:
            distrust = diagnose_tls_failure(settings)
            wire = cls(settings)
        except TLSConfigError as error:
            raise UsageError(str(error)) from error
        if distrust is not None:
            raise NoBroker(f"cannot connect to {settings.broker}: {distrust}")
        with wire.opened():
            yield wire

    @contextmanager
    def opened(self) -> Iterator[BrokerConnection]:
        """Connect until the block ends, without the diagnostic connections of `connect_as`.

        Raises:
            NoBroker: If the broker is unreachable or refuses the connection.
        """
        marker = self._marker  # Created now, because the network thread uses it too.
        self._open()
        try:
            yield self
        finally:
            try:
                marker.wait_cleared()
            finally:
                self.session.stop()

    def state_release(self) -> None:
        """Check that the server supports this release, and state it in all later requests.

        Raises:
            RoostError: If the server does not support it.
        """
        self.releases, self._states_release = check_server_releases(self), True

    def publish(
        self,
        topic: str,
        message: Message | bytes,
        *,
        retain: bool = False,
        expiry_s: float | None = REQUEST_EXPIRY_S,
        content_type: str | None = None,
        properties: tuple[tuple[str, str], ...] = (),
    ) -> None:
        """Publish a message and wait for the broker's acknowledgement.

        A request is sent under the name of `requester`.

        Raises:
            RoostError: If the broker rejects the message, or it exceeds the broker's size limit.
            NoBroker: If no acknowledgement arrives.
        """
        if LAUNCH_REPLY.match(topic) is None:  # A listing's marker must not wait.
            self.session.wait_subscribed(_ACK_TIMEOUT_S)  # Or the reply could be missed.
        payload = message.encode() if isinstance(message, Message) else message
        effect = Publish(
            topic,
            payload,
            retain=retain,
            expiry_s=expiry_s,
            content_type=content_type,
            properties=properties,
        )
        requester = None if retain or topic.startswith(_UNATTRIBUTED) else self.requester
        own_topic, label = attributed_topic(requester, topic), sender_properties(requester)
        if self._states_release and not retain:
            label += ((RELEASE_PROPERTY, VERSION),)
        problem = self._try_publish(
            replace(effect, topic=own_topic, properties=(*label, *properties))
        )
        if problem is not None and _NOT_AUTHORIZED in problem:
            raise ForbiddenError(f"{problem}: {self._permission_hint(topic)}")
        if problem is not None:
            raise RoostError(problem)

    def _try_publish(self, message: Publish) -> str | None:
        """Publish a message, and return the broker's error or None."""
        done: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self.session.publish(message, done.put)
        try:
            return done.get(timeout=_ACK_TIMEOUT_S)
        except queue.Empty:
            text = f"the broker at {self.url} did not acknowledge {message.topic}"
            raise NoBroker(text) from None

    def _permission_hint(self, topic: str) -> str:
        """Explain why the broker may have denied a message."""
        if self.requester is not None and self.requester.role is RequesterRole.ANALYST:
            return f"analyst {self.requester.name} may not publish {topic}; ask an administrator"
        if topic.startswith("stats/"):
            return (
                f"{self.client} may not publish {topic}. Statistics need the analyst role: ask an "
                "administrator to run `roost user add NAME --role analyst`, and use all of that "
                "user's settings, including ROOST_REQUESTER"
            )
        return (
            f"{self.client} may not publish {topic}. Only analysts, operators and administrators "
            "can send requests, and only they and viewers can list: use the credentials of such a "
            "user (create one with `roost user add` on the broker's machine). Analysts and "
            "administrators also need ROOST_REQUESTER from their settings file"
        )

    def raise_unless_owner(self, owner: str | None, action: str) -> None:
        """Report a rejection that needs no waiting. Send the request first, so that it is audited.

        Raises:
            ForbiddenError: If the requester is an analyst and not the owner.
        """
        try:
            require_owner(self.requester, owner, action)
        except RejectedError as error:
            raise ForbiddenError(str(error), code=error.refusal.code) from None

    def send(self, topic: str, payload: bytes) -> None:
        """Publish a request, as a blob with a manifest if it exceeds the inline size limit.

        Raises:
            RoostError: If the broker rejects it.
            NoBroker: If the connection to the broker is lost.
        """
        if len(payload) <= self.inline_limit:
            self.publish(topic, payload)
            return
        with tempfile.TemporaryDirectory(prefix="roost-") as folder:
            file = Path(folder, "payload")
            file.write_bytes(payload)
            manifest = self.upload_blob(file)
        self.publish(topic, manifest, content_type=MANIFEST_CONTENT_TYPE)

    def subscribe(self, *topic_filters: str, retained: bool = True) -> None:
        """Subscribe to topic filters, queueing retained messages first if `retained` is true."""
        self._stale.forget(topic_filters)
        for topic_filter in topic_filters:
            self._subscriptions.add(topic_filter)
            self.session.subscribe(topic_filter, self._receive, retained=retained)

    def subscribe_changes(self, *topics: str) -> None:
        """Subscribe to the future changes of retained topics.

        Unlike `subscribe(retained=False)`, this recovers a change that the broker fails to deliver.
        """
        self._skipped_states = topics
        try:
            self.subscribe(*topics)
            self.catch_up()
        finally:
            self._skipped_states = ()

    @contextmanager
    def repeating(self, send: Callable[[], None], size: int = 0) -> Iterator[None]:
        """Send an idempotent request, and repeat it with backoff while the block waits.

        `size` is the number of bytes in the request and its answer, if they can be large.
        """
        send()
        self._repetition = Repetition(send, size)
        try:
            yield
        finally:
            self._repetition = None

    def unsubscribe(self, *topic_filters: str) -> None:
        """Stop delivering messages that match the filters."""
        for topic_filter in topic_filters:
            if topic_filter in self._subscriptions:
                self._subscriptions.remove(topic_filter)
                self.session.unsubscribe(topic_filter)

    def next(self, timeout_s: float | None) -> ReceivedMessage | None:
        """Return the next message from the inbox, or None on timeout.

        Raises:
            NoBroker: If `timeout_s` is None and the broker disconnects and does not come back.
        """
        if timeout_s is None:
            return self._await_next()
        if self._repetition is not None:
            return self._repetition.read(self._inbox, timeout_s)
        try:
            return self._inbox.get(timeout=max(0.0, timeout_s))
        except queue.Empty:
            return None

    def _await_next(self) -> ReceivedMessage:
        connected_at = time.monotonic()
        while (received := self.next(_POLL_INTERVAL_S)) is None:
            now = time.monotonic()
            if self.session.connected:
                connected_at = now
            elif now - connected_at > _MAX_OUTAGE_S:
                raise NoBroker(
                    f"the broker at {self.url} has been unreachable for {_MAX_OUTAGE_S:g} s. "
                    "Rounds and tasks continue without this command: watch them again when the "
                    "broker is back"
                )
        return received

    def await_message(
        self, wanted: Callable[[ReceivedMessage], bool], timeout_s: float, otherwise: str
    ) -> ReceivedMessage:
        """Wait for a message that satisfies the predicate `wanted`, discarding earlier ones.

        Raises:
            WaitTimeoutError: If none arrives in time. `otherwise` is the error message.
        """
        deadline = time.monotonic() + timeout_s
        while (received := self.next(deadline - time.monotonic())) is not None:
            if wanted(received):
                return received
        raise WaitTimeoutError(
            f"{otherwise} (timed out after {timeout_s:g} s)", timeout_s=timeout_s
        )

    def collect(self, *topic_filters: str) -> list[ReceivedMessage]:
        """Return the retained messages that match the filters, sorted by topic.

        Raises:
            NoBroker: If the connection to the broker is lost.
            RoostError: If a list of all presences is known to be incomplete.
        """
        is_fleet = PRESENCE.filter in topic_filters
        messages = (
            self.fleet.collect(topic_filters) if is_fleet else self.iter_retained(*topic_filters)
        )
        by_topic = {received.topic: received for received in messages}
        return [by_topic[topic] for topic in sorted(by_topic)]

    def iter_retained(self, *topic_filters: str) -> Iterator[ReceivedMessage]:
        """Yield the retained messages that match the filters, and any published in the meantime.

        Raises:
            NoBroker: If the connection to the broker is lost.
        """
        inbox: queue.SimpleQueue[ReceivedMessage] = queue.SimpleQueue()
        take = partial(self._enqueue, inbox)
        filters = list(dict.fromkeys(topic_filters))
        subscribed = [name for name in filters if name in self._subscriptions]
        self.session.unsubscribe(subscribed)  # The broker keeps them meanwhile (WIRE-084).
        self._stale.forget(filters)
        self._marker.is_overlapped = any(
            matches(name, self._marker.topic) for name in (*filters, *self._subscriptions)
        )
        self.session.subscribe(filters, take)
        try:
            yield from (received for received in self._drain(inbox, filters) if received.payload)
        except FetchTimeoutError:
            raise NoBroker(f"the broker at {self.url} stopped responding") from None
        finally:
            self.session.unsubscribe(filters)
            self._stale.forget(subscribed)
            self.session.subscribe(subscribed, self._receive)

    def _drain(self, inbox: Inbox, filters: Sequence[str]) -> Iterator[ReceivedMessage]:
        """Yield an inbox's messages until the list ends. No filters means all subscriptions."""
        has_wildcards = any(map(has_wildcard, filters or self._subscriptions))
        try:
            yield from self._marker.drain(
                inbox, self.publish, _ACK_TIMEOUT_S, has_wildcards=has_wildcards
            )
        except ForbiddenError:
            own_topic = LAUNCH_REPLY.format(client=self.client)
            if self._marker.topic == own_topic:
                raise
            self._marker.topic = own_topic  # The ACL may bind the reply topic to the client id.
            yield from self._drain(inbox, filters)

    def catch_up(self) -> None:
        """Wait until the retained messages of all current subscriptions have arrived.

        Raises:
            NoBroker: If the connection to the broker is lost.
        """
        self.collect()

    def retained(self, topic: str) -> ReceivedMessage | None:
        """Return the message retained on exactly this topic, or None."""
        return next(iter(self.collect(topic)), None)

    def fetch(self, topic: str, timeout_s: float) -> bytes:
        """Return a topic's retained payload, downloading the blob if the payload is a manifest.

        Raises:
            WaitTimeoutError: If the message or a chunk does not arrive in time.
            RoostError: If the data is corrupt, or larger than 4 GiB.
        """
        return self.resolve_payload(self._fetch_message(topic, timeout_s), timeout_s)

    def fetch_prefix(self, topic: str, size: int, timeout_s: float) -> bytes:
        """Return the first `size` bytes of a topic's payload, unverified. See `fetch`."""
        received = self._fetch_message(topic, timeout_s)
        if received.content_type != MANIFEST_CONTENT_TYPE:
            return received.payload[:size]
        with self._fetching(topic) as fetcher:
            return fetcher.fetch_prefix(Manifest.decode(received.payload), size, timeout_s)

    def resolve_payload(self, received: ReceivedMessage, timeout_s: float) -> bytes:
        """Return a received message's payload, downloading the blob if the payload is a manifest.

        Raises:
            WaitTimeoutError: If a chunk does not arrive in time.
            RoostError: If the data is corrupt, or larger than 4 GiB.
        """
        if received.content_type != MANIFEST_CONTENT_TYPE:
            return received.payload
        with self._fetching(received.topic) as fetcher:
            manifest = Manifest.decode(received.payload)
            if manifest.size > _MAX_IN_MEMORY_GIB * 1024**3:
                raise RoostError(
                    f"cannot load {received.topic} into memory: it has {manifest.size:,} bytes, "
                    f"and the limit is {_MAX_IN_MEMORY_GIB} GiB. If it is a model, save it to a "
                    "file with `roost model pull` or `models.download()`"
                )
            return bytes(fetcher.fetch_bytes(manifest, timeout_s))

    def download(
        self,
        source: str | ReceivedMessage,
        into: Path,
        timeout_s: float,
        *,
        partials: Path | None = None,
        description: str | None = None,
    ) -> None:
        """Stream a payload to a file. A lost connection pauses the download until it is back.

        Args:
            source: A message, or the topic on which one is retained.
            into: The file. If `blobs` is set, it may be a hard link, and must not be modified.
            timeout_s: How long to wait for progress while connected.
            partials: The directory in which an interrupted download stays for the next call.
            description: The name to show in progress reports, or None for the topic's last level.

        Raises:
            WaitTimeoutError: If the download stalls.
            RoostError: If the data is corrupt or does not fit on the disk.
        """
        received = self._fetch_message(source, timeout_s) if isinstance(source, str) else source
        if received.content_type != MANIFEST_CONTENT_TYPE:
            into.write_bytes(received.payload)
            return
        name = description or received.topic.rpartition("/")[2]
        with self._fetching(received.topic) as fetcher:
            fetcher.partials = PartialFiles(partials)
            fetcher.fetch_blob(
                Manifest.decode(received.payload),
                timeout_s,
                into,
                progress=TransferMeter(name, TransferDirection.DOWNLOAD, self.on_transfer).update,
                link=True,
                offline_s=self._max_offline_s,
            )

    def _fetch_message(self, topic: str, timeout_s: float) -> ReceivedMessage:
        with self._fetching(topic) as fetcher:
            return fetcher.fetch_topic(topic, timeout_s)

    @contextmanager
    def _fetching(self, topic: str) -> Iterator[RetainedFetcher]:
        """Provide a fetcher for a topic's payload, and convert its errors to the client's."""
        try:
            yield RetainedFetcher(self.session, self.blobs, reader=self.reader)
        except FetchTimeoutError as error:
            raise WaitTimeoutError(str(error)) from error
        except BrokerUnavailableError as error:
            raise NoBroker(f"{self.url}: {error}") from error
        except (ChassisError, RejectedError) as error:
            raise RoostError(f"{topic}: {error}") from error

    def upload_blob(
        self, file: Path, *, content_type: str | None = None, expiry_s: float | None = None
    ) -> Manifest:
        """Publish a file as an operator blob and return its manifest. Safe to repeat.

        Raises:
            RoostError: If the broker rejects it.
            NoBroker: If the connection to the broker is lost.
        """
        chunk_bytes = chunk_size(self.session.max_packet_bytes)
        manifest = build_manifest(OPERATOR, file, content_type, chunk_bytes)
        try:
            publish_all(self.session, blob_messages(manifest, file, expiry_s), _ACK_TIMEOUT_S)
        except BrokerRejectedError as error:
            raise RoostError(f"{file.name}: {error}") from error
        except FetchTimeoutError as error:
            raise NoBroker(f"{self.url}: {error}") from error
        return manifest

    def _open(self) -> None:
        self.session.start()
        if self._connected.wait(_CONNECT_TIMEOUT_S) and not self._fatal:
            return
        self.session.stop()
        fault = None if self._fatal else detect_mqtt3_broker(self._settings, self.client)
        reasons = [fault.why] if fault is not None else self._fatal
        reason = reasons[0] if reasons else diagnose_no_response(self._settings)
        raise make_no_broker_error(self.url, f"cannot connect to {self.url}: {reason}")

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        self._enqueue(self._inbox, received, token)

    def _enqueue(
        self, inbox: queue.SimpleQueue[ReceivedMessage], received: ReceivedMessage, token: AckToken
    ) -> None:
        """Queue a message, unless it is a retained one that a newer message has overtaken."""
        self.session.ack(token)
        self._marker.record(received)
        if received.retain and received.topic in self._skipped_states:
            return
        if not (self._stale.is_stale(received) and self._marker.is_late):
            inbox.put(received)

    def _on_fatal(self, reason: str) -> None:
        self._fatal.append(reason)
        self._connected.set()


def silence_logs() -> None:
    """Log only errors, so that connection logs do not mix with a command's output."""
    logs.log_only_errors()


def broker_settings(**said: str) -> BrokerSettings:
    """Load the broker settings from the environment, with keyword arguments as overrides.

    Raises:
        UsageError: If a setting is invalid.
    """
    try:
        return BrokerSettings(**said)
    except ValidationError as error:
        raise UsageError(
            f"invalid broker settings (ROOST_…): {summarize_validation_error(error)}"
        ) from error


def image_reference(sha256: str) -> str:
    """Return the image reference for an operator blob with the given digest."""
    return f"blob:{OPERATOR}/{sha256}"


def get_retained(
    wire: BrokerConnection, topic: Topic, kind: type[AnyMessage], **ids: str
) -> AnyMessage | None:
    """Fill IDs into a topic template and return the decoded message retained there, or None."""
    return decode_received(topic, wire.retained(topic.format(**ids)), kind)


def list_retained(wire: BrokerConnection, topic: Topic, kind: type[AnyMessage]) -> list[AnyMessage]:
    """Return the decodable retained messages on all topics that match a topic template."""
    messages = (decode_received(topic, received, kind) for received in wire.collect(topic.filter))
    return [message for message in messages if message is not None]


def await_state(
    wire: BrokerConnection,
    topic: Topic,
    kind: type[AnyMessage],
    wanted: Callable[[AnyMessage], bool],
    timeout_s: float,
    otherwise: str,
) -> AnyMessage:
    """Wait for the first message on a subscribed topic that satisfies the predicate `wanted`.

    Raises:
        WaitTimeoutError: If none arrives in time. `otherwise` is the error message.
    """

    def is_it(received: ReceivedMessage) -> bool:
        message = decode_received(topic, received, kind)
        return message is not None and wanted(message)

    state = decode_received(topic, wire.await_message(is_it, timeout_s, otherwise), kind)
    assert state is not None
    return state


def decode_received(
    topic: Topic, received: ReceivedMessage | None, kind: type[AnyMessage]
) -> AnyMessage | None:
    """Decode a received message.

    Args:
        topic: The topic template that the message must match.
        received: The raw message, if any.
        kind: The message class for that topic.

    Returns:
        The message, or None if it is missing, empty, on another topic, or cannot be decoded (for
        example because another version wrote it).
    """
    if received is None or not received.payload or topic.match(received.topic) is None:
        return None
    try:
        return kind.decode(received.payload)
    except RejectedError:
        return None
