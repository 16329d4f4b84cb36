"""Unchanged Flower apps run on Roost through `examples/flower`."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.client import connect
from roost.site.state_dir import StateDir
from roost.supervisor.background import running_roost

from benchmarks.flower.on_roost import ADAPTER, COMMAND, allow_app, run_server
from benchmarks.training.flower import deployment
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, TIMEOUT_SCALE, wait_until

pytestmark = [pytest.mark.extra, pytest.mark.system]

PROBE = Path(__file__).with_name("flower_probe")
APPS = {"numpy": ADAPTER / "apps/numpy-app", "pytorch": ADAPTER / "apps/pytorch-app"}
#: Chunks must be discarded, not left to expire.
DISCARDED_WITHIN_S = 30 * TIMEOUT_SCALE
LOAD_FAILED, RAISED, NO_REPLY, NODE_UNAVAILABLE, CRASHED = 1, 2, 4, 5, 8


class Site:
    """A running `roost up` with two devices."""

    def __init__(self, folder, broker):
        self.folder, self.broker = folder, broker

    def allow(self, program, app, *options, node_config=""):
        """Let the devices run an app."""
        allow_app(program, app, "--state", self.folder / "state", *options, node_config=node_config)

    def run(self, program, app, config, *options):
        """Run an app, and return its result."""
        options = ("--broker", self.broker, *options)
        return run_server(program, app, self.folder, config, *options, timeout_s=2 * DEADLINE_S)


@pytest.fixture(scope="module")
def flower():
    """Install Flower in its own environment, because its pins conflict with Roost's."""
    try:
        deployment.install(2 * DEADLINE_S)
    except (OSError, subprocess.SubprocessError) as error:
        pytest.skip(f"SKIPPED LOUDLY: Flower cannot be installed: {error}")
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PYTHONPATH")  # tests/conftest.py hides rich, which Flower needs.
        yield


@pytest.fixture(scope="module")
def site(flower, tmp_path_factory):
    folder, port = tmp_path_factory.mktemp("flower"), free_port()
    state = StateDir(folder / "state")
    with running_roost(state, "--proplets", "2", "--port", str(port)) as roost:
        roost.ready(state)
        yield Site(folder, f"mqtt://127.0.0.1:{port}")


@pytest.fixture(scope="module")
def probe(site):
    """Return the replies that the probe app received."""
    site.allow("probe", PROBE, "--stay", node_config='name="attic" path="$ROOST_DATA/x"')
    return site.run("probe", PROBE, "nested.rate=0.25")


def test_the_adapter_has_at_most_500_lines():
    files = (ADAPTER / "roost_flower").glob("*.py")
    assert sum(len(file.read_text().splitlines()) for file in files) <= 500


def test_the_numpy_app_matches_a_direct_computation(site):
    site.allow("numpy", APPS["numpy"], "--stay")
    result = site.run("numpy", APPS["numpy"], "learning-rate=0.05")

    data = [np.random.default_rng(n).normal(size=(40 + 20 * n, 3)) for n in range(2)]
    weights, velocities = np.zeros(3), np.zeros((2, 3))
    for _round in range(3):
        local = np.array([weights, weights])
        for n, x in enumerate(data):
            for _step in range(5):
                gradient = x.T @ x @ (local[n] - [2, -3, 0.5]) / len(x)
                velocities[n] = 0.5 * velocities[n] + gradient
                local[n] -= 0.05 * velocities[n]
        weights = np.average(local, axis=0, weights=[40, 60])
    assert result["weights"] == pytest.approx(weights, rel=1e-9)
    assert len(result["losses"]) == 3


@pytest.mark.thorough
@pytest.mark.parametrize("name", APPS)
def test_an_app_gives_the_same_result_under_flower(site, tmp_path, name):
    """With two nodes, the order in which replies arrive does not affect rounding."""
    if name == "pytorch":
        pytest.importorskip("torch", reason="SKIPPED LOUDLY: run `make torch`")
    site.allow(name, APPS[name], "--stay")
    on_roost = site.run(name, APPS[name], "rounds=2")
    assert on_roost["losses"][-1] < on_roost["losses"][0]
    assert deployment.run_app(APPS[name], tmp_path, 2, "rounds=2") == on_roost


def test_nodes_get_the_run_config_and_their_node_config(probe):
    assert probe["sources"]
    assert len({report["node"] for report in probe["first"]}) == 2
    for partition, report in enumerate(probe["first"]):
        assert report["run_config"]["nested.rate"] == 0.25
        node_config = report["node_config"].copy()
        path = Path(node_config.pop("path"))
        assert path.is_absolute()
        assert node_config == {"partition-id": partition, "num-partitions": 2, "name": "attic"}


def test_large_messages_arrive_and_leave_no_chunks_in_the_broker(site, probe):
    assert probe["large"] == [True, True]
    topics = ("blobs/proplet-1/+/0", "blobs/proplet-2/+/0", "blobs/operator/+/30")

    def retained_topics():
        with connect(site.broker).wire() as wire:
            return [chunk.topic for chunk in wire.collect(*topics)]

    # A device may discard its last reply after the server has exited.
    wait_until(
        retained_topics,
        "no chunks are left",
        accept=lambda left: not left,
        deadline_s=DISCARDED_WITHIN_S,
    )


