"""The device role of a large site grants what the list of all devices grants, and no more."""

import io
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest
from roost.cli import app
from roost.client.errors import UsageError, WaitTimeoutError
from roost.doctor import broker as doctor
from roost.protocol.phone.messages import BridgeCard, BridgeStatus, InviteLine, PhonesState
from roost.site import device_admin, team_admin
from roost.site.accounts import auth_files, role_acl
from roost.site.accounts.team import Team
from roost.site.accounts.users import BrokerUsers, Role, User, hash_password
from roost.site.acl import Permissions
from roost.site.broker_config.mosquitto import mosquitto_version
from roost.site.broker_folder import BrokerFolder
from roost.site.login_check import log_in
from roost.site.phone_invitations import invite_phone
from roost.site.secret_files import write_private
from roost.site.service_registry import BRIDGE
from roost.supervisor.processes.log_sink import LogSink

from tests.support.mosquitto_releases import mosquittos
from tests.support.secured_broker import (
    NOT_AUTHORIZED,
    NOW,
    WORKLOADS,
    Client,
    SecuredBroker,
    make_site,
    running_broker,
)

Connect = Callable[..., Client]
Access = set[tuple[str, str, str]]
INVITATION_TIMEOUT_S = 60.0
PASSWORD = "secret"
EXAMPLES = ("word-count.toml", "sensor-summary.toml")
USERS = {
    "p1": Role.DEVICE, "any": Role.DEVICE, "eye": Role.VIEWER, "owl": Role.SENSOR,
    "ada": Role.ANALYST, "adam": Role.ADMINISTRATOR, "retired": Role.SERVICE,
}  # fmt: skip
CHAINED = """
[[launch]]
topic = "chain/start"
key = "chain-{id}"
for_each = "proplets"
[launch.task]
proplet = "{each}"
image = "{image}"
inputs = [{ name = "previous", topic = "chain/{id}/{source}" }]
outputs = [{ file = "next", topic = "chain/{id}/{each}" }]
"""


def add_users(folder: BrokerFolder, roles: dict[str, Role]) -> None:
    """Add users in one step, and give all users the same password."""
    hashed = hash_password(PASSWORD)
    with folder.edit_users() as store:
        roles = {name: user.role for name, user in folder.users().by_name.items()} | roles
        store(BrokerUsers({name: User(name, role, hashed) for name, role in roles.items()}))


def enlarge(folder: BrokerFolder) -> None:
    add_users(folder, {f"d{n}": Role.DEVICE for n in range(role_acl.MAX_LISTED_DEVICES + 1)})


def sample_topics(acl: str, names: list[str]) -> list[str]:
    """Return topics for every rule, with each of `names` wherever a rule has a device's name."""
    filters = set(re.findall(r"^topic \w+ (.+)$", acl, re.MULTILINE))
    filters |= {topic.replace("proplets/+", "proplets/p1") for topic in filters}
    own = {topic for topic in filters if "/p1" in topic and not topic.startswith("teams/")}
    filters |= {topic.replace("/p1", f"/{name}") for topic in own for name in names}
    return sorted({re.sub("[+#]", "x", topic) for topic in filters})


def measure_access(clients: dict[str, Client], witness: Client, topics: list[str]) -> Access:
    """Return each user, verb and topic that the broker allows."""

    def publish_all(client: Client, payload: str) -> None:
        for topic in topics:
            client.paho.publish(topic, payload)
        client.subscribe("barrier")

    def drain(client: Client) -> Iterator[tuple[str, str]]:
        client.paho.unsubscribe("#")
        client.subscribe("barrier")  # The acknowledgement follows all earlier messages.
        while not client.inbox.empty():
            message = client.inbox.get()
            yield message.payload.decode(), message.topic

    witness.subscribe("#")
    for name, client in clients.items():
        publish_all(client, name)
    access = {(name, "write", topic) for name, topic in drain(witness)}
    for client in clients.values():
        client.subscribe("#")
    publish_all(witness, "")
    return access | {(name, "read", topic) for name in clients for _, topic in drain(clients[name])}


