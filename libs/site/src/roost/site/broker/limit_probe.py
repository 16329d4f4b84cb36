"""Probing a broker's limits, both those that it announces and those that it enforces silently."""

import queue
import secrets
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerRejectedError, ChassisError
from roost.chassis.mqtt.client import make_client, session_expiry_properties
from roost.chassis.mqtt.session import SESSION_EXPIRY_S, Session
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all
from roost.chassis.transfer.server import max_piece_bytes
from roost.client.errors import NoBroker, RoostError, WaitTimeoutError
from roost.client.mqtt.connection import OPERATOR, BrokerConnection
from roost.client.mqtt.retained_cleanup import clear_retained, retained_sizes
from roost.protocol.round.topics import ROUND_STATE
from roost.protocol.task.topics import LAUNCH_REPLY, PRESENCE, STATE
from roost.site.broker import missing_features
from roost.site.broker.missing_features import MissingBrokerFeature
from roost.wire.blob import (
    BLOB_CHUNK,
    CHUNK_BYTES,
    INLINE_LIMIT,
    MAX_PIECE_BYTES,
    MIN_PACKET_BYTES,
    PIECE_HEADER,
    inline_limit,
)

PROBE_EXPIRY_S: Final = 60.0
DELIVERY_TIMEOUT_S: Final = 5.0
NEEDED_SUBSCRIPTIONS: Final = 40
"""The coordinator's filters, plus the chunks of one download."""
WILDCARD_TOPICS: Final = 1500
"""The number of retained messages in the wildcard probe. A queue of 1,000 drains as it fills."""
_WILDCARD_PUBLISH_S: Final = 10.0
"""The time after which the wildcard probe makes do with the messages published so far."""
_WILDCARD_COUNTS: Final = 4
_EXACT_TOPICS: Final = 8
_ACK_TIMEOUT_S: Final = 20.0
_POLL_S: Final = 0.1


def probe_connack(settings: BrokerSettings, client_id: str) -> Iterator[MissingBrokerFeature]:
    """Connect as a service does, and report the session expiry and keep-alive if they differ."""
    answers: list[Any] = []
    client = make_client(settings, client_id, username=settings.username, reconnects=False)
    client.on_connect = lambda *arguments: answers.append(arguments[-1])
    client.connect(
        settings.host,
        settings.port,
        keepalive=settings.keepalive_s,
        clean_start=True,
        properties=session_expiry_properties(SESSION_EXPIRY_S),
    )
    deadline = time.monotonic() + _ACK_TIMEOUT_S
    while not answers and not client.loop(_POLL_S) and time.monotonic() < deadline:
        pass
    client.end_session()
    if not answers:
        raise NoBroker(f"the broker at {settings.broker} did not accept a persistent session")
    expiry_s = getattr(answers[0], "SessionExpiryInterval", SESSION_EXPIRY_S)
    if expiry_s < SESSION_EXPIRY_S:
        yield missing_features.short_sessions(expiry_s, SESSION_EXPIRY_S)
    keepalive_s = getattr(answers[0], "ServerKeepAlive", settings.keepalive_s)
    if keepalive_s != settings.keepalive_s:
        yield missing_features.changed_keepalive(keepalive_s, settings.keepalive_s)


def probe_subscriptions(settings: BrokerSettings, client: str) -> Iterator[MissingBrokerFeature]:
    """Subscribe to as many topics as a service does, on a separate connection."""
    topics = [LAUNCH_REPLY.format(client=f"{client}-s{n}") for n in range(NEEDED_SUBSCRIPTIONS)]
    refused: set[str] = set()
    with BrokerConnection(settings).opened() as connection:
        session = connection.session
        assert isinstance(session, Session)
        session.on_forbidden = lambda topic, _reason: refused.add(topic)
        session.subscribe(topics, lambda _received, token: session.ack(token))
        session.wait_subscribed(_ACK_TIMEOUT_S)
    if refused:
        yield missing_features.few_subscriptions(len(topics) - len(refused), len(topics))


def probe_packet_size(
    settings: BrokerSettings, topic: str, limit: int | None
) -> Iterator[MissingBrokerFeature]:
    """Send the largest messages that Roost would send under the known limit, if there is one."""
    if limit is not None and limit < MIN_PACKET_BYTES:
        yield missing_features.small_packets(limit)
        return
    try:
        lost = _lost_size(settings, topic, limit)
        if lost is None:
            if inline_limit(limit) < INLINE_LIMIT:
                yield missing_features.small_packets(limit or 0)
            return
        works = next((n for n in _limits_below(lost) if not _lost_size(settings, topic, n)), None)
        # The training guest is sent in chunks of this size, so no round could run without them.
        is_fatal = lost <= CHUNK_BYTES or not _delivers(settings, topic, CHUNK_BYTES, retain=True)
    except WaitTimeoutError as error:
        yield missing_features.unverified_packet_size(inline_limit(limit), str(error))
    else:
        yield missing_features.unannounced_packet_limit(lost, works, is_fatal=is_fatal)


