"""Simulation on two Ray nodes, in network namespaces with no outside route (PROG-096)."""

import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
from functools import partial
from pathlib import Path
from socketserver import ThreadingTCPServer

import pytest
from safetensors.numpy import load_file

from tests.support.network_namespaces import virtual_network
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system
HEAD, OTHER = "10.77.0.1", "10.77.0.2"
GUIDE = (Path(__file__).parents[3] / "docs/guides/training/simulation.md").read_text("utf-8")
SECTION = GUIDE.partition("## Simulation on a Ray cluster")[2]
CREATE_TOKEN, START_HEAD, START_OTHER, TRY = (
    line.replace("HEAD", HEAD).split()[1:]
    for line in re.findall(r"^(?:ray|roost) .*$", SECTION, re.MULTILINE)
)
LOCAL = ["try", "--no-stay", *TRY[TRY.index("train.py") :]]
RAY = (sys.executable, "-m", "ray.scripts.scripts")
ROOST = (sys.executable, "-m", "roost.cli")
# NODE is set only in the environment of the Ray nodes, and SCALE only in the driver's.
SCRIPT = """
import os, socket
import numpy as np
import roost.train as fl

@fl.cache
def load():
    return np.random.default_rng(0).normal(size=(80, 3))

data, is_other = fl.shard(load()), os.environ.get("NODE") == "other"
model = {"w": np.zeros(3), "personal": np.zeros(3)}
with fl.round(model, samples=len(data), keep="personal"):
    model["personal"] += data[np.random.randint(len(data))]
    model["w"] += float(os.environ["SCALE"]) * np.tanh(model["personal"] - model["w"])
    if "NODE" in os.environ and fl.round_number() == 4:
        socket.create_connection(("10.77.0.1", 7000)).recv(1)
"""


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Start two nodes with one CPU each, of which only the second declares a GPU."""
    pytest.importorskip("ray", reason="SKIPPED LOUDLY: run `make frameworks`")
    monkeypatch.chdir(tmp_path)
    # Ray's socket paths must be short.
    with tempfile.TemporaryDirectory(dir="/tmp") as scratch, virtual_network() as network:
        monkeypatch.setenv("RAY_USAGE_STATS_ENABLED", "0")
        monkeypatch.setenv("RAY_TMPDIR", scratch)
        monkeypatch.setenv("HOME", str(tmp_path))  # Both nodes find the token here.
        # Without this file, Ray queries cloud metadata addresses even if statistics are disabled.
        (tmp_path / "ray_bootstrap_config.yaml").write_text("{}\n")
        for gpus, (name, address, start) in enumerate(
            (("head", HEAD, START_HEAD), ("other", OTHER, START_OTHER))
        ):
            host = network.add_host(name, address)
            # Ray finds its address from a default route. This one ends at the virtual switch.
            host.ip("route", "add", "default", "dev", "eth0")
            assert run(host, *RAY, *CREATE_TOKEN).returncode == 0
            sizes = ["--num-cpus=1", f"--num-gpus={gpus}", "--object-store-memory=100000000"]
            command = host.argv(*RAY, *start, *sizes)
            subprocess.run(
                command, env={**os.environ, "NODE": name}, check=True, timeout=2 * DEADLINE_S
            )
        monkeypatch.setenv("SCALE", "0.3")
        yield network.hosts


def run(host, *command):
    return subprocess.run(
        host.argv(*command), capture_output=True, text=True, check=False, timeout=2 * DEADLINE_S
    )


def run_on_both_nodes(cluster, *options, during_other_task=lambda: None):
    """Run the guide's command. In round 4, the first node waits until the other has a task."""
    has_other_joined = threading.Event()

    def handle(_connection, address, _server):
        if address[0] == OTHER:
            during_other_task()
            has_other_joined.set()
        has_other_joined.wait()

    with cluster["head"].entered():
        server = ThreadingTCPServer((HEAD, 7000), handle, bind_and_activate=False)
    with server:
        server.allow_reuse_address = True
        server.server_bind()
        server.server_activate()
        threading.Thread(target=server.serve_forever).start()
        try:
            return run(cluster["head"], *ROOST, *TRY, *options)
        finally:
            has_other_joined.set()
            server.shutdown()


def assert_equals_local_run(host, file):
    result = run(host, *ROOST, *LOCAL, "-o", "local.safetensors")
    assert result.returncode == 0, result.stderr
    assert load_file(file)["w"].tobytes() == load_file("local.safetensors")["w"].tobytes()


@pytest.mark.thorough
def test_tensors_equal_a_local_run_although_a_node_is_killed_during_a_task(cluster):
    Path("train.py").write_text(SCRIPT)
    kill = partial(cluster["other"].send_signal, signal.SIGKILL)
    result = run_on_both_nodes(cluster, "-o", "ray.safetensors", during_other_task=kill)
    assert result.returncode == 0, result.stderr
    assert re.search(rf"lost a worker on \S+ \({OTHER}\)", result.stderr)
    assert "warning" not in result.stderr
    assert result.stdout.count("4 of 4 updates") == 12
    assert_equals_local_run(cluster["head"], "ray.safetensors")


@pytest.mark.thorough
def test_nodes_that_disagree_are_named(cluster):
    head = cluster["head"]
    Path("train.py").write_text(SCRIPT + "    model['w'] += is_other\n    open('best.pt', 'w')\n")
    warnings = run_on_both_nodes(cluster).stderr
    assert "gave different tensors for the same task" in warnings
    assert warnings.count("such as best.pt, which are deleted") == 1

    Path("train.py").write_text(SCRIPT + "    assert not is_other, 'no data here'\n")
    result = run_on_both_nodes(cluster)
    assert result.returncode
    assert re.search(
        rf"fails on the Ray node \S+ \({OTHER}\).*no data here", result.stderr, re.DOTALL
    )
    result = run(head, *ROOST, *LOCAL, "--resume", "-o", "resumed.safetensors")
    assert "resuming run" in result.stderr
    assert_equals_local_run(head, "resumed.safetensors")


@pytest.mark.thorough
def test_function_runs_where_its_gpu_is(cluster):
    Path("main.py").write_text("""
import os
import numpy as np
import roost.train as fl
from roost.simulation import simulate

def train():
    with fl.round(model := {"w": np.zeros(1)}, samples=1):
        model["w"] += (os.environ["NODE"], os.environ["CUDA_VISIBLE_DEVICES"]) == ("other", "0")

print(simulate(train, rounds=2, ray="10.77.0.1:6379", worker_gpus=0.25).model["w"])
simulate(train, ray="10.77.0.1:6379", worker_gpus=2)
""")
    result = run(cluster["head"], sys.executable, "main.py")
    assert result.stdout == "[2.]\n", result.stderr
    assert "no node of the Ray cluster has 1 CPUs and 2 GPUs" in result.stderr
    result = run(cluster["head"], *ROOST, "try", "--ray", f"{HEAD}:1", "main.py")
    assert f"cannot connect to the Ray cluster at {HEAD}:1" in result.stderr


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--worker-gpus 1", "only to a Ray cluster"),
        ("--ray auto --worker-gpus 1.5", "or an integer"),
        ("--ray auto --stay", "cannot use --stay"),
        ("--ray auto --update-type sum", "cannot use secure aggregation"),
        ("--ray auto --debug", "cannot use --debug"),
        ("--ray auto --python python3", "cannot use --python"),
    ],
)
def test_options_that_would_be_ignored_are_rejected(roost, options, message):
    Path("train.py").write_text(SCRIPT)
    result = roost("try", *options.split(), "train.py")
    assert result.code == 2
    assert message in result.err
