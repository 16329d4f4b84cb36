"""`roost broker`: what it writes, keeps, refuses and says."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import DEFAULT, patch

import pytest
from roost.chassis.mqtt import discovery
from roost.cli import app
from roost.client.errors import RoostError, UsageError
from roost.site import join_server, settings
from roost.site.accounts.users import (
    BrokerUsers,
    Role,
    User,
    hash_password,
    new_password,
    password_matches_hash,
)
from roost.site.acl import SERVICES
from roost.site.broker_config.mosquitto import BASELINE_RELEASE, MosquittoRelease, find_mosquitto
from roost.site.broker_config.mosquitto_process import running_pid
from roost.site.broker_folder import BrokerFolder
from roost.site.settings import (
    SiteSettings,
    default_site_name,
    local_addresses,
    parse_host,
    parse_listen_address,
)
from roost.site.tls import certificates
from roost.site.tls.certificates import create_ca, issue_certificate

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.secured_broker import NOW, WORKLOADS, make_site


@dataclass(frozen=True)
class Answer:
    """What a command line printed and how it ended."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> dict[str, Any]:
        """Its last line as a JSON object."""
        found: dict[str, Any] = json.loads(self.out.splitlines()[-1])
        return found


Roost = Callable[..., Answer]


@pytest.fixture
def roost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> Roost:
    """Run a command line in an empty working directory, with the project's bindings."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ROOST_MDNS", "off")

    def run(*args: object) -> Answer:
        capfd.readouterr()
        code = app.main([str(arg) for arg in args])
        said = capfd.readouterr()
        return Answer(code, said.out, said.err)

    return run


def folder_of(tmp_path: Path) -> BrokerFolder:
    """The folder that commands in this working directory use."""
    return BrokerFolder(tmp_path / ".roost" / "broker")


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("0.0.0.0", ("0.0.0.0", 8883)),
        ("192.168.1.5:9000", ("192.168.1.5", 9000)),
        ("::", ("::", 8883)),
        ("[fd00::1]:9000", ("fd00::1", 9000)),
        ("[fd00::1]", ("fd00::1", 8883)),
    ],
)
def test_listen_address_is_parsed_with_an_optional_port(text: str, found: tuple[str, int]) -> None:
    """IPv6 with a port is written in brackets, as in URLs."""
    assert parse_listen_address(text) == found


@pytest.mark.parametrize("text", ["", "here", "example.org:8883", "1.2.3.4:x", "1.2.3.4:65534"])
def test_invalid_listen_address_is_rejected(text: str) -> None:
    """A hostname could later resolve to another machine."""
    with pytest.raises(UsageError, match="--listen"):
        parse_listen_address(text)


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("my_host", "my_host"),
        ("köln.example", "xn--kln-sna.example"),
        ("2001:db8::5", "2001:db8::5"),
        ("[2001:db8::5]", "2001:db8::5"),
    ],
)
def test_host_is_normalized_for_certificates(text: str, found: str) -> None:
    """Regression: a non-ASCII hostname caused a traceback."""
    assert parse_host(text) == found


@pytest.mark.parametrize("text", ["", "host:8883", "mqtts://host", "a b", "a..b", "x" * 64])
def test_invalid_host_is_rejected(text: str) -> None:
    """Regression: the invalid value was used as the host in invitations."""
    with pytest.raises(UsageError, match=r"--host .* omit the scheme and port"):
        parse_host(text)


@pytest.mark.parametrize("name", ["köln", "my_host", ""])
def test_certificate_is_issued_for_unusual_or_empty_hostnames(
    monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: name)
    now = datetime.now(UTC)
    hosts = local_addresses("192.0.2.7")
    issue_certificate(create_ca("x", now), hosts, now)
    assert len(hosts) == (2 if name else 1)


@pytest.mark.parametrize(
    ("release", "passwords"),
    [
        (BASELINE_RELEASE, "password_file"),
        (MosquittoRelease((2, 1, 0), Path("/usr/lib")), "plugin_use"),
    ],
)
def test_non_loopback_listeners_require_passwords_and_tls(
    roost: Roost,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    release: MosquittoRelease,
    passwords: str,
) -> None:
    """BROKER-001."""
    monkeypatch.setattr("roost.cli.commands.broker.detect_release", lambda _program: release)
    assert roost("broker", "setup", "--listen", "0.0.0.0").code == 0
    everywhere, *listeners = folder_of(tmp_path).paths.config.read_text().split("\nlistener ")
    assert [each.split()[1] for each in listeners] == ["127.0.0.1", "0.0.0.0", "0.0.0.0"]
    assert "allow_anonymous true" in listeners[0]
    for listener in listeners[1:]:
        assert "allow_anonymous true" not in listener
        for needed in ("allow_anonymous false", passwords, "certfile", "keyfile",
                       "tls_version tlsv1.2"):  # fmt: skip
            assert needed in listener
        assert "acl_file" in everywhere + listener


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_a_loopback_site_requires_tls_and_passwords(
    roost: Roost, tmp_path: Path, address: str
) -> None:
    """Regression: loopback setup was refused, so enrollment could not be tried locally.

    BROKER-001.
    """
    assert roost("broker", "setup", "--listen", address).code == 0
    folder = folder_of(tmp_path)
    assert folder.site().hosts[0] == address
    _, _, *listeners = folder.paths.config.read_text().split("\nlistener ")
    assert [listener.split()[1] for listener in listeners] == [address] * 2
    assert all("certfile" in text and "allow_anonymous false" in text for text in listeners)


@pytest.mark.parametrize("port", [1881, 1883])
def test_listening_on_the_port_of_local_clients_is_refused(roost: Roost, port: int) -> None:
    refused = roost("broker", "setup", "--listen", f"127.0.0.1:{port}")
    assert (refused.code, "--listen 127.0.0.1:8883" in refused.err) == (2, True)


@pytest.mark.parametrize(("address", "is_advertised"), [("127.0.0.1", False), ("0.0.0.0", True)])
def test_a_loopback_site_is_not_advertised(
    roost: Roost, tmp_path: Path, address: str, is_advertised: bool
) -> None:
    assert roost("broker", "setup", "--listen", address).code == 0
    mocks = dict.fromkeys(("configure", "JoinServer", "AddressAndCertificateRefresher"), DEFAULT)
    with (
        patch.multiple(join_server, **mocks),
        patch("roost.chassis.mqtt.discovery.Advertiser") as advertiser,
    ):
        join_server.serve(folder_of(tmp_path))
    assert advertiser.called is is_advertised


def test_loopback_port_zero_disables_anonymous_access(roost: Roost, tmp_path: Path) -> None:
    assert roost("broker", "setup", "--listen", "0.0.0.0", "--loopback", 0).code == 0
    paths = folder_of(tmp_path).paths
    assert "allow_anonymous true" not in paths.config.read_text()
    assert "topic readwrite #" not in paths.acl.read_text()
    again = roost("broker", "setup")
    assert again.code == 0
    assert "allow_anonymous true" not in paths.config.read_text()


def test_repeated_setup_keeps_users_passwords_and_certificates(
    roost: Roost, tmp_path: Path
) -> None:
    assert roost("broker", "setup", "--listen", "192.0.2.7", "--host", "hub.example").code == 0
    folder = folder_of(tmp_path)
    assert roost("user", "add", "p1", "--role", "device").code == 0
    kept = ["users.json", "ca.pem", "server.pem", "services/manager.env", "people/p1.env"]
    before = {name: (folder.paths.root / name).read_bytes() for name in kept}
    assert roost("broker", "setup", "--prefix", "house").code == 0
    after = {name: (folder.paths.root / name).read_bytes() for name in kept}
    assert after.pop("services/manager.env").startswith(before.pop("services/manager.env")[:60])
    assert after == before
    assert folder.site().prefix == "house/"
    assert "topic write house/proplets/p1/presence" in folder.paths.acl.read_text()
    assert "ROOST_TOPIC_PREFIX=house/" in folder.paths.settings("services", "manager").read_text()


def test_new_host_reissues_the_certificate_under_the_same_ca(roost: Roost, tmp_path: Path) -> None:
    roost("broker", "setup", "--listen", "192.0.2.7", "--host", "hub.example")
    paths = folder_of(tmp_path).paths
    authority, server = paths.ca_file.read_bytes(), paths.certificate.read_bytes()
    roost("broker", "setup", "--host", "hub.example", "--host", "10.1.2.3")
    assert paths.ca_file.read_bytes() == authority
    assert certificates.covered_hosts(server) == {"hub.example", default_site_name()}
    now = certificates.covered_hosts(paths.certificate.read_bytes())
    assert now == {"hub.example", "10.1.2.3", default_site_name()}


def test_external_certificate_is_validated_and_never_renewed(roost: Roost, tmp_path: Path) -> None:
    authority = certificates.create_ca("elsewhere", NOW)
    began = NOW - timedelta(days=certificates.SERVER_DAYS - 1.5)
    server, key = certificates.issue_certificate(authority, ["hub.example"], began)
    files = {"cert": server, "key": key, "ca": authority.certificate, "other": authority.key}
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    given = ["--listen", "192.0.2.7", "--cert", "cert", "--ca", "ca"]
    other_key = roost("broker", "setup", *given, "--key", "other", "--host", "hub.example")
    assert (other_key.code, "is not the key of" in other_key.err) == (2, True)
    other_name = roost("broker", "setup", *given, "--key", "key", "--host", "x.example")
    assert (other_name.code, "--host" in other_name.err) == (2, True)
    no_key = roost("broker", "setup", *given, "--host", "hub.example")
    assert (no_key.code, "used together" in no_key.err) == (2, True)
    assert roost("broker", "setup", *given, "--key", "key", "--host", "hub.example").code == 0
    assert folder_of(tmp_path).paths.certificate.read_bytes() == server
    renewed = roost("broker", "renew")
    assert (renewed.code, "issued externally" in renewed.err) == (2, True)
    (told,) = [line for line in roost("doctor").out.splitlines() if "server certificate" in line]
    assert "in 1 day: renew it with its issuer" in told
    assert "`roost broker setup --cert FILE --key FILE --ca FILE`" in told


def test_show_lists_users_and_certificate_expiry_dates(roost: Roost) -> None:
    roost("broker", "setup", "--listen", "192.0.2.7")
    roost("user", "add", "anna", "--role", "operator")
    told = roost("broker", "show", "--json").json
    assert told["devices"] == "mqtts://192.0.2.7:8883"
    assert told["operators"] == "mqtts://192.0.2.7:8884"
    assert told["users"]["operator"] == ["anna", "operator"]
    assert set(told["certificates_end"]) == {"server certificate", "authority"}
    assert "server certificate expires 20" in roost("broker", "show").out
    assert roost("broker", "renew", "--authority").code == 0
    later = roost("broker", "show", "--json").json["certificates_end"]
    assert all(later[what] >= at for what, at in told["certificates_end"].items())


def test_doctor_warns_about_an_expiring_certificate(roost: Roost, tmp_path: Path) -> None:
    roost("broker", "setup", "--listen", "192.0.2.7")
    assert "server certificate" in roost("doctor").out
    paths = folder_of(tmp_path).paths
    old = NOW - timedelta(days=certificates.SERVER_DAYS - 10)
    server, _ = certificates.issue_certificate(
        certificates.CertificateAuthority(paths.ca_file.read_bytes(), paths.ca_key.read_bytes()),
        ["hub.example"],
        old,
    )
    paths.certificate.write_bytes(server)
    told = [line for line in roost("doctor").out.splitlines() if "server certificate" in line]
    assert told[0].startswith("warning")
    assert "roost broker renew" in told[0]


def test_user_remove_deletes_a_user_but_rejects_services_and_unknown_names(
    roost: Roost, tmp_path: Path
) -> None:
    roost("broker", "setup", "--listen", "192.0.2.7")
    roost("user", "add", "eye", "--role", "viewer")
    folder = folder_of(tmp_path)
    assert "user eye" in folder.paths.acl.read_text()
    assert roost("user", "remove", "eye").code == 0
    assert "user eye" not in folder.paths.acl.read_text()
    assert not folder.paths.settings("people", "eye").exists()
    for name in ("eye", "manager"):
        assert roost("user", "remove", name).code == 1


@pytest.mark.parametrize("name", ["a/b", "+", "#", "", "a b", "x" * 65, "a:b", "%u", "-x"])
def test_invalid_user_name_is_rejected(name: str) -> None:
    """A user name becomes one topic level in the ACL."""
    with pytest.raises(UsageError, match="invalid user name"):
        BrokerUsers().with_user(User(name, Role.DEVICE, "x"))


@pytest.mark.parametrize(
    "name", ["manager", "manager-fwd", "coordinator", "model-server", "operator"]
)
def test_service_names_are_reserved(name: str) -> None:
    """A device with a service's name could publish blobs that every device runs (WIRE-081)."""
    with pytest.raises(UsageError, match="name of a service"):
        BrokerUsers().with_user(User(name, Role.DEVICE, "x"))


