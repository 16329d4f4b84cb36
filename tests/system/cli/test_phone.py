"""`roost device phone`: bridge, invitations, simulated phones, with a real broker."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.ios_bridge.simulator.client import pair
from roost.protocol.phone.messages import PairRequest
from roost.site.paths import SitePaths
from roost.site.phone_invitations import wait_for_bridge
from roost.site.state_dir import StateDir
from roost.site.tls.certificates import create_ca, issue_certificate
from roost.supervisor.background import running_roost

from tests.support.fault_injection import pid_of
from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system


@contextmanager
def running_bridge(broker: Any, folder: Path, **settings: str) -> Iterator[str]:
    """Run `roost device phone bridge` in a folder, and return host and port."""
    port = free_port()
    words = ["phone", "bridge", "--broker", broker.url, "--port", str(port)]
    with (folder / "bridge.log").open("wb") as log:
        process = Process(
            [sys.executable, "-m", "roost.cli", *words, "--state", str(folder / "state")],
            env={**os.environ, "ROOST_PHONE_TRUST_PORT": "0", **settings}, stdout=log, stderr=log,
        )  # fmt: skip
    try:
        assert wait_open("127.0.0.1", port, DEADLINE_S), (folder / "bridge.log").read_text()
        with BrokerConnection.connect(broker.url) as wire:  # it listens before anybody hears of it
            wait_for_bridge(wire, DEADLINE_S)
        yield f"127.0.0.1:{port}"
    finally:
        process.send_signal(signal.SIGTERM)
        assert process.wait(DEADLINE_S) == 0


@pytest.fixture
def bridge(broker: Any, tmp_path: Path) -> Iterator[str]:
    """Run `roost device phone bridge` and return its URL."""
    with running_bridge(broker, tmp_path) as address:
        yield f"http://{address}"


@pytest.fixture
def site(tmp_path: Path) -> dict[str, str]:
    """Write the authority of `roost up --listen`, and settings of a bridge in its HTTPS."""
    paths = SitePaths(tmp_path / "state" / "broker")
    paths.root.mkdir(parents=True, exist_ok=True)
    now = datetime.now(UTC)
    authority = create_ca("Roost authority of a test", now)
    certificate, key = issue_certificate(authority, ["127.0.0.1"], now)
    texts = {paths.ca_file: authority.certificate, paths.certificate: certificate}
    for path, text in {**texts, paths.certificate_key: key}.items():
        path.write_bytes(text)
    return {
        "ROOST_PHONE_CERT_FILE": str(paths.certificate),
        "ROOST_PHONE_KEY_FILE": str(paths.certificate_key),
        "ROOST_PHONE_CA_FILE": str(paths.ca_file),
    }


@pytest.fixture
def phone(roost: Callable[..., Any], broker: Any, tmp_path: Path) -> Callable[..., Any]:
    """Return a function that runs `roost device phone` in its released spelling."""
    at = ("--broker", broker.url, "--state", tmp_path / "state")
    return lambda *words: roost("phone", *words, *at)


def test_bridge_address_comes_from_environment_unless_options_override(
    broker: Any, tmp_path: Path
) -> None:
    """PHONE-044."""
    elsewhere = str(free_port())
    command = [sys.executable, "-m", "roost.cli", "phone", "bridge", "--broker", broker.url]
    for host, port, words in (
        ("127.0.0.2", elsewhere, []),
        ("127.0.0.1", said := str(free_port()), ["--host", "127.0.0.1", "--port", said]),
    ):
        process = Process(
            [*command, *words, "--state", str(tmp_path / "state")],
            env={**os.environ, "ROOST_PHONE_HOST": "127.0.0.2", "ROOST_PHONE_PORT": elsewhere},
        )
        try:
            assert wait_open(host, int(port), DEADLINE_S)
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(DEADLINE_S)


def test_invite_and_simulate_fail_with_a_hint_without_a_bridge(
    phone: Callable[..., Any], tmp_path: Path
) -> None:
    code = tmp_path / "code.png"
    listed = phone("list")
    assert (listed.code, "roost device phone invite NAME" in listed.out + listed.err) == (0, True)
    for words in (("invite", "mine", "--png", code), ("simulate", 1)):
        answer = phone(*words)
        assert answer.code == 1
        assert "start one with `roost device phone bridge`" in answer.err
    assert not code.exists()


def test_invitation_has_a_link_and_qr_code_and_can_be_revoked(
    phone: Callable[..., Any], bridge: str, tmp_path: Path
) -> None:
    """PHONE-050, PHONE-052."""
    for_people = phone("invite", "mine", "--png", tmp_path / "code.png")
    assert for_people.code == 0
    assert f"{bridge}/#t=" in for_people.out
    assert "█" in for_people.out
    assert (tmp_path / "code.png").read_bytes().startswith(b"\x89PNG")
    (found,) = phone("invite", "other", "--minutes", 1, "--json").json
    assert found["link"] == f"{bridge}/#t={found['token']}"
    PairRequest(token=found["token"])
    listed = phone("list", "--json")
    assert {(each["phone"], each["presence"]) for each in listed.json} == {
        ("mine", "invited"), ("other", "invited"),
    }  # fmt: skip
    assert found["token"] not in listed.out
    files = [path for path in (tmp_path / "state" / "ios-bridge").rglob("*") if path.is_file()]
    assert files
    assert not [path for path in files if found["token"].encode() in path.read_bytes()]
    back = phone("revoke", "other")
    assert (back.code, back.out) == (0, "withdrew the invitation for other\n")
    assert [each["phone"] for each in phone("list", "--json").json] == ["mine"]
    assert phone("revoke", "other").code == 1


def test_device_commands_cover_phones(
    roost: Callable[..., Any], broker: Any, bridge: str, tmp_path: Path
) -> None:
    assert bridge
    at = ("--broker", broker.url, "--state", tmp_path / "state")
    assert roost("device", "phone", "simulate", 1, "--seconds", 0.1, *at).code == 0
    assert roost("device", "phone", "invite", "mine", *at).code == 0
    assert [row["proplet"] for row in roost("device", "list", "--json", *at).json] == ["phone-1"]
    assert roost("device", "show", "phone-1", "--json", *at).json[0]["kind"] == "phone"
    assert "is invited, but has not connected" in roost("device", "show", "mine", *at).err
    assert roost("device", "remove", "phone-1", *at).out == "revoked phone phone-1\n"
    assert roost("device", "remove", "mine", *at).out == "withdrew the invitation for mine\n"


def test_qr_code_decodes_to_the_full_invitation_link(
    phone: Callable[..., Any], bridge: str, tmp_path: Path
) -> None:
    """PHONE-051."""
    if shutil.which("zbarimg") is None:
        pytest.skip("SKIPPED LOUDLY: zbarimg is missing (Debian: apt install zbar-tools)")
    code = tmp_path / "code.png"
    (found,) = phone("invite", "mine", "--png", code, "--json").json
    seen = subprocess.run(["zbarimg", "-q", "--raw", code], capture_output=True, check=True)
    assert seen.stdout.decode().strip() == found["link"]
    assert found["link"].startswith(f"{bridge}/#t=")


def test_unwritable_qr_code_path_fails_before_inviting(
    phone: Callable[..., Any], tmp_path: Path
) -> None:
    """PHONE-051."""
    refused = phone("invite", "mine", "--png", tmp_path / "none" / "code.png")
    assert (refused.code, refused.out) == (1, "")
    assert "cannot write the QR code" in refused.err


@pytest.mark.parametrize("device", ["a:b", "a/b", ""])
def test_invalid_phone_name_is_rejected(phone: Callable[..., Any], device: str) -> None:
    assert phone("invite", device).code == 2


def test_simulated_phones_pair_reconnect_and_can_be_revoked(
    phone: Callable[..., Any], bridge: str, tmp_path: Path
) -> None:
    """PHONE-037, PHONE-052, PHONE-053."""
    assert bridge
    first = phone("simulate", 2, "--seconds", 0.1, "--json")
    assert first.code == 0, first.err
    assert json.loads(first.out)["phones"] == ["phone-1", "phone-2"]
    kept = tmp_path / "state" / "phones" / "phone-1" / "credentials.json"
    secret = kept.read_text()
    assert kept.stat().st_mode & 0o077 == 0
    assert phone("simulate", 1, "--seconds", 0.1).code == 0
    assert kept.read_text() == secret
    taken = phone("invite", "phone-1")
    assert taken.code == 1
    assert "device_taken" in taken.err
    assert phone("revoke", "phone-1").code == 0
    listed = phone("list", "--json").json
    assert [each["phone"] for each in listed] == ["phone-2"]
    assert phone("revoke", "phone-1").code == 1
    kept.with_name("credentials.json").unlink()
    assert phone("simulate", 1, "--seconds", 0.1).code == 0
    kept.unlink()
    lost = phone("simulate", 1, "--seconds", 0.1)
    assert lost.code == 1
    assert "roost device remove phone-1" in lost.err


def test_simulated_phones_trust_only_the_site_ca_or_the_ca_option(
    phone: Callable[..., Any], broker: Any, site: dict[str, str], tmp_path: Path
) -> None:
    """PHONE-045."""
    with running_bridge(broker, tmp_path, **site):
        authority = Path(site["ROOST_PHONE_CA_FILE"])
        elsewhere = authority.rename(tmp_path / "elsewhere.pem")
        strange = phone("simulate", 1, "--seconds", 0.1)
        assert (strange.code, "could not be paired" in strange.err) == (1, True), strange.err
        assert "--ca" in strange.err
        named = phone("simulate", 1, "--seconds", 0.1, "--ca", elsewhere)
        assert named.code == 0, named.err
        elsewhere.rename(authority)
        found = phone("simulate", 2, "--seconds", 0.1)
        assert found.code == 0, found.err


@pytest.mark.new_interpreters  # It looks for the children of a site that Roost itself starts.
def test_up_phones_starts_the_bridge_and_invites_only_the_first_phone(
    roost: Callable[..., Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-051, PHONE-053."""
    monkeypatch.setenv("ROOST_PHONE_PORT", str(free_port()))
    monkeypatch.setenv("ROOST_PHONE_HOST", "127.0.0.1")
    options = ("--phones", "--proplets", "0", "--port", str(free_port()))
    state = StateDir.at(tmp_path / "state")
    at = ("--state", state.root)
    with running_roost(state, *options) as up:
        up.ready(state)
        found = up.next("phones")
        assert found["link"] == f"{found['url']}/#t={found['token']}"
        (listed,) = roost("phone", "list", *at, "--json").json
        assert (listed["phone"], listed["presence"]) == ("iphone-1", "invited")
        assert pair(found["url"], found["token"]).device == "iphone-1"
        # Its password comes at once; the list that everybody sees is published after it.
        wait_until(
            lambda: roost("phone", "list", *at, "--json").json[0]["presence"] == "asleep",
            "the list shows the phone as paired",
        )
        assert roost("phone", "invite", "another", *at).code == 0
        os.kill(pid_of(up.process.pid, "supervisor.readiness"), signal.SIGKILL)
        known = up.next("phones")
        assert (known["url"], known["known"]) == (found["url"], 1)
        assert roost("device", "remove", "--kind", "phone", "iphone-1", *at).code == 0
    instance = state.read_instance()
    assert instance is not None
    assert found["url"].endswith(f":{instance.phone_ports['ROOST_PHONE_PORT']}")
