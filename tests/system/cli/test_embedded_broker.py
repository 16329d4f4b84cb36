"""One site on the embedded broker: plain Mosquitto clients, restarts, and a stuck round."""

import json
import os
import shutil
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.transfer.fetcher import publish_all
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.phone.topics import CARD
from roost.protocol.task.state import TaskState, TaskStatus
from roost.simulation.digits_data import partition_digits
from roost.site.state_dir import StateDir, lock_holder_pid
from roost.supervisor.local_roost import BRIDGE
from roost.supervisor.startup_hints import example_round_request

from tests.support.cli import Roost, kill_and_wait, start, up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.slow]

PROPLETS = ["proplet-1", "proplet-2", "proplet-3"]
OLD_TASKS = {f"old-{number}" for number in range(250)}
both_signals = pytest.mark.parametrize(
    "stop",
    [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.thorough)],
    ids=["kill", "term"],
)


@dataclass(frozen=True)
class Site:
    """A running `roost up`, and a connection to its broker."""

    state: StateDir
    port: int
    ready: dict[str, Any]
    connection: BrokerConnection

    @property
    def at(self) -> list[object]:
        """The options that select this site."""
        return ["--state", self.state.root]

    def pid(self, name: str) -> int:
        """Return the current process of a service or proplet."""
        folder = (
            self.state.proplet(name) / "state" if name in PROPLETS else self.state.service(name)
        )
        pid = lock_holder_pid(folder)
        assert pid is not None
        return pid

    def stop(self, name: str, stop: signal.Signals) -> None:
        """Signal a service and wait until it exits. The supervisor then restarts it."""
        kill_and_wait(self.pid(name), stop)

    @contextmanager
    def suspended(self, name: str) -> Iterator[None]:
        """Suspend a service for the duration of the block."""
        os.kill(pid := self.pid(name), signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    def await_round(self, round_id: str, **fields: object) -> None:
        """Wait until a round's state has the given fields."""
        self.connection.subscribe(topic := f"fl/rounds/{round_id}/state")
        self.connection.await_message(
            lambda m: m.topic == topic and fields.items() <= json.loads(m.payload).items(),
            DEADLINE_S,
            f"round {round_id} never had {fields}",
        )

    def start_round(self, roost: Roost, round_id: str, *options: str) -> None:
        """Start a round that needs every proplet."""
        everyone = ["--on", ",".join(PROPLETS), "-k", len(PROPLETS)]
        started = roost("round", "start", "--id", round_id, *everyone, *options, *self.at)
        assert started.code == 0, started


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Run all services, with a model and more retained tasks than fit in the broker's window."""
    state, port = StateDir.at(tmp_path_factory.mktemp("embedded") / "state"), free_port()
    partition_digits(state, PROPLETS, 0)
    options = ["--broker", "embedded", "--port", port, "--proplets", len(PROPLETS), "--phones"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("ROOST_PHONE_HOST", "127.0.0.1")
        patch.setenv("ROOST_PHONE_PORT", str(free_port()))
        with (
            up(state, *options, "--dashboard-port", 0) as ready,
            BrokerConnection.connect(f"mqtt://127.0.0.1:{port}") as connection,
        ):
            init = ["model", "init", "--arch", "mlp", "--layers", "64,16,10"]
            with start(*init, "--state", state.root) as process:
                assert process.wait(DEADLINE_S) == 0
            tasks = (TaskState(task_id=name, state=TaskStatus.SUCCEEDED) for name in OLD_TASKS)
            states = (Publish(f"tasks/{t.task_id}/state", t.encode(), retain=True) for t in tasks)
            publish_all(connection.session, states, DEADLINE_S)
            yield Site(state, port, ready, connection)


@pytest.mark.skipif(shutil.which("mosquitto_pub") is None, reason="mosquitto_pub is not installed")
def test_round_from_plain_mosquitto_pub_survives_a_killed_coordinator(site: Site) -> None:
    """The clients use their defaults: MQTT 3.1.1, QoS 0 and no client ID (WIRE-004)."""
    broker = ["-h", "localhost", "-p", str(site.port)]
    request = example_round_request(
        "plain", "fl/models/global_model_v0", site.ready["image"], PROPLETS
    )
    with site.suspended("proplet-3"):
        publish = ["mosquitto_pub", *broker, "-t", "fl/rounds/start", "-m", json.dumps(request)]
        subprocess.run(publish, check=True, timeout=DEADLINE_S)
        site.await_round("plain", updates=2)
        kill_and_wait(site.pid("coordinator"))
    subscribe = ["mosquitto_sub", *broker, "-t", "fl/rounds/plain/complete", "-C", "1"]
    outcome = json.loads(subprocess.check_output(subscribe, timeout=DEADLINE_S))
    assert outcome["verdicts"] == dict.fromkeys(PROPLETS, "accepted")
    site.await_round("plain", state="completed")


@both_signals
@pytest.mark.parametrize(
    "name", ["manager", "model-server", "sum-server", "proplet-1", "coordinator"]
)
def test_rounds_complete_after_a_restart(
    site: Site, roost: Roost, name: str, stop: signal.Signals
) -> None:
    """The interrupted round completes, and so does a secure one, which needs every service."""
    round_id = f"{name}-{stop.value}"
    with site.suspended("proplet-3"):
        site.start_round(roost, round_id, "--detach")
        site.await_round(round_id, updates=2)
        site.stop(name, stop)
    site.await_round(round_id, state="completed", updates=3)
    site.start_round(roost, f"{round_id}-sum", "--update-type", "sum")


@both_signals
def test_restarted_dashboard_lists_every_task(site: Site, stop: signal.Signals) -> None:
    """The port stays open, so the request waits for the new process."""
    site.stop("dashboard", stop)
    url = f"{site.ready['dashboard'].rstrip('/')}/api/v1/tasks?limit=500"
    with urllib.request.urlopen(url, timeout=DEADLINE_S) as response:
        assert {task["task_id"] for task in json.load(response)["items"]} >= OLD_TASKS


@both_signals
def test_restarted_bridge_invites_a_phone(site: Site, roost: Roost, stop: signal.Signals) -> None:
    site.connection.subscribe(CARD.template)
    before = json.loads(site.connection.retained(CARD.template).payload)["boot_id"]
    site.stop(BRIDGE, stop)
    site.connection.await_message(
        lambda m: m.topic == CARD.template and json.loads(m.payload)["boot_id"] != before,
        DEADLINE_S,
        "the bridge did not return",
    )
    invited = roost("phone", "invite", f"phone-{stop.value}", *site.at)
    assert invited.code == 0, invited


def test_task_list_is_complete_with_over_100_tasks(site: Site, roost: Roost) -> None:
    listed = roost("task", "list", "--all", *site.at)
    assert set(listed.out.split()) >= OLD_TASKS
    assert "incomplete" not in listed.err


def test_round_completes_after_the_broker_is_killed(site: Site, roost: Roost) -> None:
    """The broker reopens both ports, and the services republish their state."""
    with site.suspended("proplet-3"):
        site.start_round(roost, "broker", "--detach")
        site.await_round("broker", updates=2)
        kill_and_wait(site.ready["pids"]["broker"])
    site.await_round("broker", state="completed", updates=3)
