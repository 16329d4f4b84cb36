"""Teams on one mosquitto: none reaches another one's topics, and each is a whole Roost."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.chassis.storage.store import Store
from roost.cli import app
from roost.client.errors import NoBroker, RoostError
from roost.site import device_admin, device_enrollment, team_admin
from roost.site.accounts.team import Team
from roost.site.accounts.users import Role, new_password
from roost.site.broker_folder import BrokerFolder
from roost.site.enrollment import KeyCertificateRequest, renew_key_certificate
from roost.site.login_check import log_in
from roost.site.state_dir import StateDir
from roost.site.store.migrations import MIGRATIONS

from tests.support.processes import Process
from tests.support.secured_broker import (
    NOT_AUTHORIZED,
    NOW,
    WORKLOADS,
    Client,
    SecuredBroker,
    Serve,
    invitation_url,
)
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S
from tests.system.security.test_multiple_hosts import Host, hosts  # noqa: F401 - a fixture

PAGE = Page("../guides/operations/users.md")
Connect = Callable[..., Client]
_PEOPLES = (Role.OPERATOR, Role.BRIDGE)


def team(site: BrokerFolder, name: str) -> BrokerFolder:
    """Make one."""
    return team_admin.add_team(site, Team.new(name, str(WORKLOADS)))


def everybody(
    secured_broker: SecuredBroker, folder: BrokerFolder, connect: Connect
) -> dict[str, Client]:
    """Connect a user of each kind that a team or site has, by their names at the broker."""
    passwords = {"operator": folder.read_environment("people", "operator")["ROOST_PASSWORD"]}
    for name in folder.users().names_with_role(Role.SERVICE, Role.BRIDGE):
        passwords[name] = folder.read_environment("services", name)["ROOST_PASSWORD"]
    for name, role in (("eye", Role.VIEWER), ("owl", Role.SENSOR), ("attic", Role.DEVICE)):
        passwords[name] = new_password()
        folder.add_user(name, role, passwords[name])
    site = secured_broker.site
    log_in(folder.environment("attic", passwords["attic"], site.url))
    found = {}
    for name, user in folder.users().by_name.items():
        port, known_as = (
            site.people_port if user.role in _PEOPLES else site.port,
            folder.user_name(name),
        )
        found[known_as] = connect(secured_broker, known_as, password=passwords[name], port=port)
        assert found[known_as].accepted, known_as
    return found


def in_use(folder: BrokerFolder) -> list[str]:
    """Return a topic for each right that somebody of a team or site has."""
    rights = re.findall(r"^topic (?:read|write) (.+)$", folder.paths.acl.read_text(), re.MULTILINE)
    return sorted({re.sub(r"[+#]", "x", each) for each in rights})


@pytest.mark.system
@pytest.mark.slow
def test_users_cannot_read_or_write_outside_their_team(
    secured_broker: SecuredBroker, connect: Connect
) -> None:
    """One team's name is a prefix of the other's, and the site has no topic prefix (BROKER-070)."""
    folders = [
        secured_broker.folder,
        team(secured_broker.folder, "red"),
        team(secured_broker.folder, "red-2"),
    ]
    users = [everybody(secured_broker, each, connect) for each in folders]
    topics = [in_use(each) for each in folders]
    topics[0] = [each for each in topics[0] if not each.startswith("teams/")]
    root = connect(secured_broker, None, port=secured_broker.site.loopback_port)
    for topic in (topic for each in topics for topic in each):
        assert root.publish(topic, retain=True) != NOT_AUTHORIZED
    for own, clients in zip(topics, users, strict=True):
        foreign = [topic for each in topics if each is not own for topic in each]
        assert len(foreign) > 100
        heard: set[str] = set()
        for name, client in clients.items():
            client.subscribe("#")
            assert {client.publish(topic) for topic in foreign} == {NOT_AUTHORIZED}, name
            while not client.inbox.empty():  # what is retained came before these answers
                heard.add(client.inbox.get().topic)
        assert heard <= set(own)
        assert len(heard) > len(own) / 2, "what is their own they do read"


@pytest.mark.system
def test_operator_cannot_disconnect_another_team_by_guessing_client_ids(
    secured_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-071."""
    red, blue = team(secured_broker.folder, "red"), team(secured_broker.folder, "blue")
    manager = red.read_environment("services", "manager")
    other = blue.read_environment("people", "operator")
    log_in(other)
    assert manager["ROOST_BROKER"] == secured_broker.site.url
    victim = connect(
        secured_broker, manager["ROOST_USERNAME"], password=manager["ROOST_PASSWORD"],
        client_id="teams/red/manager",
    )  # fmt: skip
    login = {"password": other["ROOST_PASSWORD"], "port": secured_broker.site.people_port}
    for guess in ("teams/red/manager", "red.manager", "red" + blue.user_name("manager")[4:]):
        assert connect(secured_broker, other["ROOST_USERNAME"], client_id=guess, **login).accepted
    assert victim.publish("teams/red/tasks/t/state") != NOT_AUTHORIZED
    assert victim.ended.empty()


