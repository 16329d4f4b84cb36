"""Everything that is in progress when the active server is killed continues on the standby.

All tests examine one takeover. Two servers run on loopback with PostgreSQL and SeaweedFS, and the
first one's service folders are deleted after the kill. The device `cellar` is behind a relay, which
stalls its upload so that a large round and a secure aggregation round are both half done.
"""

import json
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.queries import model_index
from roost.protocol.round import topics
from roost.protocol.round.messages import ExperimentState, ExperimentStatus, RoundState
from roost.protocol.task.secure_sum.sums import SumState
from roost.protocol.task.topics import SUM_STATE
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.broker_folder import BrokerFolder
from roost.site.login_check import broker_settings_from_env, find_login_error

from tests.support.cli import GREETER, wasm
from tests.support.enrolled_devices import command, json_result, proplet
from tests.support.loopback_site import SERVICES, Machine, machine
from tests.support.ports import free_port, wait_open
from tests.support.postgresql import running_postgresql
from tests.support.seaweedfs import shared_server
from tests.support.tcp_gate import TcpGate
from tests.support.waiting import DEADLINE_S, wait_until
from tests.system.faults.fleet import write_samples

pytestmark = [
    pytest.mark.system,
    pytest.mark.extra,
    pytest.mark.slow,
    pytest.mark.thorough,
    pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback addresses"),
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: needs mosquitto"),
]

COMMAND_TIMEOUT_S = 180.0
ROUND_TIMEOUT_S = 180.0
LEASED = [*SERVICES, "ios-bridge"]
SUMMED = "--on attic,cellar,phone-1 -k 3 --update-type sum --strategy fedavgm"
CHUNKED = "--on attic,cellar -k 2"
LAYERS = {"small": "8,4,2", "large": "784,2700,10"}
"""The large model has 8.6 MB, so it is sent on demand, and stored as a multipart upload."""


def read_settings(file: Path) -> dict[str, str]:
    return dict(line.split("=", 1) for line in file.read_text().split() if "=" in line)


