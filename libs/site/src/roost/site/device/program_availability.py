"""Waiting for local proplets to advertise a newly allowed program."""

from collections.abc import Sequence

from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import RoostError, WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection, decode_received, silence_logs
from roost.client.state.queries import online_proplets
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE

_TIMEOUT_S = 10.0
"""Proplets poll every second, but a busy machine takes longer."""


def wait_until_advertised(broker: str, program: str, proplets: Sequence[str]) -> None:
    """Wait briefly for the proplets to advertise the program, so that tasks can use it.

    Broker errors are ignored: the program has been allowed either way.
    """
    silence_logs()
    try:
        with BrokerConnection.connect(broker) as connection:
            is_program_advertised(connection, program, proplets, _TIMEOUT_S)
    except RoostError:
        return


def is_program_advertised(
    connection: BrokerConnection, program: str, proplets: Sequence[str], within_s: float
) -> bool:
    """Return whether all the given proplets that are online advertise the program in time."""
    online = set(online_proplets(connection)) & set(proplets)
    missing = {PRESENCE.format(proplet_id=name) for name in online}

    def have_all(received: ReceivedMessage) -> bool:
        presence = decode_received(PRESENCE, received, Presence)
        if presence is not None and program in presence.programs:
            missing.discard(received.topic)
        return not missing

    connection.subscribe(*missing)
    try:
        if missing:
            connection.await_message(have_all, within_s, f"not every proplet advertises {program}")
    except WaitTimeoutError:
        return False
    finally:
        connection.unsubscribe(*missing)
    return True