@pytest.mark.system
def test_same_named_devices_are_enrolled_and_revoked_per_team(
    secured_broker: SecuredBroker, serve: Serve, tmp_path: Path
) -> None:
    """BROKER-072."""
    site = secured_broker.folder
    folders = {"site": site, "red": team(site, "red"), "blue": team(site, "blue")}
    serve(site)
    places = {name: device_enrollment.DeviceFolder(tmp_path / name) for name in folders}
    joined = {
        n: device_enrollment.enroll(places[n], invitation_url(each, "attic"))[1]
        for n, each in folders.items()
    }
    prefixes = [each.get("ROOST_TOPIC_PREFIX") for each in joined.values()]
    assert prefixes == [None, "teams/red/", "teams/blue/"]
    key, password = places["blue"].sum_keys.public.sign, joined["blue"]["ROOST_PASSWORD"]
    assert renew_key_certificate(
        site, KeyCertificateRequest(name="attic", password=password, key=key), NOW
    ).card
    device_enrollment.unenroll(joined["red"], secured_broker.authority.read_bytes())
    assert [each.users().names_with_role(Role.DEVICE) for each in folders.values()] == [
        ["attic"],
        [],
        ["attic"],
    ]
    assert (
        device_admin.revoke(folders["blue"], "attic") is device_admin.RevocationOutcome.DISCONNECTED
    )
    log_in(joined["site"])
    for name in ("red", "blue"):
        with pytest.raises(NoBroker):
            log_in(joined[name], within_s=0)


@pytest.mark.system
def test_removing_a_team_clears_only_its_connections_and_messages(
    secured_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-073."""
    red = everybody(secured_broker, team(secured_broker.folder, "red"), connect)
    blue = everybody(secured_broker, team(secured_broker.folder, "blue"), connect)
    root = connect(secured_broker, None, port=secured_broker.site.loopback_port)
    for topic in ("teams/red/x", "teams/blue/x", "x"):
        root.publish(topic, retain=True)
    team_admin.remove_team(secured_broker.folder, "red")
    assert all(client.ended.get(timeout=DEADLINE_S) for client in red.values())
    root.subscribe("#")
    root.publish("end")
    assert sorted(root.until("end")) == ["teams/blue/x", "x"]
    assert all(client.ended.empty() for client in blue.values())
    rights = secured_broker.folder.paths.acl.read_text()
    secured_broker.folder.setup(secured_broker.site, NOW)
    assert secured_broker.folder.paths.acl.read_text() == rights


@pytest.mark.system
@pytest.mark.parametrize("then", ["remove", "add"])
def test_messages_that_could_not_be_cleared_never_reach_a_later_team(
    secured_broker: SecuredBroker, connect: Connect, monkeypatch: pytest.MonkeyPatch, then: str
) -> None:
    """A second `remove`, or the `add` of that name, finishes the removal (BROKER-073)."""

    def fail(*_: object) -> None:
        raise NoBroker("the broker went away")

    team(secured_broker.folder, "red")
    root = connect(secured_broker, None, port=secured_broker.site.loopback_port)
    root.publish("teams/red/secret", retain=True)
    with monkeypatch.context() as patch:
        patch.setattr(team_admin, "clear_retained", fail)
        with pytest.raises(RoostError):
            team_admin.remove_team(secured_broker.folder, "red")
        with pytest.raises(RoostError, match="roost team remove red"):
            team(secured_broker.folder, "red")
    (team_admin.remove_team if then == "remove" else team)(secured_broker.folder, "red")
    root.subscribe("#")
    root.publish("end")
    assert "teams/red/secret" not in root.until("end")


@pytest.mark.system
@pytest.mark.parametrize("step", ["roost.site.broker_folder.BrokerFolder.reload", "shutil.rmtree"])
def test_an_interrupted_removal_passes_no_password_on_to_a_later_team(
    secured_broker: SecuredBroker, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    """The new team does not inherit the removed team's users (BROKER-073)."""
    old = team(secured_broker.folder, "red").read_environment("people", "operator")
    with monkeypatch.context() as patch:
        patch.setattr(step, Mock(side_effect=PermissionError))
        with pytest.raises(RoostError if step.endswith("reload") else PermissionError):
            team_admin.remove_team(secured_broker.folder, "red")
    new = team(secured_broker.folder, "red").read_environment("people", "operator")
    assert new["ROOST_PASSWORD"] != old["ROOST_PASSWORD"]


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("team add red", "team red already exists"),
        ("team add ../x", "invalid team name"),
        ("team add a/#", "invalid team name"),
        ("team remove blue", "unknown team blue"),
        ("team remove red", "the broker is not running"),
        ("task list --team rde", "(teams: red)"),
        ("up --team red --phones", "--phones applies to the whole site"),
        ("up --team red", "a team uses its site's broker"),
        ("broker setup --listen 192.0.2.7 --team red", "omit --team"),
        (f"user add {'a' * 50} --role viewer --team red", "at most 47 characters"),
    ],
)
def test_invalid_team_command_is_rejected_without_changing_the_environment(
    folder: BrokerFolder, capsys: pytest.CaptureFixture[str], words: str, said: str
) -> None:
    at, before = ["--state", str(folder.paths.root.parent)], dict(os.environ)
    assert app.main(["team", "add", "red", *at]) == 0
    assert app.main([*words.split(), *at]) != 0
    assert said in capsys.readouterr().err
    assert dict(os.environ) == before


