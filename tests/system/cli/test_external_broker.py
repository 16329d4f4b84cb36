"""`roost up` on a broker that somebody else runs."""

from __future__ import annotations

import socket
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.client.mqtt.reachability import is_port_open
from roost.simulation.digits_data import partition_digits
from roost.site.accounts.users import hash_password
from roost.site.state_dir import StateDir

from tests import conftest as broker_setup
from tests.conftest import CONFIG, Mosquitto
from tests.support.cli import PROPLETS, Roost, RunningRoost, up

pytestmark = pytest.mark.system


def test_round_completes_and_external_broker_outlives_roost_up(
    make_broker: Callable[..., Mosquitto], roost: Roost, state: StateDir
) -> None:
    own = make_broker()
    partition_digits(state, list(PROPLETS), 0)
    at = ["--state", state.root]
    with up(state, "--proplets", 2, "--broker", own.url) as ready:
        assert "broker" not in ready["pids"]
        assert roost("model", "init", "--arch", "mlp", "--layers", "64,16,10", *at).code == 0
        done = roost("round", "start", "--hyperparams", '{"lr":0.05}', "--timeout", 60, *at)
        assert done.code == 0, done
    assert is_port_open("127.0.0.1", own.port)


@pytest.mark.parametrize("name", ["anna", "Jörg Maier"])
def test_round_completes_with_one_broker_account_for_all_services(
    name: str,
    make_broker: Callable[..., Mosquitto],
    roost: Roost,
    state: StateDir,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Regression: the `-fwd` login was refused, and names invalid in a topic crashed."""
    passwords = tmp_path / "passwords"
    passwords.write_text(f"{name}:{hash_password('secret')}\n")
    root = "user root\n" if tmp_path.owner() == "root" else ""
    asking = CONFIG.replace("allow_anonymous true", "allow_anonymous false")
    monkeypatch.setattr(broker_setup, "CONFIG", f"{asking}{root}password_file {passwords}\n")
    own = make_broker()
    at = ["--state", state.root]
    refused = roost("up", "--broker", own.url.replace("//", "//anna:secret@"), *at)
    assert (refused.code, "ROOST_PASSWORD" in refused.err) == (3, True)
    assert "secret" not in refused.err
    monkeypatch.setenv("ROOST_USERNAME", name)
    monkeypatch.setenv("ROOST_PASSWORD", "secret")
    partition_digits(state, list(PROPLETS), 0)
    with up(state, "--proplets", 2, "--broker", own.url):
        assert roost("model", "init", "--arch", "mlp", "--layers", "64,16,10", *at).code == 0
        done = roost("round", "start", "--hyperparams", '{"lr":0.05}', "--timeout", 60, *at)
    assert done.code == 0, done


def test_up_rejects_a_broker_used_by_another_instance(
    running: RunningRoost, roost: Roost, state: StateDir
) -> None:
    """Regression: the two instances repeatedly took over each other's connections (BROKER-061)."""
    instance = running.state.read_instance()
    assert instance is not None
    logs = running.state.logs / "manager.log", running.state.logs / "coordinator.log"
    before = [log.read_text() for log in logs]
    refused = roost("up", "--broker", instance.broker, "--state", state.root)
    assert refused.code == 3
    assert f"the Roost in {socket.gethostname()}:{running.state.root} already uses" in refused.err
    assert "ROOST_TOPIC_PREFIX" in refused.err
    assert not state.logs.exists()
    assert [log.read_text() for log in logs] == before


def test_topic_prefix_lets_two_instances_share_a_broker(
    running: RunningRoost, roost: Roost, state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-061."""
    instance = running.state.read_instance()
    assert instance is not None
    logs = running.state.logs / "manager.log", running.state.logs / "coordinator.log"
    before = [log.read_text() for log in logs]
    with monkeypatch.context() as second:
        second.setenv("ROOST_TOPIC_PREFIX", "second")
        with up(state, "--proplets", 1, "--broker", instance.broker):
            rows = roost("device", "list", "--json", "--state", state.root).json
    assert [row["proplet"] for row in rows] == ["proplet-1"]
    assert [log.read_text() for log in logs] == before
