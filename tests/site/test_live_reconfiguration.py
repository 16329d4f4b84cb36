"""Users and certificates change while the broker runs, and nobody else notices."""

from __future__ import annotations

import os
import socket
import ssl
import stat
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.client.errors import RoostError
from roost.site.accounts.users import Role, new_password
from roost.site.device_admin import RevocationOutcome, revoke
from roost.site.tls.certificate_renewal import renew_server_certificate, rotate_ca
from roost.site.tls.certificates import create_ca, valid_until

from tests.support.secured_broker import (
    NOT_AUTHORIZED,
    NOW,
    Client,
    SecuredBroker,
    make_site,
    running_broker,
)
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system

Connect = Callable[..., Client]
BEFORE_TIME_WAS_TOLD = 60.0
CONNACK = b"\x20"


def await_login(
    connect: Connect, secured_broker: SecuredBroker, user: str, *, wanted: bool
) -> None:
    """Connect until the broker has read what changed."""
    wait_until(
        lambda: connect(secured_broker, user).accepted is wanted,
        f"the broker {'accepts' if wanted else 'rejects'} {user}",
    )


def shown(secured_broker: SecuredBroker, authority: Path) -> bytes:
    """The certificate that the broker shows to one who trusts this authority (DER)."""
    context = ssl.create_default_context(cafile=str(authority))
    address = ("127.0.0.1", secured_broker.site.port)
    with (
        socket.create_connection(address, timeout=DEADLINE_S) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as tls,
    ):
        found = tls.getpeercert(binary_form=True)
        assert found is not None
        return found


def await_other(secured_broker: SecuredBroker, authority: Path, before: bytes) -> bytes:
    """The certificate that the broker shows after its renewal."""
    return wait_until(
        lambda: shown(secured_broker, authority),
        "the broker presents a new certificate",
        accept=lambda certificate: certificate != before,
    )


