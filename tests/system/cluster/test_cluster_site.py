"""`roost up` with enrolled devices on three RMQTT nodes behind HAProxy."""

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.oneshot_publish import LoginRejected, publish_once
from roost.chassis.transfer.fetcher import publish_all
from roost.client.errors import NoBroker
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.retained_cleanup import retained_sizes
from roost.site.accounts.cluster_access.node_api import node_apis
from roost.site.broker_folder import BrokerFolder
from roost.site.cluster.maintenance import connect_for_maintenance
from roost.site.login_check import broker_settings_from_env
from roost.site.state_dir import StateDir
from safetensors.numpy import load_file

from tests.support.cli import partition_digits
from tests.support.cluster_site import declare, nodes_of
from tests.support.enrolled_devices import command, proplet, up
from tests.support.environment import minimal_environment
from tests.support.releases import RELEASES, export_release
from tests.support.rmqtt import NODES, Cluster
from tests.support.secured_broker import WORKLOADS
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

DEVICES = ["attic", "barn", "cellar"]
MODEL = ("--arch", "mlp", "--layers", "64,16,10", "--seed", 0)


def run(*args: object, code: int | None = 0, **options: Any) -> list[dict[str, Any]]:
    """Run a command, and return the JSON objects that it printed."""
    with command(*args, "--json", **options) as process:
        out, _ = process.communicate()
    assert code in (None, process.returncode), out
    return [json.loads(line) for line in out.splitlines() if line.startswith("{")]


@dataclass
class _Site:
    """A running site."""

    root: Path
    state: Path
    cluster: Cluster
    server: ExitStack = field(default_factory=ExitStack)

    @property
    def folder(self) -> BrokerFolder:
        return BrokerFolder(self.state / "broker")

    def start(self, *options: object) -> None:
        defaults = ("--proplets", 0, "--dashboard-port", 0, "--state", self.state)
        self.server.enter_context(up(*defaults, *options, cwd=self.root))

    def run(self, *args: object, code: int | None = 0) -> list[dict[str, Any]]:
        return run(*args, "--state", self.state, code=code, cwd=self.root)

    def restart_node(self, node: int) -> None:
        """Start a killed node, and wait until the balancer sends clients to it."""
        self.cluster.leader()
        self.cluster.start(node)
        api = node_apis(self.folder.paths, self.folder.site())[node - 1]
        login = broker_settings_from_env(self.folder.read_environment("people", "operator"))

        def is_used() -> bool:
            # `connect_as` makes three connections, so round-robin would always pick one node.
            with suppress(NoBroker), BrokerConnection(login).opened() as connection:
                return connection.session.client_id in api.sessions()
            return False

        wait_until(is_used)

    def enroll(self, name: str, *team: str) -> Path:
        line = self.run("device", "invite", name, *team)[-1]["line"]
        run("device", "join", line, "--dir", self.root / name)
        return self.root / name / "proplet.env"

    def online(self, *team: str) -> list[str]:
        rows = self.run("device", "list", *team)
        return [row["proplet"] for row in rows if row.get("status") == "online"]

    def training(self, model: str, experiment: str, rounds: int = 1) -> tuple[object, ...]:
        return (
            "experiment", "start", "--id", experiment, "--model", model, "--rounds", rounds,
            "--sum-of", 3, "--on", ",".join(DEVICES), "--hyperparams", '{"seed": 1}',
        )  # fmt: skip

    def train_new_model(self, name: str) -> None:
        self.run("model", "init", "--model", name, *MODEL)
        self.run(*self.training(name, name))

    def tensors(self, model: str) -> dict[str, bytes]:
        file = self.root / f"{model}.safetensors"
        file.unlink(missing_ok=True)
        self.run("model", "pull", "--model", model, "-o", file)
        return {name: tensor.tobytes() for name, tensor in load_file(file).items()}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[_Site]:
    root = tmp_path_factory.mktemp("cluster")
    (root / "workloads").mkdir()
    partitions = StateDir.at(root / "partitions")
    partition_digits(partitions, DEVICES, 0)
    with nodes_of(declare(root / "state")) as cluster, ExitStack() as stack:
        site = _Site(root, root / "state", cluster)
        stack.enter_context(site.server)
        site.start()
        for name in DEVICES:
            settings = site.enroll(name)
            data = partitions.proplet(name) / "data"
            shutil.copytree(data, root / name / "data", dirs_exist_ok=True)
            stack.enter_context(proplet(settings))
        wait_until(lambda: site.online() == DEVICES)
        yield site


def test_twenty_models_in_a_row(site: _Site) -> None:
    for number in range(20):
        site.run("model", "init", "--model", f"model{number}", *MODEL)


def test_secure_aggregation_is_exact_while_each_node_is_killed(site: _Site) -> None:
    for model in ("calm", "disturbed"):
        site.run("model", "init", "--model", model, *MODEL)
    for turn in range(len(NODES)):
        site.run(*site.training("calm", f"calm{turn}", rounds=4))
    site.run("model", "init", "--model", "large", "--arch", "mlp", "--layers", "64,20000,10")
    large = site.tensors("large")
    leader = site.cluster.leader()
    for turn, node in enumerate([leader, *(node for node in NODES if node != leader)]):
        training = site.training("disturbed", f"disturbed{turn}", rounds=4)
        with command(*training, "--json", "--state", site.state) as experiment:
            assert experiment.stdout is not None
            next(line for line in experiment.stdout if f"disturbed{turn}:0001" in line)
            site.cluster.kill(node)
            out = experiment.stdout.read()
        site.restart_node(node)
        assert experiment.returncode == 0, out
    assert site.tensors("disturbed") == site.tensors("calm")
    assert site.tensors("large") == large