@pytest.mark.system
@pytest.mark.parametrize("program", mosquittos(), ids=mosquitto_version)
@pytest.mark.parametrize("chained", [False, pytest.param(True, marks=pytest.mark.thorough)])
def test_no_user_gains_access_from_the_device_role(
    tmp_path: Path, connect: Connect, program: str, chained: bool
) -> None:
    """BROKER-120, BROKER-121."""
    workloads, prefix = shutil.copytree(WORKLOADS, tmp_path / "workloads"), "site/" * chained
    (workloads / "chain.toml").write_text(CHAINED * chained)
    site = make_site(tmp_path, workloads=str(workloads), prefix=prefix)
    with running_broker(tmp_path, site, program) as broker:
        folder, port = broker.folder, site.loopback_port
        team = team_admin.add_team(folder, Team.new("red", str(WORKLOADS)))
        add_users(team, {"p1": Role.DEVICE})
        add_users(folder, USERS)
        names = [*folder.users().by_name, *map(team.user_name, ("p1", "operator"))]
        broker.add("first")
        listed = folder.paths.acl.read_text()
        assert "pattern" not in listed
        topics = sample_topics(listed, [*names, "phone"])
        clients = {name: connect(broker, name, password=PASSWORD, port=port) for name in names}
        witness = connect(broker, None, port=port)
        before = measure_access(clients, witness, topics)
        assert {name for name, _, _ in before} == set(names) - {"retired"}

        enlarge(folder)
        broker.add("second")
        assert f"pattern write {prefix}proplets/%u/presence" in folder.paths.acl.read_text()
        after = measure_access(clients, witness, topics)
        assert after - before == set()
        for name, verb, topic in before - after:
            root, owner, leaf = topic.removeprefix(prefix).split("/")
            assert (verb, root) == ("read", "proplets")
            if name == BRIDGE:
                assert (leaf, folder.users().by_name[owner].role) == ("state", Role.DEVICE)
            else:
                assert USERS[name] is Role.DEVICE
                assert folder.users().by_name[owner].role is not Role.DEVICE

        folder.restrict_bridge(["phone", "p1"])
        broker.add("third")
        restricted = measure_access(clients, witness, topics)
        assert restricted - before == set()
        for name, _, topic in after - restricted:
            assert "phone" not in topic.split("/")
            assert name == BRIDGE or f"proplets/{BRIDGE}/" in topic


