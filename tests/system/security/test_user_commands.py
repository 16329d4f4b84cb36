"""`roost` commands of people with rights: what a viewer may, and operators at the same time."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from pydantic import SecretStr
from roost.chassis.settings import BrokerSettings
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection

from tests.support.secured_broker import Client, SecuredBroker

pytestmark = pytest.mark.system

Connect = Callable[..., Client]


def settings(broker: SecuredBroker, user: str) -> BrokerSettings:
    """How a person connects."""
    return BrokerSettings(
        broker=broker.site.operator_url if user == "operator" else broker.site.url,
        username=user,
        password=SecretStr(broker.passwords[user]),
        ca_file=broker.authority,
    )


def test_viewer_can_list_but_not_send_requests(
    shared_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-004."""
    device = connect(shared_broker, "p1")
    device.publish("proplets/p1/presence", b"here", retain=True)
    with BrokerConnection.connect_as(settings(shared_broker, "eye")) as wire:
        found = wire.collect("proplets/+/presence", "fl/rounds/+/state")
        assert [each.topic for each in found] == ["proplets/p1/presence"]
        with pytest.raises(RoostError, match="Not authorized: eye may not publish fl/rounds/start"):
            wire.publish("fl/rounds/start", b"{}")
    device.publish("proplets/p1/presence", b"", retain=True)


def test_listing_with_device_credentials_names_the_required_roles(
    shared_broker: SecuredBroker,
) -> None:
    """BROKER-004."""
    with (
        BrokerConnection.connect_as(settings(shared_broker, "p1")) as wire,
        pytest.raises(RoostError, match="only they and viewers can list"),
    ):
        wire.collect("proplets/+/presence")


def test_concurrent_listings_by_the_same_operator_are_complete(
    shared_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-003."""
    manager = connect(shared_broker, "manager")
    states = [f"tasks/t{number}/state" for number in range(50)]
    for topic in states:
        manager.publish(topic, b"running", retain=True)

    def listed(_number: int) -> int:
        with BrokerConnection.connect_as(settings(shared_broker, "operator")) as wire:
            return len(wire.collect("tasks/+/state"))

    with ThreadPoolExecutor(6) as pool:
        assert list(pool.map(listed, range(12))) == [len(states)] * 12
    for topic in states:
        manager.publish(topic, b"", retain=True)
