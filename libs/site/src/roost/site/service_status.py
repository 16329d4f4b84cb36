"""The check of whether each service of a site responds, which every role can run (WIRE-114)."""

import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final

from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.site.broker.external_broker_checks import PING_TIMEOUT_S, ping_services
from roost.site.service_registry import SERVICES
from roost.site.state_dir import SERVICES as ALWAYS_STARTED
from roost.site.state_dir import StateDir
from roost.wire.service_messages import (
    HEARTBEAT,
    HEARTBEAT_INTERVAL_S,
    Heartbeat,
    list_site_servers,
)

RUNNING, DOWN, UNKNOWN = "running", "not responding", "unknown"
HEARTBEAT_TIMEOUT_S: Final = HEARTBEAT_INTERVAL_S + PING_TIMEOUT_S
_MANAGER: Final = "manager"


def check_services(connection: BrokerConnection, state: StateDir | None = None) -> dict[str, str]:
    """Return `RUNNING`, `DOWN` or `UNKNOWN` for each service of a site.

    A service is unknown if this user may not ping it, and an older release or ACL provides no
    heartbeat.

    Args:
        connection: The connection to the site's broker.
        state: The site's state folder, or None if it may be on another machine.
    """
    deadline = time.monotonic() + HEARTBEAT_TIMEOUT_S
    heartbeats = dict(_read_heartbeats(connection))
    listed = heartbeats.get(_MANAGER, Heartbeat()).site_services
    beating = list_site_servers(heartbeats, None if listed is None else (_MANAGER, *listed))
    required = beating | _started_services(state)
    names = [
        service.name
        for service in SERVICES
        if service.name in required
        or (listed is None and service.state and connection.retained(service.state.template))
    ]
    try:  # A ping is faster than the next heartbeat, and every release answers it.
        running, checked = {reply.service for reply in ping_services(connection, names)}, {*names}
    except RoostError:
        running, checked = set(), beating
    # Some brokers drop a denied ping without an error.
    deadline = max(deadline, time.monotonic() + HEARTBEAT_INTERVAL_S + 1)
    running |= _await_heartbeats(connection, beating.intersection(names) - running, deadline)
    return {
        name: RUNNING if name in running else DOWN if name in checked else UNKNOWN for name in names
    }


def _read_heartbeats(connection: BrokerConnection) -> Iterator[tuple[str, Heartbeat]]:
    for received in connection.collect(HEARTBEAT.filter):
        fields = HEARTBEAT.match(received.topic)
        if fields and (heartbeat := decode_received(HEARTBEAT, received, Heartbeat)) is not None:
            yield fields["service"], heartbeat


def _await_heartbeats(
    connection: BrokerConnection, names: Collection[str], deadline: float
) -> set[str]:
    """Return the named services that publish a heartbeat before a monotonic deadline."""
    missing = {HEARTBEAT.format(service=name): name for name in names}
    if missing:
        connection.subscribe(HEARTBEAT.filter, retained=False)
    while missing and (received := connection.next(deadline - time.monotonic())) is not None:
        if not received.retain:
            missing.pop(received.topic, None)
        if time.monotonic() > deadline:
            break
    connection.unsubscribe(HEARTBEAT.filter)
    return {*names} - {*missing.values()}


def _started_services(state: StateDir | None) -> set[str]:
    """Return the services that the folder's running `roost up` has started, or else the manager.

    The phone bridge is optional: its absence is a problem only while phones are paired.
    """
    with suppress(OSError):  # The folder belongs to another user.
        if state is not None and state.running_pid() and (instance := state.read_instance()):
            return set(ALWAYS_STARTED) - (set() if instance.dashboard else {"dashboard"})
    return {_MANAGER}