def _limits_below(lost: int) -> Iterator[int]:
    """Yield the powers of two that may be usable packet size limits, highest first."""
    limit = MAX_PIECE_BYTES
    while limit >= MIN_PACKET_BYTES:
        if max_piece_bytes(limit) < lost:
            yield limit
        limit //= 2


def _lost_size(settings: BrokerSettings, topic: str, limit: int | None) -> int | None:
    """Return the size of a retained message or a piece that is lost under a limit, or None."""
    piece_bytes = max_piece_bytes(limit) + PIECE_HEADER.size
    for size, retain in ((inline_limit(limit), True), (piece_bytes, False)):
        if not _delivers(settings, topic, size, retain=retain):
            return size
    return None


def _delivers(settings: BrokerSettings, topic: str, size: int, *, retain: bool) -> bool:
    """Return whether a message arrives. A broker may also reject it, drop it, or disconnect.

    Raises:
        WaitTimeoutError: If the broker does not respond to the message.
    """
    payload = secrets.token_hex(8).encode().ljust(size, b".")
    answers: queue.SimpleQueue[str | None] = queue.SimpleQueue()
    with BrokerConnection(settings).opened() as connection:
        connection.session.on_disconnected = lambda: answers.put("disconnected")
        if not retain:
            connection.subscribe(topic, retained=False)
            connection.catch_up()
            # On a cluster, the subscription may take effect later.
            with connection.repeating(partial(connection.publish, topic, b"ready")):
                connection.await_message(bool, _ACK_TIMEOUT_S, "a small message did not arrive")
        started = time.monotonic()
        message = Publish(topic, payload, retain=retain, expiry_s=PROBE_EXPIRY_S)
        connection.session.publish(message, answers.put)
        try:
            if answers.get(timeout=_ACK_TIMEOUT_S) is not None:
                return False
        except queue.Empty:
            raise WaitTimeoutError(f"no acknowledgement within {_ACK_TIMEOUT_S:g} s") from None
        timeout_s = DELIVERY_TIMEOUT_S + 2 * (time.monotonic() - started)
        if retain:
            connection.subscribe(topic)
            connection.catch_up()
            timeout_s = _POLL_S
        with suppress(WaitTimeoutError):
            connection.await_message(lambda received: received.payload == payload, timeout_s, "")
            return True
        return False


def probe_wildcard_cap(connection: BrokerConnection) -> Iterator[MissingBrokerFeature]:
    """Retain many small messages as the chunks of an unused blob, and count them by wildcard."""
    # There are only 16 such blobs, because mosquitto 2.0 never frees a retained topic's name.
    digest, topics = f"{secrets.randbelow(16):064x}", list[str]()
    deadline = time.monotonic() + _WILDCARD_PUBLISH_S

    def messages() -> Iterator[Publish]:
        while len(topics) < WILDCARD_TOPICS and time.monotonic() < deadline:
            topics.append(BLOB_CHUNK.format(owner=OPERATOR, sha256=digest, n=len(topics)))
            yield Publish(topics[-1], b"1", retain=True, expiry_s=PROBE_EXPIRY_S)

    try:
        publish_all(connection.session, messages(), _ACK_TIMEOUT_S)
        wildcard = BLOB_CHUNK.template.format(owner=OPERATOR, sha256=digest, n="+")
        unlisted = _find_unlisted(connection, wildcard, topics)
        # A capped wildcard omits messages that are still stored under their exact topics.
        is_capped = bool(unlisted and retained_sizes(connection, unlisted[:_EXACT_TOPICS]))
    except BrokerRejectedError as error:
        raise RoostError(f"cannot retain {len(topics)} test messages: {error}") from error
    except ChassisError as error:
        raise NoBroker(f"{connection.url}: {error}") from error
    finally:
        with suppress(RoostError):  # They expire anyway.
            clear_retained(connection, topics)
    count = len(topics) - len(unlisted)
    if is_capped:
        filters = (row.filter for row in (PRESENCE, STATE, ROUND_STATE))
        truncated = [name for name in filters if len(retained_sizes(connection, [name])) >= count]
        yield missing_features.capped_wildcards(count, truncated)
    elif unlisted:
        yield missing_features.dropped_retained(count, len(topics))


def _find_unlisted(connection: BrokerConnection, wildcard: str, topics: list[str]) -> list[str]:
    """Return the topics that a wildcard omits, if it repeatedly gets only some of them.

    The count changes while the last messages are being stored, or another probe clears them.
    It also varies if the cap is the length of a queue.
    """
    previous = None
    for _ in range(_WILDCARD_COUNTS):
        listed = retained_sizes(connection, [wildcard])
        if len(listed) >= len(topics):
            return []
        if listed and len(listed) == previous:
            break
        previous = len(listed)
    return [topic for topic in topics if topic not in listed] if listed else []