def test_site_backup_restores_teams_without_private_data(
    folder: BrokerFolder, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    outside = tmp_path_factory.mktemp("outside")
    file, restored = str(outside / "all.tar.gz"), StateDir(outside / "restored")
    assert app.main(["team", "add", "red", "--state", str(tmp_path)]) == 0
    red = StateDir(tmp_path).team("red")
    for made in (red.service("manager"), red.mount("proplet-1", "secret")):
        made.mkdir(parents=True)
    (red.mount("proplet-1", "secret") / "x").write_text("private")
    Store(red.service("manager") / "state.sqlite", {}, (), MIGRATIONS["manager"]).close()
    assert app.main(["backup", file, "--state", str(tmp_path)]) == 0
    assert app.main(["restore", file, "--state", str(restored.root)]) == 0
    back = restored.team("red")
    assert BrokerFolder(back.broker).users() == folder.teams()[0].users()
    assert (back.service("manager") / "state.sqlite").exists()
    assert not back.mount("proplet-1", "secret").exists()


@contextmanager
def background(argv: list[str], until: str) -> Iterator[None]:
    """Let a command run; go on once it has printed something."""
    said = ""
    with Process(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as run:
        try:
            assert run.stdout is not None
            while until not in said:
                line = run.stdout.readline()
                assert line, said
                said += line
            yield
        finally:
            run.send_signal(signal.SIGTERM)
            run.communicate(timeout=DEADLINE_S)


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.thorough
def test_teams_guide_commands_run_as_documented(
    hosts: dict[str, Host],  # noqa: F811 - a fixture
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    blocks, (hub, attic, laptop) = PAGE.commands, hosts.values()
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ROOST_DASHBOARD_PORT")
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    sh = ("sh", "-ec")
    with ExitStack() as stack:

        def start(host: Host, code: str, until: str) -> None:
            stack.enter_context(background(host.argv(*sh, f"exec {code}"), until))

        start(hub, f"{blocks['site'].strip()} --host {hub.address}", "Roost is up")
        PAGE.check("add", hub.run(*sh, f"exec 2>&1\n{blocks['add']}"))
        start(hub, blocks["up"], "Roost is up")
        line = re.findall(r"'roost-join://\S+'", hub.run(*sh, blocks["invite"]))[0]
        Path("t.csv").write_text("a,kind\n" + "0.9,pear\n1.0,pear\n0.2,apple\n0.3,apple\n" * 3)
        attic.run(*sh, "roost data import t.csv --label kind --dataset fruit --data-dir attic/data")
        join = blocks["join"].replace("'roost-join://…'", f"{line} --dir attic")
        start(attic, join, "broker.connected")
        hub.run(*sh, blocks["person"])
        learn = "roost experiment start --dataset fruit --on attic --rounds 1"
        assert "completed, 1 of 1 rounds" in laptop.run(*sh, blocks["use"] + learn)
        seen = "roost device list {0}; roost model list {0}"
        assert re.search("attic.*fruit", hub.run(*sh, seen.format("--team red")), re.DOTALL)
        others = hub.run(*sh, f"{seen.format('')}; roost device list --team blue")
        assert not re.search("attic|fruit", others)
        demo = hub.run(*sh, "roost demo --team blue --proplets 2 --rounds 1 || true")
        assert "round  1 of 1   2 of 2 updates" in demo
        listed = hub.run(*sh, blocks["list"])
        [page] = re.findall(r"red +teams/red/ +running +1 +2 +(http\S+)", listed)
        get = "import sys, urllib.request as u; print(u.urlopen(sys.argv[1]).read())"
        assert "attic" in hub.run(sys.executable, "-c", get, f"{page}/api/v1/proplets")
