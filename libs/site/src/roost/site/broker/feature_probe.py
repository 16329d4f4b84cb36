"""Probing a broker for the MQTT features that Roost needs.

A broker may implement only part of MQTT 5, and announces only some of the gaps on connection. Probe
messages go to topics that operators may write to and nobody subscribes to. Retained probe messages
are removed afterwards, and all but one expire within a minute.
"""

import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.mqtt.client import make_client
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.client.errors import ForbiddenError, NoBroker, WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.task.topics import LAUNCH_REPLY
from roost.site.broker import limit_probe
from roost.site.broker.limit_probe import DELIVERY_TIMEOUT_S, PROBE_EXPIRY_S
from roost.site.broker.missing_features import (
    NO_DOTS,
    NO_EXPIRY,
    NO_PROPERTIES,
    NO_RETAINED,
    NO_SHARED_RETAINED,
    NO_WILDCARDS,
    NO_WILLS,
    MissingBrokerFeature,
    imposed_expiry,
)

FEATURES: Final = (
    "retained messages on every connection", "wildcards", "message properties", "last wills",
    "messages of 1 MB", "message expiry", "one-day sessions", "dots in topics",
)  # fmt: skip
"""The features that are probed."""

_READ_BACK_CONNECTIONS: Final = 8
"""A balancer that picks one of two nodes at random escapes detection once in 256 probes."""
_REPLICATION_S: Final = 2.0
_SHORT_EXPIRY_S: Final = 1.0
_EXPIRED_S: Final = 3.0
_FOREVER_S: Final = 10 * 365 * 86_400
"""An expiry this long is how some brokers represent none."""
_POLL_S: Final = 0.1
_CONTENT_TYPE: Final = "text/plain"
_PROPERTY: Final = ("probe", "1")


def find_missing_features(
    settings: BrokerSettings, *, lists_many: bool = False
) -> list[MissingBrokerFeature]:
    """Probe a broker and return its missing MQTT features. Takes about 2 s, mostly for expiry.

    A probe that loses its connection is repeated once.

    Args:
        settings: The broker's address, and an operator's credentials if required.
        lists_many: Whether to look for a cap on wildcard results, with over 2,000 small messages.

    Raises:
        RoostError: If this user may not publish the probe messages.
        NoBroker: If the broker is unreachable, refuses the connection or does not support MQTT 5.
    """
    with BrokerConnection.connect_as(settings) as connection:
        try:
            return _probe(connection, settings, lists_many=lists_many)
        except (NoBroker, OSError):
            pass
    with BrokerConnection.connect_as(settings) as connection:
        try:
            return _probe(connection, settings, lists_many=lists_many)
        except OSError as error:
            raise NoBroker(f"cannot connect to {settings.broker}: {error}") from error


def _probe(
    connection: BrokerConnection, settings: BrokerSettings, *, lists_many: bool
) -> list[MissingBrokerFeature]:
    client = f"roost-check-{secrets.token_hex(4)}"
    retained, expiring, will_topic = (LAUNCH_REPLY.format(client=f"{client}-{n}") for n in range(3))
    connection.publish(expiring, b"1", retain=True, expiry_s=_SHORT_EXPIRY_S)
    expired_at = time.monotonic() + _EXPIRED_S
    try:
        if (fatal := _probe_retained(connection, settings, retained)) is not None:
            return [fatal]
        # A cluster denies any filter that is wider than the operator's permissions.
        filters = (LAUNCH_REPLY.filter, retained.replace("/launch", "/+"))
        is_listed = _poll_until(_REPLICATION_S, lambda: any(map(connection.collect, filters)))
        missing = [] if is_listed else [NO_WILDCARDS]
        if lists_many and not missing:
            missing += limit_probe.probe_wildcard_cap(connection)
        missing += find_data_loss(connection)
        if not _retains_will(connection, settings, client, will_topic):
            missing.append(NO_WILLS)
        limit = connection.session.max_packet_bytes
        missing += limit_probe.probe_packet_size(settings, retained, limit)
        missing += limit_probe.probe_subscriptions(settings, client)
        missing += limit_probe.probe_connack(settings, f"{client}-session")
        if not _poll_until(expired_at - time.monotonic(), lambda: not connection.collect(expiring)):
            missing.append(NO_EXPIRY)
        return missing
    finally:
        for topic in (retained, expiring, will_topic):
            connection.publish(topic, b"", retain=True)


