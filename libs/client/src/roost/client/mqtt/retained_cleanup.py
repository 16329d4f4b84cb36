"""Listing and clearing a broker's retained messages."""

from collections.abc import Iterable
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerRejectedError, BrokerUnavailableError, FetchTimeoutError
from roost.chassis.transfer.fetcher import publish_all
from roost.client.errors import NoBroker, RoostError
from roost.client.mqtt.connection import BrokerConnection

_ACK_TIMEOUT_S: Final = 20.0


def retained_sizes(wire: BrokerConnection, filters: Iterable[str]) -> dict[str, int]:
    """Return the payload size in bytes of each retained topic that matches the filters.

    Payloads are discarded as they arrive, since models or a hostile device's messages can take
    gigabytes.

    Raises:
        NoBroker: If the connection to the broker is lost.
    """
    return {
        message.topic: len(message.payload)
        for message in wire.iter_retained(*filters)
        if message.retain
    }


def clear_retained(
    wire: BrokerConnection, topics: Iterable[str], properties: tuple[tuple[str, str], ...] = ()
) -> None:
    """Delete the retained messages on the given topics, with optional MQTT user properties.

    Raises:
        RoostError: If the broker rejects a deletion.
        NoBroker: If the connection to the broker is lost.
    """
    deletions = (Publish(topic, b"", retain=True, properties=properties) for topic in topics)
    try:
        publish_all(wire.session, deletions, _ACK_TIMEOUT_S)
    except BrokerRejectedError as error:
        raise RoostError(str(error)) from error
    except (BrokerUnavailableError, FetchTimeoutError) as error:
        raise NoBroker(f"{wire.url}: {error}") from error