@pytest.mark.parametrize("role", [None, Role.VIEWER, Role.OPERATOR])
def test_setup_adds_the_dashboard_user_unless_the_name_is_taken(
    tmp_path: Path, role: Role | None
) -> None:
    folder = BrokerFolder(tmp_path)
    folder.setup(make_site(tmp_path), NOW)
    older = dict(folder.users().by_name)
    del older["dashboard"]
    folder.paths.settings("services", "dashboard").unlink()
    if role is not None:
        older["dashboard"] = User("dashboard", role, hash_password("mine"))
    folder.paths.users.write_text(BrokerUsers(older).dump())
    folder.setup(make_site(tmp_path), NOW)
    user, settings = folder.users().by_name["dashboard"], folder.service_environments(SERVICES)
    assert {name: user for name, user in folder.users().by_name.items() if name in older} == older
    if role is None:
        assert password_matches_hash(settings["dashboard"]["ROOST_PASSWORD"], user.password_hash)
    else:
        assert "dashboard" not in settings
        assert user.role is role


def test_duplicate_user_name_is_rejected_across_roles() -> None:
    users = BrokerUsers().with_user(User("anna", Role.OPERATOR, "x"))
    with pytest.raises(UsageError, match="operator anna already exists"):
        users.with_user(User("anna", Role.DEVICE, "x"))


