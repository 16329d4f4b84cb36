"""Logins and permissions on three RMQTT nodes with the generated settings, using plain clients."""

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

import pytest
from roost.site import device_admin
from roost.site.accounts.cluster_access.accounts import (
    MAINTENANCE_USER,
    AccountCache,
    cluster_secret,
)
from roost.site.accounts.users import Role
from roost.site.broker_folder import BrokerFolder
from roost.site.cluster.login_endpoint import LoginEndpoint

from tests.support import cli, secured_broker
from tests.support.cluster_site import declare, login_endpoint, nodes_of
from tests.support.rmqtt import NODES, node_host
from tests.support.secured_broker import NOT_AUTHORIZED, Client, SecuredBroker
from tests.support.waiting import DEADLINE_S, wait_until
from tests.system.security.test_attacks import FORBIDDEN, PRIVATE, persistent_session

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

connect, roost = secured_broker.connect, cli.roost
Login = Callable[..., Client]
PASSWORD = "test-password"


@dataclass
class _Site:
    """A site whose login endpoint runs in this process."""

    folder: BrokerFolder
    running: ExitStack = field(default_factory=ExitStack)

    def start_endpoint(self) -> None:
        self.running.enter_context(login_endpoint(self.folder))
        operator = self.folder.read_environment("people", "operator")
        secured_broker.log_in(operator, within_s=DEADLINE_S)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[_Site]:
    site = _Site(declare(tmp_path_factory.mktemp("cluster")))
    roles = {"p1": Role.DEVICE, "p2": Role.DEVICE, "eye": Role.VIEWER, "ana": Role.ANALYST}
    for name, role in roles.items():
        site.folder.add_user(name, role, PASSWORD)
    with nodes_of(site.folder), site.running:
        site.start_endpoint()
        yield site


@pytest.fixture
def login(site: _Site, connect: Login) -> Login:
    broker = SecuredBroker(site.folder, process=None)

    def log_in(user: str | None, **options: Any) -> Client:
        return connect(broker, user, **{"password": PASSWORD, "client_id": user, **options})

    return log_in


@pytest.fixture
def witness(site: _Site, login: Login) -> Client:
    return login(MAINTENANCE_USER, password=cluster_secret(site.folder.paths, "maintenance"))


def test_only_known_users_connect(login: Login) -> None:
    assert login("p1").accepted
    assert not login("p1", password="wrong").accepted
    assert not login("stranger").accepted
    assert not login(None).accepted


