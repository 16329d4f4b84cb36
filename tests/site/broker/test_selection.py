"""Which broker is chosen, how it is configured, and what is said when it cannot be had."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.client.errors import NoBroker, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.reachability import is_port_open
from roost.site.broker import BrokerLaunchPlan, parse_broker_url, plan_broker
from roost.site.broker_config.mosquitto import find_mosquitto, mosquitto_config
from roost.site.ports import PortOwner, find_port_owner, free_port
from roost.site.state_dir import StateDir

from tests.support.cli import BROKERS
from tests.support.ports import wait_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S


def test_auto_selects_mosquitto_when_installed(state: StateDir) -> None:
    port = free_port()
    plan = plan_broker("auto", port, state, find=lambda: "/usr/sbin/mosquitto")
    assert (plan.kind, plan.port) == ("mosquitto", port)
    assert plan.argv == ("/usr/sbin/mosquitto", "-c", str(state.broker / "mosquitto.conf"))
    assert f"listener {port} 127.0.0.1" in (state.broker / "mosquitto.conf").read_text()


def test_auto_falls_back_to_the_embedded_broker(state: StateDir) -> None:
    plan = plan_broker("auto", free_port(), state, find=lambda: None)
    assert plan.kind == "embedded"
    assert "mosquitto is not installed" in plan.description
    assert "\n" not in plan.description


def test_requesting_missing_mosquitto_fails_with_an_install_hint(state: StateDir) -> None:
    with pytest.raises(UsageError, match="apt-get install mosquitto"):
        plan_broker("mosquitto", free_port(), state, find=lambda: None)


def test_mac_without_mosquitto_is_referred_to_homebrew(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The installation command depends on the platform."""
    monkeypatch.setattr(
        "roost.site.broker_config.mosquitto.sys", SimpleNamespace(platform="darwin")
    )
    with pytest.raises(UsageError, match="brew install mosquitto"):
        plan_broker("mosquitto", free_port(), state, find=lambda: None)


def test_port_in_use_error_names_the_process_and_the_fixes(state: StateDir) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with pytest.raises(NoBroker) as caught:
            plan_broker("embedded", port, state)
    text = str(caught.value)
    assert f"port {port} is in use by pid {os.getpid()}" in text
    assert sys.executable in text
    assert f"`kill {os.getpid()}`" in text
    assert "--port" in text
    assert f"--broker mqtt://127.0.0.1:{port}" in text


@pytest.mark.parametrize("kind", BROKERS)
def test_startup_waits_for_an_orphaned_broker_to_exit(
    state: StateDir, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    """Regression: an immediate restart asked the user to stop the new process itself."""
    if kind == "mosquitto" and find_mosquitto() is None:
        pytest.skip("mosquitto is not installed: only the embedded broker is tested")
    port = free_port()
    plan = plan_broker(kind, port, state)
    with Process(plan.argv, stdout=subprocess.DEVNULL) as left, state.locked():
        assert wait_open(plan.host, port, DEADLINE_S)

        def look(wanted: int) -> PortOwner | None:
            found = find_port_owner(wanted)
            left.terminate()
            return found

        monkeypatch.setattr("roost.site.broker.selection.find_port_owner", look)
        assert plan_broker(kind, port, state) == plan


def test_startup_stops_an_orphaned_mosquitto(state: StateDir) -> None:
    """A Mosquitto that has switched users gets no signal when its supervisor is killed."""
    if find_mosquitto() is None:
        pytest.skip("mosquitto is not installed")
    port = free_port()
    plan = plan_broker("mosquitto", port, state)
    with Process(plan.argv, stdout=subprocess.DEVNULL) as orphan, state.locked():
        try:
            assert wait_open(plan.host, port, DEADLINE_S)
            assert plan_broker("mosquitto", port, state) == plan
            assert orphan.wait(DEADLINE_S) == 0
        finally:
            orphan.kill()


def test_inaccessible_port_owner_is_identified_by_user(tmp_path: Path) -> None:
    """Another user's process shows its socket's uid and nothing else."""
    (tmp_path / "net").mkdir()
    row = "0: 0100007F:075B 00000000:0000 0A 0:0 00:0 0 0 0 4711 1 0 100 0 0 10 0"
    (tmp_path / "net" / "tcp").write_text(f"header\n  {row}\n")
    assert find_port_owner(0x075B, tmp_path) == PortOwner(None, "", "root")
    assert str(find_port_owner(0x075B, tmp_path)) == "a process of user root"
    assert find_port_owner(0x075C, tmp_path) is None


def test_a_listener_on_ipv6_is_found() -> None:
    """`::` takes IPv4 connections as well."""
    with socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True) as server:
        found = find_port_owner(server.getsockname()[1])
    assert found is not None
    assert found.pid == os.getpid()


@given(port=st.integers(1, 65535), scheme=st.sampled_from(["mqtt", "mqtts"]))
def test_broker_url_is_parsed_into_scheme_host_and_port(port: int, scheme: str) -> None:
    assert parse_broker_url(f"{scheme}://broker.example:{port}") == (scheme, "broker.example", port)


def test_the_port_of_a_url_defaults_by_scheme() -> None:
    assert parse_broker_url("mqtt://h") == ("mqtt", "h", 1883)
    assert parse_broker_url("mqtts://h") == ("mqtts", "h", 8883)