def _probe_retained(
    connection: BrokerConnection, settings: BrokerSettings, topic: str
) -> MissingBrokerFeature | None:
    """Retain a message, and read it back on this connection and on several new ones."""
    connection.session.publish(
        Publish(
            topic,
            b"1",
            retain=True,
            expiry_s=PROBE_EXPIRY_S,
            content_type=_CONTENT_TYPE,
            properties=(_PROPERTY,),
        )
    )
    connection.catch_up()
    if not _poll_until(_REPLICATION_S, lambda: connection.retained(topic)):
        return NO_RETAINED
    received = connection.retained(topic)
    if received and (
        received.content_type != _CONTENT_TYPE or _PROPERTY not in received.properties
    ):
        return NO_PROPERTIES
    for _ in range(_READ_BACK_CONNECTIONS):
        # Not `connect_as`: with its extra TCP connection, round-robin would pick the same node.
        with BrokerConnection(settings).opened() as other:
            if not _poll_until(_REPLICATION_S, lambda: other.retained(topic)):
                return NO_SHARED_RETAINED
    return None


def _retains_will(
    connection: BrokerConnection, settings: BrokerSettings, client_id: str, topic: str
) -> bool:
    """Drop a connection that has a retained last will, and return whether the will is stored.

    The read waits for the live copy, because ejabberd can lose a retained message if a client
    subscribes while that message is being stored.
    """
    connection.subscribe(topic, retained=False)
    connection.catch_up()
    will = Publish(topic, b"1", retain=True, expiry_s=PROBE_EXPIRY_S)
    _drop_connection(settings, client_id, will)
    with suppress(WaitTimeoutError):  # On a cluster, the subscription may take effect too late.
        connection.await_message(lambda received: received.topic == topic, DELIVERY_TIMEOUT_S, "")
    connection.unsubscribe(topic)
    return _poll_until(_REPLICATION_S, lambda: connection.retained(topic))


def find_data_loss(connection: BrokerConnection) -> list[MissingBrokerFeature]:
    """Probe a broker only for an imposed expiry and for mishandled dots in topics."""
    client = f"roost-check-{secrets.token_hex(4)}"
    plain, dotted = (LAUNCH_REPLY.format(client=name) for name in (client, f"{client}.dot"))
    try:
        expiry = list(_probe_imposed_expiry(connection, plain))
        return [*_probe_dots(connection, plain, dotted), *expiry]
    finally:
        connection.publish(plain, b"", retain=True)


def _probe_dots(
    connection: BrokerConnection, plain: str, dotted: str
) -> Iterator[MissingBrokerFeature]:
    """Check that `+` matches a level with a dot, if it matches the retained topic `plain`."""

    def is_listed() -> bool:
        topics = {received.topic for received in connection.collect(LAUNCH_REPLY.filter)}
        return dotted in topics or plain not in topics

    try:
        connection.publish(dotted, b"1", retain=True, expiry_s=PROBE_EXPIRY_S)
    except ForbiddenError:  # The ACL's `+` matched the plain topic.
        yield NO_DOTS
        return
    if not _poll_until(_REPLICATION_S, is_listed):
        yield NO_DOTS
    connection.publish(dotted, b"", retain=True)


def _probe_imposed_expiry(
    connection: BrokerConnection, topic: str
) -> Iterator[MissingBrokerFeature]:
    """Retain a message without an expiry, and check that it is delivered without one."""
    payload = b"permanent"
    copies: list[ReceivedMessage] = []

    def has_arrived() -> bool:
        copies.extend(copy for copy in connection.collect(topic) if copy.payload == payload)
        return bool(copies)

    connection.publish(topic, payload, retain=True, expiry_s=None)
    expiry_s = copies[0].expiry_s if _poll_until(_REPLICATION_S, has_arrived) else None
    if expiry_s and expiry_s < _FOREVER_S:
        yield imposed_expiry(expiry_s)


def _poll_until(seconds: float, condition: Callable[[], object]) -> bool:
    """Poll a condition until it holds, and return False if it still fails after the timeout."""
    deadline = time.monotonic() + seconds
    while True:
        is_last = time.monotonic() > deadline
        if condition():
            return True
        if is_last:
            return False
        time.sleep(_POLL_S)


def _drop_connection(settings: BrokerSettings, client_id: str, will: Publish) -> None:
    """Connect with a last will, then drop the connection without a clean disconnect."""
    client = make_client(
        settings, client_id, username=settings.username, reconnects=False, will=will
    )
    client.connect(settings.host, settings.port, clean_start=True)
    _poll_until(DELIVERY_TIMEOUT_S, lambda: client.loop(_POLL_S) or client.is_connected())
    client.close_sockets()
