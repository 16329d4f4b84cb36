"""Each release of mosquitto gets a configuration that it takes, and that means the same to it.

`ROOST_TEST_MOSQUITTOS` names the programs of further releases, joined by `:`; see specs/broker.md.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.cli import app
from roost.client.mqtt.connection import BrokerConnection
from roost.site.broker_config.broker_memory import MAX_C_INT
from roost.site.broker_config.mosquitto import (
    BASELINE_RELEASE,
    MosquittoRelease,
    detect_release,
    mosquitto_config,
    mosquitto_version,
)
from roost.site.broker_config.mosquitto_secure_config import render_secure_config
from roost.site.paths import SitePaths

from tests.support.mosquitto_releases import mosquittos
from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.secured_broker import NOT_AUTHORIZED, Client, make_site, running_broker
from tests.support.waiting import DEADLINE_S

Connect = Callable[..., Client]
RELEASES = (
    BASELINE_RELEASE,
    MosquittoRelease((2, 0, 21)),
    MosquittoRelease((2, 1, 0)),
    MosquittoRelease((2, 1, 0), Path("/lib")),
)
#: Each start as root says this, and nothing else shall be said.
OF_ROOT = re.compile(r".*(running mosquitto as user: root|should not be run as root).*")
each_mosquitto = pytest.mark.parametrize("program", mosquittos(), ids=mosquitto_version)


def complaints(log: str) -> list[str]:
    """What a mosquitto said of its configuration; of connections it says `OpenSSL Error`."""
    lines = [line for line in log.splitlines() if "OpenSSL Error" not in line]
    return [line for line in lines if not OF_ROOT.fullmatch(line)]


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_config_values_fit_in_a_c_int(release: MosquittoRelease, tmp_path: Path) -> None:
    """Mosquitto 2.1 rejects larger values, and 2.0 treats them as unlimited (BROKER-008)."""
    site, paths = make_site(tmp_path), SitePaths(tmp_path)
    for text in (
        mosquitto_config(tmp_path, 1883, release),
        render_secure_config(site, paths, release),
    ):
        numbers = dict(re.findall(r"^(\w+) (\d+)$", text, re.MULTILINE))
        assert {"max_queued_bytes", "max_packet_size", "autosave_interval"} <= numbers.keys()
        assert all(0 < int(number) <= MAX_C_INT for number in numbers.values())


def test_config_uses_only_settings_that_the_release_supports(tmp_path: Path) -> None:
    """An unknown setting prevents mosquitto from starting (BROKER-016)."""
    old, sweeps, bare, plugins = (
        render_secure_config(make_site(tmp_path), SitePaths(tmp_path), release)
        for release in RELEASES
    )
    assert "retain_expiry_interval" not in old
    assert all("retain_expiry_interval 10\n" in text for text in (sweeps, bare, plugins))
    of_two = ("per_listener_settings", "\npassword_file", "\nacl_file", "\nallow_anonymous")
    for text in (old, sweeps, bare):
        assert all(setting in text for setting in of_two)
        assert "plugin" not in text
    assert not any(setting in plugins for setting in of_two)
    assert "global_plugin /lib/mosquitto_acl_file.so\n" in plugins


@pytest.mark.parametrize("folder", ["lib", "lib64", "lib/x86_64-linux-gnu", "lib/mosquitto"])
def test_plugins_are_found_in_standard_library_folders(folder: str, tmp_path: Path) -> None:
    program = tmp_path / "sbin" / "mosquitto"
    program.parent.mkdir()
    program.write_text("#!/bin/sh\necho mosquitto version 2.1.2\n")
    program.chmod(0o755)
    assert detect_release(str(program)) == MosquittoRelease((2, 1, 2))
    place = tmp_path / folder
    place.mkdir(parents=True)
    for name in ("mosquitto_acl_file.so", "mosquitto_password_file.so"):
        (place / name).touch()
    assert detect_release(str(program)) == MosquittoRelease((2, 1, 2), place)


def test_undetectable_version_falls_back_to_the_baseline_release() -> None:
    assert detect_release(None) == detect_release("/bin/true") == BASELINE_RELEASE


@pytest.mark.system
@each_mosquitto
def test_local_broker_starts_without_warnings_and_applies_the_packet_limit(
    program: str, tmp_path: Path
) -> None:
    port = free_port()
    config = tmp_path / "mosquitto.conf"
    config.write_text(mosquitto_config(tmp_path, port, detect_release(program)))
    argv = [program, "-c", str(config)]
    with Process(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        listens = wait_open("127.0.0.1", port, DEADLINE_S)
        if listens:
            with BrokerConnection.connect(f"mqtt://127.0.0.1:{port}") as wire:
                limit = wire.session.max_packet_bytes
        process.terminate()
        said = process.communicate(timeout=DEADLINE_S)[0].decode()
    assert (listens, complaints(said)) == (True, [])
    assert limit == 4194304


def test_doctor_reports_a_config_that_the_installed_mosquitto_rejects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Regression: the broker did not start after an upgrade from mosquitto 2.0 (BROKER-016)."""
    program, config = tmp_path / "mosquitto", SitePaths(tmp_path / "broker").config
    said = "Error: max_queued_bytes value out of range."
    program.write_text(
        "#!/bin/sh\necho mosquitto version 2.1.2\n"
        f'grep -q 2147483648 "$3" 2>/dev/null || exit 0\necho "{said}" >&2; exit 3\n'
    )
    program.chmod(0o755)
    monkeypatch.setattr("roost.doctor.broker.find_mosquitto", lambda: str(program))
    monkeypatch.setenv("ROOST_MDNS", "off")
    config.parent.mkdir()
    for size, expected in ((MAX_C_INT + 1, 1), (MAX_C_INT, 0)):
        config.write_text(f"max_queued_bytes {size}\n")
        app.main(["doctor", "--state", str(tmp_path), "--broker", "mqtt://127.0.0.1:1"])
        told = capfd.readouterr().out
        assert told.count("problem  broker configuration") == expected
        assert told.count("value out of range. Rerun `roost broker setup`") == expected