class Site:
    """A broker, two servers, two devices and a phone.

    Attributes:
        server: The active server, on which commands run.
    """

    def __init__(self, root: Path, stack: ExitStack) -> None:
        self.root, self._stack, self.port = root, stack, free_port(2)
        store = {"ROOST_STORE_URL": stack.enter_context(running_postgresql()).new_store_url()}
        self._phone_ports = {"first": free_port(1), "second": free_port(1)}
        self._phone_gate = self._gate(self._phone_ports["first"])
        self._env = {
            **store,
            **shared_server().new_bucket().environment(),
            "ROOST_LEASE_S": "600",
            "ROOST_PHONE_HOST": "127.0.0.1",
            "ROOST_PHONE_URL": f"https://127.0.0.1:{self._phone_gate.port}",
        }
        serve = ("broker", "serve", "--listen", "127.0.0.1")
        stack.enter_context(machine(root / "broker", store, *serve))
        self.first = self.server = self._start_server("first", "127.0.0.2")
        self._await_role(self.first, "active")
        # The site's address is 127.0.0.1, so the second server answers all enrollments.
        self.second = self._start_server("second", "127.0.0.1")
        self._await_role(self.second, "standby")
        assert wait_open("127.0.0.1", self.port + 2, DEADLINE_S)
        operator = BrokerFolder(self.second.state / "broker").read_environment("people", "operator")
        self.connection = stack.enter_context(
            BrokerConnection.connect_as(broker_settings_from_env(operator))
        )
        self.uplink = self._gate(self.port)
        self._start_device("attic", self.port)
        self._start_device("cellar", self.uplink.port)
        self._start_phone()

    def _gate(self, port: int) -> TcpGate:
        gate = TcpGate(port)
        self._stack.callback(gate.stop)
        return gate

    def _start_server(self, name: str, address: str) -> Machine:
        port = self._phone_ports[name]
        env = {**self._env, "ROOST_PHONE_PORT": str(port), "ROOST_PHONE_TRUST_PORT": str(port + 1)}
        up = ("up", "--phones", "--dashboard-port", 0, "--listen", address)
        broker = ("--broker", f"mqtts://127.0.0.1:{self.port}")
        return self._stack.enter_context(machine(self.root / name, env, *up, *broker))

    def _await_role(self, server: Machine, role: str) -> None:
        server.wait_for("ready")
        wait_until(lambda: any({*event[role]} == {*LEASED} for event in server.events("role")))

    def _start_device(self, name: str, port: int) -> None:
        settings = self.join(self.invite(name), name)
        text = settings.read_text().replace(f"127.0.0.1:{self.port}", f"127.0.0.1:{port}")
        settings.write_text(f"{text}ROOST_KEEPALIVE_S=600\n")
        write_samples(self.root / name / "data", len(name))
        self._stack.enter_context(proplet(settings))

    def _start_phone(self) -> None:
        """Invite and simulate a phone. The simulator's own files are in the first state folder."""
        write_samples(self.first.state / "proplets" / "phone-1" / "data", 0)
        (folder := self.root / "phone").symlink_to(self.first.state)
        self._stack.enter_context(machine(folder, {}, "phone", "simulate", 1)).wait_for("ready")

    def run(self, *args: object) -> dict[str, Any]:
        """Run a command on the active server, and return its last result."""
        return json_result(*args, *self.server.at, cwd=self.root)

    def invite(self, name: str) -> str:
        """Return an invitation for a device."""
        return str(self.run("device", "invite", name)["line"])

    def join(self, invitation: str, name: str) -> Path:
        """Enroll a device, and return its settings file."""
        json_result("device", "join", invitation, "--dir", self.root / name, cwd=self.root)
        return self.root / name / "proplet.env"

    def create_model(self, name: str, size: str) -> None:
        """Publish a version 0 whose tensors depend only on the size."""
        self.run("model", "init", "--model", name, "--arch", "mlp", "--layers", LAYERS[size])

    def start(self, name: str, model: str, size: str, rounds: int) -> None:
        """Start an experiment with a fixed seed."""
        hyperparams = {"epochs": 1, "lr": 0.1, "batch_size": 2, "seed": 7, "dataset": size}
        self.run(
            *("experiment", "start", "--id", name, "--model", model, "--rounds", rounds),
            *(SUMMED if size == "small" else CHUNKED).split(),
            *(
                "--hyperparams",
                json.dumps(hyperparams),
                "--round-time",
                ROUND_TIMEOUT_S,
                "--detach",
            ),
        )

    def _experiment(self, name: str) -> ExperimentState | None:
        received = self.connection.retained(topics.EXPERIMENT_STATE.format(experiment_id=name))
        state = received and ExperimentState.decode(received.payload)
        assert state is None or state.state is not ExperimentStatus.FAILED, state
        return state

    def finish(self, name: str, model: str) -> list[str]:
        """Wait for an experiment's end, and return the tensor digest of each of its versions."""
        wait_until(lambda: (s := self._experiment(name)) and s.state is ExperimentStatus.COMPLETED)
        versions = model_index(self.connection).models[model].versions
        return [version.digest for version in sorted(versions, key=lambda entry: entry.version)]

    def awaits_only_cellar(self, experiment: str) -> bool:
        """Return whether an experiment's round has every other device's update or masked input."""
        state = self._experiment(experiment)
        round_id = state and state.current_round
        received = round_id and self.connection.retained(
            topics.ROUND_STATE.format(round_id=round_id)
        )
        states = [RoundState.decode(received.payload)] if received else []
        if experiment.startswith("summed"):
            sums = self.connection.collect(SUM_STATE.template.format(sum_id="+"))
            states = [SumState.decode(m.payload) for m in sums if round_id and round_id in m.topic]
        return any(state.missing == ("cellar",) for state in states)

    def switch_servers(self) -> None:
        """Kill the first server, and wait until the second is active."""
        self.first.kill()
        for name in (*LEASED, "dashboard", "images", "blobs"):
            shutil.rmtree(self.first.state / name, ignore_errors=True)
        self.server, self._phone_gate.target_port = self.second, self._phone_ports["second"]
        self._await_role(self.second, "active")

    def session_url(self) -> str:
        """Return the URL of the active server's login endpoint."""
        return str(httpx.URL(self.server.wait_for("ready")["dashboard"]).join("/api/v1/session"))


