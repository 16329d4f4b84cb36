"""A command's connection with the login of the enrolled device that it runs on."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from roost.chassis.mqtt.broker_faults import SHORT_CONNECTION_S
from roost.chassis.mqtt.session import Session
from roost.client.mqtt.connection import BrokerConnection, broker_settings

_RECONNECT_DELAY_S: Final = 1.5 * SHORT_CONNECTION_S


@contextmanager
def connect_as_device(login: Mapping[str, str]) -> Iterator[BrokerConnection]:
    """Connect with a device's broker settings, which are given by field name.

    The broker allows one connection per device, so the command and a running proplet displace each
    other. The command reconnects slowly, or the proplet would mistake it for a duplicate and exit.
    """
    with BrokerConnection.connect_as(broker_settings(**login)) as connection:
        if isinstance(connection.session, Session):
            connection.session.reconnect_delay_s = lambda: _RECONNECT_DELAY_S
        yield connection