@pytest.mark.system
@each_mosquitto
def test_authentication_and_acl_are_enforced_before_and_after_reload(
    program: str, tmp_path: Path, connect: Connect
) -> None:
    """BROKER-016."""
    with running_broker(tmp_path, make_site(tmp_path), program) as secured:
        site = secured.site
        for name in ("p1", "p2"):  # each lets the broker read its files again
            secured.add(name)
            for port in (site.port, site.people_port):
                assert not connect(secured, None, port=port).accepted
                assert not connect(secured, name, port=port, password="wrong").accepted
            assert not connect(secured, name, port=site.people_port).accepted
            device = connect(secured, name)
            assert device.accepted
            assert device.publish("tasks/launch") == NOT_AUTHORIZED
            assert device.publish(f"proplets/{name}/presence") != NOT_AUTHORIZED
            assert connect(secured, None, port=site.loopback_port).accepted
            wrong = connect(secured, name, port=site.loopback_port, password="wrong")
            assert not wrong.accepted
    assert complaints((tmp_path / "mosquitto.log").read_text()) == []


@pytest.mark.system
@each_mosquitto
def test_acl_applies_to_offline_queues_after_a_broker_restart(
    program: str, tmp_path: Path, connect: Connect
) -> None:
    lasting = Properties(PacketTypes.CONNECT)
    lasting.SessionExpiryInterval = 600
    site = make_site(tmp_path)
    with running_broker(tmp_path, site, program) as secured:
        secured.add("p1")
        device = connect(secured, "p1", clean=False, properties=lasting)
        device.subscribe("#")
        device.close()
        secured.process.terminate()
        secured.process.wait(DEADLINE_S)
    with running_broker(tmp_path, site, program) as again:
        again.passwords["p1"] = secured.passwords["p1"]
        operator = connect(again, None, port=site.loopback_port)
        operator.publish("proplets/p2/tasks/secret/start")
        operator.publish("proplets/p1/tasks/own/start")
        device = connect(again, "p1", clean=False, properties=lasting)
        assert device.until("proplets/p1/tasks/own/start") == []