def test_password_hashes_are_salted_and_match_only_their_password() -> None:
    """BROKER-011."""
    password = new_password()
    one, other = hash_password(password), hash_password(password)
    assert one != other
    assert password_matches_hash(password, one)
    assert password_matches_hash(password, other)
    assert not password_matches_hash(new_password(), one)
    assert not password_matches_hash(password, "")
    assert not password_matches_hash(password, "$7$101$a$b")


@pytest.mark.parametrize("text", ["", "{}", "[1]", '[{"name": "a"}]', '[{"role": "king"}]'])
def test_damaged_users_file_is_reported(text: str, tmp_path: Path) -> None:
    folder = BrokerFolder(tmp_path)
    folder.setup(make_site(tmp_path), NOW)
    folder.paths.users.write_text(text)
    with pytest.raises(RoostError, match="damaged"):
        folder.users()


@pytest.mark.parametrize("text", ["", "{}", "[]", '{"hosts": []}'])
def test_damaged_site_file_error_suggests_setup(text: str, tmp_path: Path) -> None:
    folder = BrokerFolder(tmp_path)
    folder.setup(make_site(tmp_path), NOW)
    folder.paths.site.write_text(text)
    with pytest.raises(RoostError, match="roost broker setup"):
        folder.site()


def test_commands_without_a_broker_folder_suggest_setup(roost: Roost) -> None:
    for line in ("broker show", "broker renew", "user add x --role viewer", "broker setup"):
        told = roost(*line.split())
        assert told.code == 2
        assert "roost broker setup" in told.err or "--listen" in told.err