@pytest.mark.system
def test_enrollment_changes_no_rule_in_a_prepared_site(
    tmp_path: Path, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Follow the sizing guide (BROKER-120, BROKER-121)."""
    monkeypatch.setattr(doctor, "LARGE_FLEET", 200)
    (own := tmp_path / "workloads").mkdir()
    site = make_site(tmp_path, workloads=str(own), builtin_workloads=str(WORKLOADS))
    with running_broker(tmp_path, site) as broker:
        folder = broker.folder
        enlarge(folder)
        [finding] = doctor._check_per_device_rules(folder)
        assert "roost device phone restrict" in str(finding)
        assert "sensors/+/any/summary, words/+/counts" in str(finding)
        for name in EXAMPLES:
            (own / name).touch()
        restrict = ["phone", "restrict", "--state", str(tmp_path), "--broker", site.service_url]
        assert app.main(restrict) == 0
        assert not list(doctor._check_per_device_rules(folder))
        rules = folder.paths.acl.read_text()
        device = connect(broker, broker.add("attic"))
        assert folder.paths.acl.read_text() == rules
        assert device.publish("proplets/attic/presence") < NOT_AUTHORIZED
        bridge = connect(broker, BRIDGE, password=PASSWORD, port=site.people_port)
        for client in (device, bridge):
            assert client.publish("proplets/d1/presence") == NOT_AUTHORIZED
        bridge.subscribe("proplets/#", "phones/invite")
        device.publish("proplets/attic/presence")
        connect(broker, None, port=site.loopback_port).publish("phones/invite")
        assert bridge.until("phones/invite") == []

        state = PhonesState(invites=(InviteLine(invite_id="i", device="remote"),))
        bridge.publish("phones/state", state.encode(), retain=True)
        assert app.main(restrict) == 0
        card = BridgeCard(status=BridgeStatus.ONLINE, boot_id="b", url="https://localhost")
        bridge.publish("phones/bridge", card.encode(), retain=True)
        with device_admin.connect_anonymously(site) as connection, pytest.raises(WaitTimeoutError):
            invite_phone(
                connection,
                "local",
                folder.paths.root,
                minutes=1,
                within_s=INVITATION_TIMEOUT_S,
                timeout_s=0,
            )
        assert app.main(["broker", "setup", "--state", str(tmp_path)]) == 0
        assert folder.site().phones == ("local", "remote")
        assert app.main([*restrict, "--undo"]) == 0
        assert folder.site().phones is None


@pytest.mark.system
def test_revoked_users_do_not_keep_the_device_role(
    secured_broker: SecuredBroker, connect: Connect, tmp_path: Path
) -> None:
    """A removal may be interrupted before it reaches the password files (BROKER-122)."""
    folder = secured_broker.folder
    enlarge(folder)
    secured_broker.add("eye", Role.VIEWER)
    passwords = folder.paths.passwords("devices").read_text()
    folder.remove_user("eye")
    assert folder.modified_auth_files() == []
    late_user = f"late:{hash_password(PASSWORD)}\n"  # Its login proves the reload.
    write_private(folder.paths.passwords("devices"), passwords + late_user)
    folder.reload()
    log_in(folder.environment("late", PASSWORD, secured_broker.site.url))
    assert connect(secured_broker, "eye").publish("proplets/eye/presence") == NOT_AUTHORIZED
    assert (
        connect(secured_broker, secured_broker.add("eye")).publish("proplets/eye/presence")
        < NOT_AUTHORIZED
    )

    log, console = (tmp_path / "mosquitto.log").read_text(), io.StringIO()
    with closing(LogSink(tmp_path / "logs", console, ["broker"])) as sink:
        for line in log.splitlines()[:-1]:  # The last line may be incomplete.
            sink.write("broker", line)
    assert "ACL pattern" in log
    assert "ACL pattern" not in console.getvalue()


def test_only_the_latest_revocations_are_listed() -> None:
    """BROKER-122."""
    names = [f"d{n:04}" for n in range(role_acl.MAX_REVOKED)]
    section = role_acl.render_revoked(role_acl.render_revoked("", names, ()), ["last"], ())
    assert re.findall(r"^user (.+)", section, re.MULTILINE) == [*names[1:], "last"]


def test_setup_migrates_a_listed_fleet_and_denies_anonymous_clients(tmp_path: Path) -> None:
    """BROKER-120."""
    folder, site = BrokerFolder(tmp_path / "broker"), make_site(tmp_path, loopback_port=None)
    folder.setup(site, NOW)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(role_acl, "MAX_LISTED_DEVICES", 1_000)
        add_users(folder, {f"d{n}": Role.DEVICE for n in range(201)})
    passwords = folder.paths.passwords("everyone").read_text()
    folder.setup(site, NOW)
    assert folder.paths.passwords("everyone").read_text() == passwords
    assert "\ntopic deny #\n" in folder.paths.acl.read_text().partition("\nuser ")[0]


@pytest.mark.parametrize("topic", ["+/a", "#", "%u/a", "a/%c", "teams/red/a", "$SYS/a"])
def test_filters_that_could_reach_other_users_are_not_patterns(topic: str) -> None:
    device = Permissions(read=[topic])
    assert role_acl.plan_device_role(device, {}, "").per_device == device


def test_an_acl_that_would_crash_the_broker_is_refused(
    folder: BrokerFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-121."""
    monkeypatch.setattr(auth_files, "MAX_BRIDGE_DENIALS", 10)
    add_users(folder, {"p1": Role.DEVICE, "p2": Role.DEVICE})
    with pytest.raises(UsageError, match="roost device phone restrict"):
        device_admin.invite(folder, "p3", {}, NOW, timedelta(hours=1))
    folder.restrict_bridge([])
    device_admin.invite(folder, "p3", {}, NOW, timedelta(hours=1))
    with pytest.raises(UsageError, match="2 devices"):
        folder.restrict_bridge(None)
    assert folder.site().phones == ()