def test_device_is_added_and_removed_without_disconnecting_others(
    secured_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-007."""
    secured_broker.add("p1")
    await_login(connect, secured_broker, "p1", wanted=True)
    others = [connect(secured_broker, name) for name in ("coordinator", "manager", "operator")]
    secured_broker.add("p2")
    await_login(connect, secured_broker, "p2", wanted=True)
    doomed = connect(secured_broker, "p2", will="proplets/p2/presence")
    watcher = connect(secured_broker, None, port=secured_broker.site.loopback_port)
    watcher.subscribe("#")
    secured_broker.folder.remove_user("p2")
    assert doomed.ended.get(timeout=DEADLINE_S)
    await_login(connect, secured_broker, "p2", wanted=False)
    watcher.publish("the/end")
    assert watcher.until("the/end") == []
    for other in others:
        other.subscribe("tasks/+/state")
        assert other.ended.empty()


@pytest.mark.parametrize("is_nameless_let_in", [True, False])
def test_revocation_clears_only_that_devices_session_and_retained_messages(
    tmp_path: Path, connect: Connect, *, is_nameless_let_in: bool
) -> None:
    """JOIN-006."""
    more = {} if is_nameless_let_in else {"loopback_port": None}
    with running_broker(tmp_path, make_site(tmp_path, **more)) as secured:
        for name in ("p1", "p2"):
            secured.add(name)
            device = connect(secured, name, properties=session_of(3600), clean=False)
            device.subscribe(f"proplets/{name}/tasks/+/start")
            for topic in own_topics(name):
                assert device.publish(topic, retain=True) < NOT_AUTHORIZED
        assert revoke(secured.folder, "p2") is RevocationOutcome.DISCONNECTED
        assert device.ended.get(timeout=DEADLINE_S)
        secured.add("p2")
        await_login(connect, secured, "p2", wanted=True)
        nameless = secured.site.loopback_port
        reader = connect(secured, None if nameless else "manager", port=nameless)
        reader.subscribe("#" if nameless else "proplets/#")
        connect(secured, "p1").publish("proplets/p1/tasks/t/report")
        left = set(reader.until("proplets/p1/tasks/t/report"))
    kept = {topic for topic in own_topics("p1") if nameless or topic.startswith("proplets/")}
    assert kept <= left
    assert "proplets/p2/presence" not in left
    assert "proplets/p2/telemetry" not in left
    assert not is_nameless_let_in or not [topic for topic in left if "p2" in topic]


def test_revoking_again_clears_the_presence_of_a_removed_device(
    secured_broker: SecuredBroker, connect: Connect
) -> None:
    """Regression: a device revoked while the broker was down stayed listed (JOIN-006)."""
    secured_broker.add("p2")
    connect(secured_broker, "p2").publish("proplets/p2/presence", retain=True)
    secured_broker.folder.remove_user("p2")
    assert revoke(secured_broker.folder, "p2") is RevocationOutcome.FORGOTTEN
    with pytest.raises(RoostError, match="unknown proplet p2"):
        revoke(secured_broker.folder, "p2")


def own_topics(name: str) -> list[str]:
    """One of each topic that a proplet may write."""
    blob = f"blobs/{name}/{'a' * 64}"
    return [
        f"proplets/{name}/presence", f"proplets/{name}/telemetry", f"{blob}/manifest",
        f"{blob}/0", f"proplets/{name}/tasks/t1/report", f"fl/rounds/r/updates/{name}",
        f"services/{name}/log-level/now", f"sensors/s/{name}/summary",
    ]  # fmt: skip


def session_of(seconds: int) -> Properties:
    """A session that outlives its connection."""
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = seconds
    return properties


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may start mosquitto as another user")
def test_broker_started_as_root_drops_privileges_and_still_reloads(connect: Connect) -> None:
    """BROKER-007."""
    with TemporaryDirectory() as name:
        root = Path(name)
        root.chmod(0o755)
        with running_broker(root, make_site(root, run_as="mosquitto")) as secured:
            owner = Path(f"/proc/{secured.process.pid}").owner()
            secured.add("p1")
            await_login(connect, secured, "p1", wanted=True)
            before = shown(secured, secured.authority)
            renew_server_certificate(secured.folder.paths, secured.site, NOW)
            secured.folder.reload()
            await_other(secured, secured.authority, before)
            secured.process.terminate()
            secured.process.wait(DEADLINE_S)
            assert (secured.folder.paths.store / "mosquitto.db").exists()
        assert owner == "mosquitto"
        # Regression: after a `chown -R root` the broker ended at once, at each start.
        for file in (root / "broker").rglob("*"):
            os.chown(file, 0, 0)
        with running_broker(root, secured.site) as again:
            assert connect(again, "manager").accepted


def test_certificate_is_renewed_without_dropping_connections(
    secured_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-009."""
    staying = connect(secured_broker, "coordinator")
    before = shown(secured_broker, secured_broker.authority)
    renew_server_certificate(secured_broker.folder.paths, secured_broker.site, NOW)
    assert secured_broker.folder.reload()
    assert await_other(secured_broker, secured_broker.authority, before) != before
    staying.subscribe("fml/updates")
    assert staying.ended.empty()


def test_clients_with_any_earlier_ca_connect_after_rotations(
    secured_broker: SecuredBroker, connect: Connect, tmp_path: Path
) -> None:
    """BROKER-009."""
    known = []
    for number in range(3):
        known.append(tmp_path / f"ca-{number}.pem")
        known[-1].write_bytes(secured_broker.authority.read_bytes())
        before = shown(secured_broker, known[0])
        rotate_ca(secured_broker.folder.paths, secured_broker.site, NOW)
        secured_broker.folder.reload()
        await_other(secured_broker, known[0], before)
    for authority in (*known, secured_broker.authority):
        assert connect(secured_broker, "coordinator", authority=authority).accepted


def test_client_with_an_unrelated_ca_rejects_the_broker(
    secured_broker: SecuredBroker, tmp_path: Path
) -> None:
    """BROKER-001."""
    stranger = tmp_path / "stranger.pem"
    stranger.write_bytes(create_ca("stranger", NOW).certificate)
    with pytest.raises(ssl.SSLCertVerificationError):
        shown(secured_broker, stranger)


def test_certificates_are_valid_from_1970_for_devices_without_a_clock(
    secured_broker: SecuredBroker,
) -> None:
    """BROKER-010."""
    for file in (secured_broker.authority, secured_broker.folder.paths.certificate):
        text = file.read_bytes()
        from_then = ssl.cert_time_to_seconds("Jan 1 00:00:00 1970 GMT")
        assert begins(file) <= from_then + BEFORE_TIME_WAS_TOLD
        assert valid_until(text) > NOW + timedelta(days=300)


def begins(file: Path) -> float:
    """When a certificate begins, in seconds since 1970."""
    decoded = ssl._ssl._test_decode_cert(str(file))  # type: ignore[attr-defined]
    return ssl.cert_time_to_seconds(decoded["notBefore"])


def test_plaintext_connections_are_refused_on_tls_ports(secured_broker: SecuredBroker) -> None:
    """BROKER-001."""
    for port in (secured_broker.site.port, secured_broker.site.people_port):
        with socket.create_connection(("127.0.0.1", port), timeout=DEADLINE_S) as plain:
            plain.sendall(bytes.fromhex("101000044d5154540502003c000003707331"))
            try:
                answer = plain.recv(64)
            except ConnectionResetError:
                answer = b""
            assert answer[:1] != CONNACK


def test_files_are_owner_only_and_hold_no_plaintext_device_password(
    secured_broker: SecuredBroker,
) -> None:
    """BROKER-011."""
    password = new_password()
    assert len(password) == 43
    secured_broker.folder.add_user("p1", Role.DEVICE, password)
    root = secured_broker.folder.paths.root
    for file in (each for each in root.rglob("*") if each.is_file()):
        assert password not in file.read_text(errors="ignore")
        if file.name != "lock" and file.parent.name != "store":
            assert stat.S_IMODE(file.stat().st_mode) == 0o600, file