def test_people_use_their_own_logins(site: _Site) -> None:
    site.run("model", "init", "--model", "people", *MODEL)
    commands = {"analyst": site.training("people", "people"), "viewer": ("experiment", "list")}
    for role, arguments in commands.items():
        site.run("user", "add", role, "--role", role)
        env = minimal_environment() | site.folder.read_environment("people", role)
        assert "people" in str(run(*arguments, env=env))
        assert set(DEVICES) <= {row.get("proplet") for row in run("device", "list", env=env)}


@pytest.mark.parametrize("release", RELEASES)
def test_released_device_connects_until_it_is_revoked(
    site: _Site, tmp_path: Path, release: str
) -> None:
    name = f"old-{release}"
    settings = site.enroll(name)
    with settings.open("a") as file:
        file.write(f"PYTHONPATH={export_release(tmp_path, release=release)}\n")
    with proplet(settings) as device:
        wait_until(lambda: name in site.online())
        assert (
            site.run("device", "remove", "--kind", "proplet", name)[-1]["outcome"] == "disconnected"
        )
        device.wait(DEADLINE_S)
    wait_until(lambda: name not in str(site.run("device", "list")))


def test_team_is_added_and_removed(site: _Site) -> None:
    team = ("--team", "blue")
    site.run("team", "add", "blue")
    with proplet(site.enroll("shed", *team)) as device:
        with up(*team, "--dashboard-port", "off", "--state", site.state):
            wait_until(lambda: site.online(*team) == ["shed"])
            assert "shed" not in site.online()
        site.run("team", "remove", "blue")
        device.wait(DEADLINE_S)
    with connect_for_maintenance(site.folder, "teams/blue/") as connection:
        wait_until(lambda: not retained_sizes(connection, ["#"]))


def test_reloaded_bindings_reach_connected_clients(site: _Site) -> None:
    binding = (WORKLOADS / "word-count.toml").read_text().replace("word", "letter")
    binding += '[[forward]]\nfrom = "letters/+/counts"\nto = "letters/all"\n'
    (site.root / "workloads/letter-count.toml").write_text(binding)
    site.run("workload", "reload")
    wait_until(lambda: "letters/count" in str(site.cluster.get(1, "routes")))
    wait_until(lambda: site.online() == DEVICES)
    site.train_new_model("reloaded")


def test_doctor_names_outdated_nodes_until_a_renewal_is_applied(site: _Site) -> None:
    site.run("broker", "renew")
    assert str(site.run("doctor", code=None)).count("has an outdated certificate") == len(NODES)
    site.run("broker", "cluster")
    for node in NODES:
        site.cluster.kill(node)
        site.restart_node(node)
    wait_until(lambda: site.online() == DEVICES)
    site.train_new_model("renewed")
    assert "cluster node" not in str(site.run("doctor"))


def test_restored_site_starts_on_the_running_cluster(site: _Site) -> None:
    site.server.close()
    login = broker_settings_from_env(site.folder.read_environment("people", "operator"))
    # The balancer closes new connections once it has noticed that the join server is down.
    wait_until(lambda: not isinstance(publish_once(login, "probe"), LoginRejected))
    for node in node_apis(site.folder.paths, site.folder.site()):
        node.close_session("attic")  # It must keep retrying while no login can be checked.
    site.run("backup", site.root / "backup.tar.gz")
    site.state = site.root / "restored"
    site.run("restore", site.root / "backup.tar.gz")
    site.start()
    wait_until(lambda: site.online() == DEVICES)
    site.train_new_model("restored")


def test_list_of_3000_devices_is_exact(site: _Site) -> None:
    names = [f"pi-{number}" for number in range(3000 - len(DEVICES))]
    presences = [
        Publish(
            f"proplets/{name}/presence",
            json.dumps({"proplet_id": name, "status": "online", "boot_id": "b"}).encode(),
            retain=True,
        )
        for name in names
    ]
    # Without a long heartbeat period, the manager marks these devices offline after a minute.
    heartbeats = [Publish(f"proplets/{name}/telemetry", b'{"period_s": 3600}') for name in names]
    messages = [message for pair in zip(presences, heartbeats, strict=True) for message in pair]
    with connect_for_maintenance(site.folder, "") as connection:
        publish_all(connection.session, messages, DEADLINE_S)
        connection.subscribe("proplets/directory")
        connection.await_message(
            lambda message: json.loads(message.payload)["total"] == 3000, DEADLINE_S, "too few"
        )
    for _ in NODES:
        assert site.online() == [*DEVICES, *names]
        # Without the manager's directory, only the marker signals the end of the list.
        with connect_for_maintenance(site.folder, "") as connection:
            listed = {message.topic for message in connection.iter_retained("proplets/+/presence")}
        assert len(listed) == 3000