class Takeover:
    """A site after its takeover, and what was recorded before it."""

    def __init__(self, site: Site) -> None:
        self.site, self.undisturbed = site, {}
        self.invitation = site.invite("shed")
        ada = read_settings(Path(site.run("user", "add", "ada", "--role", "viewer")["settings"]))
        login = {"token": ada["ROOST_PASSWORD"]}
        self.cookie = httpx.post(site.session_url(), json=login, timeout=DEADLINE_S).cookies[
            "roost"
        ]
        self.program = wasm(site.root, GREETER.replace("CODE", "0"))
        self.image = site.run("image", "push", self.program)["image"]

        for size, rounds in (("small", 3), ("large", 1)):
            site.create_model(size, size)
            site.start(size, size, size, rounds)
            self.undisturbed[size] = site.finish(size, size)
        site.create_model("summed", "small")
        site.start("summed-1", "summed", "small", 1)
        site.finish("summed-1", "summed")
        site.create_model("chunked", "large")

        site.uplink.stall_after(4_000_000)
        site.start("chunked", "chunked", "large", 1)
        wait_until(lambda: site.uplink.is_stalled and site.awaits_only_cellar("chunked"))
        site.start("summed-2", "summed", "small", 2)
        wait_until(lambda: site.awaits_only_cellar("summed-2"))
        site.switch_servers()
        site.uplink.resume()


@pytest.fixture(scope="module")
def takeover(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Takeover]:
    with ExitStack() as stack:
        yield Takeover(Site(tmp_path_factory.mktemp("takeover"), stack))


def test_a_large_round_completes_with_the_upload_that_was_in_progress(takeover: Takeover) -> None:
    """OBJ-003, OBJ-011."""
    assert takeover.site.finish("chunked", "chunked") == takeover.undisturbed["large"]


def test_secure_aggregation_resumes_with_the_momentum_and_the_phone(takeover: Takeover) -> None:
    """Needs the stored masked inputs and momentum; the new bridge certifies the phone.

    OBJ-003, BROKER-101.
    """
    assert takeover.site.finish("summed-2", "summed") == takeover.undisturbed["small"]


def test_an_earlier_invitation_enrolls_a_device(takeover: Takeover) -> None:
    """BROKER-101."""
    settings = read_settings(takeover.site.join(takeover.invitation, "shed"))
    wait_until(lambda: find_login_error(broker_settings_from_env(settings)) is None)


def test_a_dashboard_login_stays_valid(takeover: Takeover) -> None:
    """BROKER-105."""
    headers = {"cookie": f"roost={takeover.cookie}"}
    session = httpx.get(takeover.site.session_url(), headers=headers, timeout=DEADLINE_S).json()
    assert (session["user"], session["role"]) == ("ada", "viewer")


@pytest.mark.parametrize("device", ["attic", "phone-1"])
def test_a_pushed_image_is_on_the_standby_and_runs(takeover: Takeover, device: str) -> None:
    """BROKER-105."""
    site = takeover.site
    (copy,) = (site.second.state / "images").glob(f"{takeover.program.stem}-*.wasm")
    assert copy.read_bytes() == takeover.program.read_bytes()
    site.run("task", "run", takeover.image, "--on", device, "--timeout", COMMAND_TIMEOUT_S)


def test_the_doctor_finds_the_object_store_without_settings(takeover: Takeover) -> None:
    """OBJ-016."""
    with command("doctor", "--json", *takeover.site.server.at) as doctor:
        lines = doctor.communicate(timeout=DEADLINE_S)[0].splitlines()
    levels = {finding["what"]: finding["level"] for finding in map(json.loads, lines)}
    assert levels["object store"] == "ok", lines
    assert not takeover.site.second.events("ended")