def test_setup_with_invalid_bindings_writes_nothing(roost: Roost, tmp_path: Path) -> None:
    """The ACL is derived from the bindings."""
    (tmp_path / "bad").mkdir()
    (tmp_path / "bad" / "x.toml").write_text("[[launch]]\n")
    told = roost("broker", "setup", "--listen", "192.0.2.7", "--workloads", "bad")
    assert (told.code, "x.toml" in told.err) == (2, True)
    assert not folder_of(tmp_path).exists


def test_reload_does_not_signal_a_reused_pid(tmp_path: Path) -> None:
    """A PID file outlives a killed process."""
    folder = BrokerFolder(tmp_path)
    folder.setup(make_site(tmp_path), NOW)
    folder.paths.pid.write_text("1\n")
    assert running_pid(folder.paths) is None
    assert not folder.reload()


def test_broker_started_with_a_relative_config_path_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-007."""
    folder = BrokerFolder(tmp_path / "broker")
    folder.setup(make_site(tmp_path), NOW)
    monkeypatch.chdir(tmp_path)
    waits = "import time; print(flush=True); time.sleep(60)"
    argv = [sys.executable, "-c", waits, "broker/mosquitto.conf"]
    with Process(argv, cwd=tmp_path, stdout=subprocess.PIPE) as broker:
        assert broker.stdout is not None
        broker.stdout.readline()
        folder.paths.pid.write_text(f"{broker.pid}\n")
        monkeypatch.chdir("/")
        found = running_pid(folder.paths)
        broker.kill()
    assert found == broker.pid


def test_local_addresses_are_found_without_a_default_route(monkeypatch: pytest.MonkeyPatch) -> None:
    """Devices on an isolated network cannot resolve this machine's name."""
    monkeypatch.setattr(settings, "_address_towards", lambda _elsewhere: None)
    monkeypatch.setattr(discovery, "local_addresses", lambda _interfaces: ["10.0.0.1"])
    assert local_addresses("0.0.0.0")[0] == "10.0.0.1"


