"""Copy MQTT messages, such as telemetry, round outcomes and sensor readings, to a Kafka topic.

A message is acknowledged only once Kafka has its record, and the broker queues messages while the
copier is offline. Delivery is therefore at least once, except for QoS 0 messages published while
it is offline.
"""

import json
import queue
import random
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

from roost.chassis.errors import BrokerRejectedError
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.streaming.file_encoding import pack_file
from roost.streaming.record_log import RecordLog

_SESSION_S: Final = 7 * 86_400
_BATCH: Final = 500
_MAX_INLINE_BYTES: Final = 500_000

_Inbox: TypeAlias = "queue.SimpleQueue[tuple[ReceivedMessage, AckToken] | str]"
"""A queue of received messages and, as strings, fatal errors."""


def forward_messages(
    settings: BrokerSettings,
    log: RecordLog,
    name: str,
    filters: Sequence[str],
    topic: str,
    on_copied: Callable[[int], None] = lambda _count: None,
) -> None:
    """Copy messages indefinitely, with the MQTT topic as the key and the payload as the value.

    Args:
        settings: The broker's connection settings.
        log: The Kafka connection.
        name: The MQTT client id, which identifies the persistent session.
        filters: Topic filters to subscribe to.
        topic: The destination Kafka topic.
        on_copied: Called after each batch with the number of messages in it.

    Raises:
        LogUnavailableError: If Kafka is unavailable. Uncopied messages are redelivered on restart.
        BrokerRejectedError: If the broker denies a subscription, or another client has the same id.
    """
    prefix = settings.topic_prefix
    inbox: _Inbox = queue.SimpleQueue()
    session = Session(
        settings.model_copy(update={"topic_prefix": ""}),  # Not every filter gets the prefix.
        prefix + name,
        rng=random.Random(),  # noqa: S311 - jitter
        expiry_s=_SESSION_S,
    )
    session.on_fatal = inbox.put
    session.on_forbidden = lambda filter_, reason: inbox.put(
        f"the broker denied the subscription to {filter_}: {reason}"
    )
    subscriptions = [_prefixed(prefix, filter_) for filter_ in filters]
    session.subscribe(subscriptions, lambda *came: inbox.put(came), once=True)
    session.start()
    try:
        while True:
            batch = _take_batch(inbox)
            log.send(
                topic,
                [(msg.topic.removeprefix(prefix), _value(log, msg.payload)) for msg, _ in batch],
            )
            for _, token in batch:
                session.ack(token)
            on_copied(len(batch))
    finally:
        session.stop()


def _prefixed(prefix: str, topic_filter: str) -> str:
    """Add the topic prefix to a filter, except to `$` topics and a shared subscription's group.

    A shared subscription has its group name before the filter (MQTT 5.0, section 4.8.2).
    """
    if topic_filter.startswith("$share/") and topic_filter.count("/") > 1:
        _, group, rest = topic_filter.split("/", 2)
        return f"$share/{group}/{_prefixed(prefix, rest)}"
    return topic_filter if topic_filter.startswith("$") else prefix + topic_filter


def _take_batch(inbox: _Inbox) -> list[tuple[ReceivedMessage, AckToken]]:
    """Wait for a message, and return it in a batch with any others that are queued.

    Raises:
        BrokerRejectedError: If the queue holds an error.
    """
    batch: list[tuple[ReceivedMessage, AckToken]] = []
    while not batch or (len(batch) < _BATCH and not inbox.empty()):
        entry = inbox.get()
        if isinstance(entry, str):
            raise BrokerRejectedError(entry)
        batch.append(entry)
    return batch


def _value(log: RecordLog, payload: bytes) -> bytes:
    """Return the payload, or a reference to its chunks if it is too large for one record."""
    return (
        payload
        if len(payload) <= _MAX_INLINE_BYTES
        else json.dumps(pack_file(log, payload)).encode()
    )
