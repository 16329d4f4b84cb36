"""Operators, viewers and devices are different: each tries what only another one may."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection, broker_settings
from roost.site.accounts.users import Role
from roost.site.broker.feature_probe import find_missing_features

from tests.support.secured_broker import NOT_AUTHORIZED, Client, SecuredBroker

from .test_attacks import PRIVATE

pytestmark = pytest.mark.system

Connect = Callable[..., Client]
SHA = "a" * 64


@pytest.mark.parametrize("user", ["eye", "p1"])
def test_operators_can_send_requests_but_viewers_and_devices_cannot(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client, user: str
) -> None:
    """BROKER-004."""
    orders = ["proplets/p2/drain", "fl/rounds/start", "tasks/launch", "words/count",
              "fl/models/publish"]  # fmt: skip
    stranger = connect(shared_broker, user)
    assert {stranger.publish(topic) for topic in orders} == {NOT_AUTHORIZED}
    operator = connect(shared_broker, "operator")
    assert {operator.publish(topic) for topic in orders} == {0}
    assert admin_client.until(orders[-1]) == orders[:-1]


def test_operator_cannot_publish_as_a_service_or_device(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """BROKER-004."""
    operator = connect(shared_broker, "operator")
    forbidden = [
        "proplets/p1/presence", "proplets/p1/tasks/t1/report", "proplets/p1/tasks/t1/start",
        "fl/rounds/r1/updates/p1", "fml/updates", "tasks/t1/state", "workloads/state",
        "fl/rounds/r1/complete", "fl/rounds/r1/state", "fl/models/index", "fl/coordinator/state",
        f"blobs/p1/{SHA}/0", f"blobs/model-server/{SHA}/0", "anything",
    ]  # fmt: skip
    assert {topic: operator.publish(topic) for topic in forbidden} == dict.fromkeys(
        forbidden, NOT_AUTHORIZED
    )
    assert operator.publish("tasks/launch") == 0
    assert admin_client.until("tasks/launch") == []


def test_viewer_reads_states_but_not_updates(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """BROKER-004."""
    viewer = connect(shared_broker, "eye")
    viewer.subscribe("#")
    for topic in PRIVATE:
        admin_client.publish(topic)
    admin_client.publish("fl/rounds/r1/state")
    admin_client.publish("fl/rounds/r1/state/redacted")
    assert viewer.until("fl/rounds/r1/state/redacted") == []
    assert viewer.publish("proplets/eye/presence") == NOT_AUTHORIZED
    assert viewer.publish(f"blobs/eye/{SHA}/0") == NOT_AUTHORIZED
    assert viewer.publish("replies/eye/launch") == 0


@pytest.mark.parametrize(
    ("user", "password"),
    [("p1", "wrong"), ("coordinator", "p1's"), ("nobody", "x"), (None, None), ("operator", "x")],
)
def test_wrong_or_missing_credentials_are_rejected(
    shared_broker: SecuredBroker, connect: Connect, user: str | None, password: str | None
) -> None:
    """BROKER-001."""
    said = shared_broker.passwords["p1"] if password == "p1's" else password
    for port in (shared_broker.site.port, shared_broker.site.people_port):
        assert not connect(shared_broker, user, password=said, port=port).accepted


def test_loopback_allows_anonymous_clients_but_rejects_a_wrong_password(
    shared_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-001."""
    port = shared_broker.site.loopback_port
    assert connect(shared_broker, None, port=port).accepted
    assert connect(shared_broker, "coordinator", port=port).accepted
    assert not connect(shared_broker, "coordinator", port=port, password="guess").accepted


def test_operator_can_probe_broker_features_and_viewer_gets_a_role_error(
    shared_broker: SecuredBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-060."""
    for name, value in shared_broker.settings_of("people", "operator").items():
        monkeypatch.setenv(name, value)
    assert find_missing_features(broker_settings(), lists_many=True) == []
    monkeypatch.setenv("ROOST_BROKER", shared_broker.site.url)
    monkeypatch.setenv("ROOST_USERNAME", "eye")
    monkeypatch.setenv("ROOST_PASSWORD", shared_broker.passwords["eye"])
    with pytest.raises(RoostError, match="Only analysts, operators and administrators can send"):
        find_missing_features(broker_settings())
    with BrokerConnection.connect(shared_broker.site.url) as connection:
        for topic in ("stats/start", "stats/score"):
            with pytest.raises(RoostError, match="Statistics need the analyst role"):
                connection.publish(topic, b"{}")


@pytest.mark.parametrize("role", [Role.VIEWER, Role.ANALYST])
def test_every_role_may_retain_its_marker(
    shared_broker: SecuredBroker, role: Role, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The reply topic's permissions suffice, so listings do not wait for a timeout (WIRE-025)."""
    name = shared_broker.add(f"listing-{role.value}", role)
    url = shared_broker.site.url if role is Role.VIEWER else shared_broker.site.operator_url
    for variable, value in shared_broker.folder.environment(
        name, shared_broker.passwords[name], url
    ).items():
        monkeypatch.setenv(variable, value)
    with BrokerConnection.connect_as(broker_settings()) as connection:
        connection.collect("proplets/+/presence")
        assert not connection._marker._is_missing