def test_device_publishes_only_to_its_topics_after_one_login_check(
    login: Login, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-151."""
    calls, answer = [], LoginEndpoint.answer
    monkeypatch.setattr(LoginEndpoint, "answer", lambda *args: calls.append(1) or answer(*args))
    device = login("p1")
    for retain in (False, True):
        assert {device.publish(topic, retain=retain) for topic in FORBIDDEN} == {NOT_AUTHORIZED}
    assert device.publish("proplets/p1/telemetry") == 0
    assert device.subscribe("proplets/p1/tasks/+/start") == [1]
    assert len(calls) == 1


def test_subscriptions_cannot_be_wider_than_the_permissions(login: Login) -> None:
    device = login("p1")
    wide = ["#", "+/#", "$SYS/#", "proplets/+/tasks/+/start", "blobs/+/+/+", "fl/models/#"]
    assert min(device.subscribe(*PRIVATE, *wide, "proplets/#", "tasks/+/+")) >= 128
    assert device.subscribe("$share/group/fl/rounds/+/updates/+")[0] >= 128
    assert device.subscribe("$share/group/proplets/+/presence")[0] >= 128


def test_people_have_the_permissions_of_their_roles(site: _Site, login: Login) -> None:
    viewer, analyst = login("eye"), login("ana")
    assert viewer.subscribe("tasks/+/state/redacted", "tasks/+/state") == [1, NOT_AUTHORIZED]
    granted = AccountCache(site.folder.paths).current().by_user["ana"].permissions.write
    request = next(topic for topic in granted if "tasks/launch" in topic)
    assert (analyst.publish(request), viewer.publish(request)) == (0, NOT_AUTHORIZED)
    assert analyst.publish("proplets/p1/drain") == NOT_AUTHORIZED


def test_no_user_takes_over_a_session_even_after_a_restart(site: _Site, login: Login) -> None:
    """BROKER-152."""
    device, command = login("p2"), login("ana", client_id="roost-0123abcd")
    login("ana", client_id="copy", properties=persistent_session(600), clean=False).close()
    for _ in range(2):
        for client_id in ("p2", "manager", "roost-0123abcd", "copy"):
            assert not login("p1", client_id=client_id).accepted
            assert not login("eye", client_id=client_id).accepted
        site.running.close()
        site.start_endpoint()
    assert device.publish("proplets/p2/telemetry") == command.publish("replies/ana/launch") == 0


@pytest.mark.parametrize("fault", ["down", "slow", "error"])
def test_nobody_new_connects_while_the_endpoint_fails(
    site: _Site, login: Login, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    """BROKER-151."""
    connected, finished = login("p2"), threading.Event()

    def answer(*_args: object) -> tuple[HTTPStatus, dict[str, str]]:
        if fault == "down":  # Connections that a node keeps open would close with the process.
            raise ConnectionResetError
        if fault == "slow":
            finished.wait(DEADLINE_S)
        return HTTPStatus(200 if fault == "slow" else 500), {"result": "allow"}

    with monkeypatch.context() as patch:
        patch.setattr(LoginEndpoint, "answer", answer)
        if fault == "down":
            site.running.close()
        assert not any(login("p1", host=node_host(node)).accepted for node in NODES)
        finished.set()
    assert connected.publish("proplets/p2/telemetry") == 0
    if fault == "down":
        site.start_endpoint()
    assert login("p1").accepted


def test_revocation_closes_connections_on_every_node(
    site: _Site, login: Login, roost: Callable[..., cli.CommandResult]
) -> None:
    """BROKER-153."""
    site.folder.add_user("lost", Role.DEVICE, PASSWORD)
    site.folder.add_user("left", Role.ANALYST, PASSWORD)
    ids = ["a/b", "a b?c#d", "ä%2F/../"]
    clients = [login("left", client_id=ids[node - 1], host=node_host(node)) for node in NODES]
    clients.append(login("lost"))
    bystander = login("p1")
    assert all(client.accepted for client in clients)
    assert device_admin.revoke(site.folder, "lost") is device_admin.RevocationOutcome.DISCONNECTED
    assert roost("user", "remove", "left", "--state", site.folder.paths.root.parent).code == 0
    for client in clients:
        client.ended.get(timeout=DEADLINE_S)
    assert not login("lost").accepted
    assert not login("left").accepted
    assert bystander.publish("proplets/p1/telemetry") == 0


def test_join_server_completes_an_interrupted_revocation(site: _Site, login: Login) -> None:
    """BROKER-153."""
    site.folder.add_user("reused", Role.DEVICE, PASSWORD)
    device = login("reused")
    assert device.accepted
    site.folder.remove_user("reused")
    site.folder.add_user("reused", Role.DEVICE, "another password")
    device.ended.get(timeout=DEADLINE_S)


def test_rmqtt_lets_a_final_plus_grant_a_multi_level_wildcard(login: Login) -> None:
    """A defect of RMQTT, which the guide lists under its limits."""
    assert login("ana").subscribe("fl/first/start", "fl/first/start/#") == [NOT_AUTHORIZED, 1]


def test_rmqtt_publishes_a_last_will_that_the_acl_forbids(login: Login, witness: Client) -> None:
    """A defect of RMQTT. If this test fails, remove the warning from the guide and the command."""
    device = login("p1", will="forbidden/will")
    assert device.publish("forbidden/will") == NOT_AUTHORIZED
    device.drop_connection()
    wait_until(lambda: witness.subscribe("forbidden/will") and not witness.inbox.empty())