def test_local_addresses_start_with_the_listen_address() -> None:
    """Invitations use the first address."""
    assert local_addresses("192.0.2.7")[0] == "192.0.2.7"
    assert "0.0.0.0" not in local_addresses("0.0.0.0")


def test_ipv6_hosts_are_bracketed_in_urls(tmp_path: Path) -> None:
    site = make_site(tmp_path, hosts=("fd00::1",), port=8883)
    assert site.url == "mqtts://[fd00::1]:8883"
    assert isinstance(site, SiteSettings)
    assert WORKLOADS.is_dir()
    assert find_mosquitto() is None or site.operator_url.startswith("mqtts://[fd00::1]:")


@pytest.mark.parametrize(
    ("release", "forgets"),
    [
        (MosquittoRelease((2, 0, 11)), False), (MosquittoRelease((2, 0, 20)), True),
        (MosquittoRelease((2, 1, 0)), True),
        (MosquittoRelease((2, 1, 0), Path("/usr/lib")), False), (BASELINE_RELEASE, False),
    ],
)  # fmt: skip
def test_setup_warns_if_mosquitto_does_not_queue_for_offline_clients(
    release: MosquittoRelease, monkeypatch: pytest.MonkeyPatch, tmp_path: Path,
    capsys: pytest.CaptureFixture[str], *, forgets: bool,
) -> None:  # fmt: skip
    """From 2.0.12, per-listener ACLs make mosquitto drop offline clients' messages."""
    monkeypatch.setattr("roost.cli.commands.broker.detect_release", lambda _program: release)
    setup = ["broker", "setup", "--state", str(tmp_path / "x"), "--listen", "192.0.2.7"]
    assert app.main(setup) == 0
    assert ("does not queue messages" in capsys.readouterr().err) == forgets


def test_user_with_labels_can_be_removed() -> None:
    board = User("attic", Role.DEVICE, "x", {"room": "attic"})
    users = BrokerUsers().with_user(board).with_user(User("anna", Role.OPERATOR, "x"))
    assert users.without("attic").names_with_role(*Role) == ["anna"]


def test_setup_names_a_process_that_holds_a_port(roost: Roost) -> None:
    setup = ("broker", "setup", "--listen", f"127.0.0.1:{free_port(others=2)}", "--loopback")
    with socket.create_server(("127.0.0.1", port := free_port())):
        busy = roost(*setup, port)
    assert busy.code == 0
    assert f"port {port} is in use (pid {os.getpid()} " in busy.err
    assert "is in use" not in roost(*setup, port).err
