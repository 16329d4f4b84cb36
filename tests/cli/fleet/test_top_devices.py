"""A live `roost top` lists a large fleet from the manager's pages."""

from unittest.mock import Mock

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.cli import top_devices
from roost.client.errors import RoostError
from roost.client.mqtt.fleet_reader import FLEET_FILTERS
from roost.client.state.read_model import EntityKind, ReadModel


def presence(name: str) -> ReceivedMessage:
    payload = f'{{"proplet_id":"{name}","status":"online","boot_id":"b"}}'
    return ReceivedMessage(f"proplets/{name}/presence", payload.encode())


def test_a_fleet_that_grows_is_polled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(top_devices, "_MIN_PAUSE_S", 0)
    connection, site = Mock(), ReadModel(keeps_read=True)
    connection.collect.side_effect = [RoostError("cannot list all proplets"), [presence("new")]]
    devices = top_devices.DeviceRefresher(connection, site)
    devices.refresh()
    assert not devices.status
    connection.subscribe.assert_called_once_with(*FLEET_FILTERS)
    for number in range(251):
        site.apply(presence(f"pi-{number}"), 0)
    devices.refresh()
    connection.unsubscribe.assert_called_once_with(*FLEET_FILTERS)
    assert devices.status.startswith("OUTDATED")
    assert devices.status.endswith("cannot list all proplets")
    devices.refresh()
    assert devices.status.startswith("devices as of")
    assert site.names(EntityKind.PROPLET) == ["new"]
