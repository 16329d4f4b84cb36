"""Waiting for local proplets to advertise a newly allowed program or imported dataset."""

from collections.abc import Sequence
from typing import Literal

from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import RoostError, WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection, decode_received, silence_logs
from roost.client.state.queries import online_proplets
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE

Kind = Literal["programs", "mounts"]
_TIMEOUT_S = 10.0
"""Proplets poll every second, but a busy machine takes longer."""


def wait_until_advertised(
    broker: str, name: str, proplets: Sequence[str], kind: Kind = "programs"
) -> None:
    """Wait briefly for the proplets to advertise a program or dataset, so that tasks can use it.

    Broker errors are ignored: the change has been stored either way.
    """
    silence_logs()
    try:
        with BrokerConnection.connect(broker) as connection:
            is_advertised(connection, name, proplets, _TIMEOUT_S, kind)
    except RoostError:
        return


def is_advertised(
    connection: BrokerConnection,
    name: str,
    proplets: Sequence[str],
    within_s: float,
    kind: Kind = "programs",
) -> bool:
    """Return whether all the given proplets that are online advertise the name in time."""
    online = set(online_proplets(connection)) & set(proplets)
    missing = {PRESENCE.format(proplet_id=proplet) for proplet in online}

    def have_all(received: ReceivedMessage) -> bool:
        presence = decode_received(PRESENCE, received, Presence)
        if presence is not None and name in getattr(presence, kind):
            missing.discard(received.topic)
        return not missing

    connection.subscribe(*missing)
    try:
        if missing:
            connection.await_message(have_all, within_s, f"not every proplet advertises {name}")
    except WaitTimeoutError:
        return False
    finally:
        connection.unsubscribe(*missing)
    return True