def test_a_node_handles_messages_in_order_and_keeps_its_state(probe):
    assert [report["count"] for report in probe["ordered"]] == [2, 3, 4]
    assert [report["handled"] for report in probe["ordered"]] == [2, 3, 4]


def test_an_exception_becomes_an_error_reply(probe):
    failure, following = probe["raised"]
    assert failure == {"code": RAISED, "reason": "proplet-1: ValueError: no data"}
    assert following["count"] == 6


def test_state_survives_a_crash_without_the_crashed_message(probe):
    failure, following = probe["crashed"]
    assert failure["code"] == CRASHED
    assert failure["reason"].startswith("proplet-1: task flower-")
    assert (following["count"], following["handled"]) == (7, 1)


def test_a_hung_node_times_out_and_recovers(probe):
    assert probe["timed_out"] == []
    assert probe["expired"][0]["code"] == NO_REPLY
    assert probe["recovered"][0]["count"] == 8


def test_the_timeout_of_a_strategy_cancels_unanswered_messages(site, probe):
    """Flower 1.47's strategies bypass `Grid.send_and_receive` unless the adapter redirects them."""
    reports = site.run("probe", PROBE, f'scenario="time_out_strategy" timeout={DEADLINE_S:.1f}')
    assert [report["count"] for report in reports] == [1, 1]


def test_replies_can_be_pulled_with_the_old_and_the_new_signature(site, probe):
    counts = site.run("probe", PROBE, 'scenario="pull_filters"')
    assert counts == {"empty": [], "old_name": [1], "new_name": [2], "unfiltered": [3]}


def test_a_message_to_an_unknown_node_gets_an_error_reply(probe):
    assert probe["unknown"] == [{"code": NODE_UNAVAILABLE, "reason": "12345: unknown node"}]


def test_a_new_run_starts_with_empty_state_and_fresh_globals(site, probe):
    reports = site.run("probe", PROBE, 'scenario="count"')
    assert [(report["count"], report["handled"]) for report in reports] == [(1, 1), (1, 1)]


def test_app_version_mismatch_gets_an_error_reply(site, tmp_path):
    app = Path(shutil.copytree(PROBE, tmp_path / "app"))
    project = app / "pyproject.toml"
    project.write_text(project.read_text().replace("1.0.0", "2.0.0"))
    site.allow("outdated", PROBE, "--on", "proplet-2")
    reason = "proplet-2: ValueError: the server runs probe 2.0.0, the device has probe 1.0.0"
    replies = site.run("outdated", app, 'scenario="count" devices=1')
    assert replies == [{"code": LOAD_FAILED, "reason": reason}]


def test_a_device_that_dies_gets_an_error_reply_and_leaves_the_grid(site, tmp_path):
    programs = tmp_path / "programs.toml"
    site.allow("doomed", PROBE, "--file", programs)
    env = {
        **os.environ,
        "ROOST_BROKER": site.broker,
        "ROOST_PROPLET_ID": "attic",
        "ROOST_PROGRAMS": str(programs),
        "ROOST_STATE_DIR": str(tmp_path / "state"),
    }
    with Process([sys.executable, "-m", "roost.proplet"], env=env) as proplet:
        try:
            config = f'scenario="lose_device" devices=1 pid={proplet.pid}'
            result = site.run("doomed", PROBE, config, "--node-timeout", "2")
        finally:
            proplet.kill()
    assert result["reply"] == {"code": NODE_UNAVAILABLE, "reason": "attic: unavailable for 2 s"}
    assert result["nodes"] == []


def run_adapter(*arguments, **env):
    return subprocess.run(
        [*COMMAND, *arguments],
        cwd=ADAPTER,
        env={**os.environ, **env},
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * DEADLINE_S,
    )


def run_with_version(side, version, folder):
    """Run the adapter with metadata that reports another Flower version."""
    metadata = folder / f"flwr-{version}.dist-info/METADATA"
    metadata.parent.mkdir()
    metadata.write_text(f"Name: flwr\nVersion: {version}\n")
    return run_adapter(side, PYTHONPATH=str(folder))


@pytest.mark.parametrize(
    ("version", "warns"),
    [("1.41.0", False), ("1.42.1", False), ("1.45.0", True), ("1.47.0", False), ("1.48.0", True)],
)
def test_only_an_untested_flower_version_causes_a_warning(flower, tmp_path, version, warns):
    result = run_with_version("client", version, tmp_path)
    assert result.stderr.startswith("warning: the adapter supports Flower") == warns
    assert "error: a proplet must start the client" in result.stderr


@pytest.mark.parametrize("side", ["server", "client"])
def test_an_untested_flower_version_is_rejected(flower, tmp_path, side):
    result = run_with_version(side, "1.4.0", tmp_path)
    assert result.returncode == 1
    assert "found 1.4.0; run " in result.stderr


def test_an_unknown_run_config_key_is_rejected(flower):
    result = run_adapter("server", str(PROBE), "--run-config", "typo=1")
    assert result.returncode == 1
    assert result.stderr.startswith("error: cannot configure the Flower app")
    assert "'typo'" in result.stderr