@pytest.mark.parametrize(
    "text", ["", "h:1883", "http://h", "mqtt://", "mqtt://h:x", "mqtt://h:70000"]
)
def test_invalid_broker_url_is_rejected_with_the_valid_forms(text: str) -> None:
    with pytest.raises(UsageError, match="auto, embedded, mosquitto, mqtt://HOST"):
        parse_broker_url(text)


def test_unreachable_external_broker_is_rejected(state: StateDir) -> None:
    with pytest.raises(NoBroker, match="cannot connect to"):
        plan_broker(f"mqtt://127.0.0.1:{free_port()}", 1, state)
    with pytest.raises(NoBroker, match="set ROOST_USERNAME and ROOST_PASSWORD"):
        plan_broker(f"mqtt://anna:secret@127.0.0.1:{free_port()}", 1, state)


def test_an_external_broker_is_not_started(state: StateDir, broker: BrokerLaunchPlan) -> None:
    """There is no process to run, and its port may of course be in use."""
    plan = plan_broker(broker.url, 1883, state)
    assert (plan.kind, plan.argv, plan.port) == ("external", (), broker.port)


def test_mosquitto_listens_on_loopback_only() -> None:
    """The broker has no passwords, so other machines must not reach it."""
    assert "listener 1234 127.0.0.1\n" in mosquitto_config(Path("/state/broker"), 1234)


def test_mosquitto_config_enables_persistence_and_raises_limits() -> None:
    """Mosquitto's default limits drop messages silently."""
    lines = mosquitto_config(Path("/s"), 1).splitlines()
    assert "max_queued_messages 1000000" in lines
    assert "persistence true" in lines
    assert "persistence_location /s/" in lines
    assert "max_packet_size 4194304" in lines


def test_state_path_with_a_newline_is_rejected() -> None:
    """Mosquitto's configuration format has no quoting."""
    with pytest.raises(UsageError, match="--state"):
        mosquitto_config(Path("/tmp/a\nb"), 1)


def test_mosquitto_is_found_in_usr_sbin_outside_path(monkeypatch: pytest.MonkeyPatch) -> None:
    """Debian installs Mosquitto outside an ordinary user's PATH."""
    if not Path("/usr/sbin/mosquitto").exists():
        pytest.skip("mosquitto is not in /usr/sbin here")
    monkeypatch.setenv("PATH", "/nowhere")
    assert find_mosquitto() == "/usr/sbin/mosquitto"


def test_both_brokers_store_and_deliver_retained_messages(broker: BrokerLaunchPlan) -> None:
    payload = bytes(range(256)) * 4000
    with BrokerConnection.connect(broker.url) as wire:
        wire.publish("a/1/x", b"one", retain=True, expiry_s=None)
        wire.publish("a/2/x", payload, retain=True, expiry_s=None)
        wire.publish("a/3/y", b"no match", retain=True, expiry_s=None)
    with BrokerConnection.connect(broker.url) as wire:
        found = wire.collect("a/+/x")
        assert [(r.topic, r.payload) for r in found] == [("a/1/x", b"one"), ("a/2/x", payload)]
        assert wire.retained("a/4/x") is None


def test_uploaded_blob_is_fetched_intact(broker: BrokerLaunchPlan, tmp_path: Path) -> None:
    file = tmp_path / "app.wasm"
    file.write_bytes(os.urandom(700_000))
    with BrokerConnection.connect(broker.url) as wire:
        manifest = wire.upload_blob(file)
        wire.send("orders", file.read_bytes() * 2)
    assert manifest.chunks == 3
    with BrokerConnection.connect(broker.url) as wire:
        topic = f"blobs/operator/{manifest.sha256}/manifest"
        assert wire.fetch(topic, 5) == file.read_bytes()


def test_prolonged_broker_outage_raises_no_broker(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("roost.client.mqtt.connection._MAX_OUTAGE_S", 0.1)
    plan = plan_broker("auto", free_port(), state)
    with Process(plan.argv, stdout=subprocess.DEVNULL) as process:
        assert wait_open(plan.host, plan.port, DEADLINE_S)
        with BrokerConnection.connect(plan.url) as wire:
            process.terminate()
            with pytest.raises(NoBroker, match=f"{plan.port} has been unreachable"):
                wire.next(None)


def test_closed_port_raises_no_broker_and_suggests_roost_up() -> None:
    url = f"mqtt://127.0.0.1:{free_port()}"
    with pytest.raises(NoBroker, match="roost up"), BrokerConnection.connect(url):
        pass
    assert not is_port_open("127.0.0.1", int(url.rpartition(":")[2]))


def test_non_mqtt_listener_raises_no_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("roost.client.mqtt.connection._CONNECT_TIMEOUT_S", 0.5)
    monkeypatch.setattr("roost.chassis.mqtt.broker_faults._PROBE_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"mqtt://127.0.0.1:{server.getsockname()[1]}"
        with pytest.raises(NoBroker, match="an MQTT broker's port"), BrokerConnection.connect(url):
            pass


def test_port_owner_is_found_although_it_closes_other_files(tmp_path):
    descriptors = tmp_path / "42/fd"
    descriptors.mkdir(parents=True)
    for number in range(99):
        (descriptors / str(number)).touch()  # As for a closed descriptor, `readlink` fails.
        if number == 50:
            (descriptors / "99").symlink_to("socket:[4711]")
    (tmp_path / "net").mkdir()
    row = "0: 0100007F:075B 00000000:0000 0A 0:0 00:0 0 0 0 4711 1 0 100 0 0 10 0"
    (tmp_path / "net/tcp").write_text(f"header\n  {row}\n")
    assert find_port_owner(0x075B, tmp_path).pid == 42
