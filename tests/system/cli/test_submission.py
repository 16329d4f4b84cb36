"""Submitted experiments wait on the server, through kills and restarts, on enrolled devices."""

import io
import json
import os
import subprocess
import sys
from contextlib import ExitStack, redirect_stdout, suppress
from pathlib import Path

import httpx
import numpy as np
import psutil
import pytest
from roost.cli.app import main
from roost.client import RoostError, WaitTimeoutError, connect
from roost.client.projects.packing import Project
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.enrolled_devices import await_online, command, json_result, proplet
from tests.support.package_index import write_files
from tests.support.ports import free_port
from tests.support.releases import LAST_RELEASE, install_release
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed"),
]
SITES = {"north": 1, "south": 2, "west": 3}
SCRIPT = """
import numpy as np
import roost.train as fl

site = int((fl.data_folder("data") / "site.txt").read_text())
model = {"w": np.zeros(SIZE, np.float32), "b": np.ones(1, np.float32)}

def validate():
    return {"val/dice": 1 / (1 + (float(model["w"][0]) - 2 * site) ** 2 / 50)}

fl.evaluate(validate, samples=100 * site, objective="max:val/dice")
for _ in fl.rounds(model, samples=10):
    model["w"] += site
    model["b"] += 1
"""
TUNABLE = """
import argparse
import numpy as np
import roost.train as fl

parser = argparse.ArgumentParser()
parser.add_argument("--step", type=float, default=0)
parser.add_argument("--width", type=int, default=16)
args = parser.parse_args()
model = {"w": np.zeros(args.width, np.float32)}
fl.evaluate(lambda: {"loss": abs(float(model["w"][0]) - 1)}, samples=10)
with fl.round(model, samples=10):
    model["w"] += args.step
"""
PRIVATE = """
import torch, roost.train as fl

model = torch.nn.Linear(2, 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
rows = torch.utils.data.TensorDataset(torch.ones(500, 2))
loader = fl.private(model, optimizer, torch.utils.data.DataLoader(rows, batch_size=32))
with fl.round(model, samples=len(rows)):
    for (x,) in loader:
        optimizer.zero_grad()
        model(x).mean().backward()
        optimizer.step()
"""


class _Site:
    """A server that can be killed, and three enrolled devices."""

    def __init__(self, root):
        self.root, self.at, self.port = root, ("--state", root / "state"), free_port()
        listen = f"127.0.0.1:{free_port(others=2)}"
        self.options = f"--proplets 0 --port {free_port()} --listen {listen} --host 127.0.0.1"
        self.devices = {name: ExitStack() for name in SITES}

    def start(self):
        self.server = command(
            "up", "--json", *self.at, *self.options.split(), "--dashboard-port", self.port
        )
        output = ""
        while '"ready"' not in output:
            line = self.server.stdout.readline()
            assert line, output
            output += line
        self.client = connect(state=self.root / "state")

    def kill(self):
        children = psutil.Process(self.server.pid).children(recursive=True)
        with self.server:
            self.server.kill()
            for child in children:
                with suppress(psutil.NoSuchProcess):
                    child.kill()
        psutil.wait_procs(children, 2)

    def start_device(self, name):
        self.devices[name].enter_context(proplet(self.root / name / "proplet.env"))

    def await_devices(self, experiment, **devices):
        states = self.client.experiments(experiment).watch()
        return next(state for state in states if state.waiting.devices == devices)

    def outcome(self, experiment):
        return list(self.client.experiments(experiment).watch())[-1]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = _Site(tmp_path_factory.mktemp("submission"))
    site.start()
    with ExitStack() as stack:
        stack.callback(site.kill)
        for name, number in SITES.items():
            with redirect_stdout(io.StringIO()) as output:
                main(["device", "invite", "--json", name, *map(str, site.at)])
            invitation = json.loads(output.getvalue())["line"]
            assert main(["device", "join", invitation, "--dir", str(site.root / name)]) == 0
            write_files(site.root / name, {"data/scans/site.txt": str(number)})
            stack.enter_context(site.devices[name])
            site.start_device(name)
        await_online("west", *site.at)
        yield site


@pytest.fixture
def run(site, roost):
    def run(line, code=0, at=site.at):
        result = roost(*line.split(), *at)
        assert result.code == code, result
        return result

    return run


@pytest.fixture
def approve(site, roost):
    def approve(project, *names):
        for name in names or SITES:
            at = ("--dir", site.root / name)
            assert roost("program", "review", project, *at).code == 0
            assert roost("program", "approve", "--python", sys.prefix, *at).code == 0

    return approve


@pytest.fixture
def trusting(site, roost):
    for name in SITES:
        roost("program", "trust", "site", "--python", sys.prefix, "--dir", site.root / name)
    yield
    for name in SITES:
        roost("program", "distrust", "site", "--dir", site.root / name)


def write_project(name, size=1, script=SCRIPT):
    write_files(Path(name), {"fit.py": script.replace("SIZE", str(size)), "requirements.txt": ""})
    return f"experiment start ./{name} --dataset scans"


def test_experiment_outlives_its_command_and_the_server(site, run, approve):
    """EXP-060, EXP-061, EXP-062, EXP-065."""
    start = f"{write_project('study')} --rounds 9 --until patience=2"
    with command(*start.split(), *site.at) as process:
        assert any("north, south, west: awaiting the owner's" in line for line in process.stdout)
        process.kill()
    (name,) = (row["experiment"] for row in run("experiment list --json").json if row["waiting"])
    assert run("experiment list").out.split(name)[1].split()[0] == "waiting"
    assert run(f"{start} --detach --json").json[-1]["experiment_id"] == name
    site.kill()
    site.start()
    site.await_devices(name, **dict.fromkeys(SITES, "pending"))
    url = f"http://127.0.0.1:{site.port}/api/v1/experiments/{name}"
    rest = httpx.get(url, trust_env=False, timeout=DEADLINE_S)
    assert rest.json()["waiting"]["project"].startswith("study ")
    approve("study")

    scores = []  # Each round adds the mean of the sites' numbers, 2.
    while not scores or len(scores) - 1 - np.argmax(scores) < 2:
        weight = 2 * len(scores)
        scores.append(sum(n / (1 + (weight - 2 * n) ** 2 / 50) for n in SITES.values()) / 6)
    end = run(f"experiment watch {name} --json").json[-1]
    assert end["rounds_completed"] == len(scores) < 9
    assert end["best_model"] == f"fl/models/study_v{np.argmax(scores)}"
    assert end["best_evaluation"]["val/dice"] == pytest.approx(max(scores))


@pytest.mark.thorough
@pytest.mark.usefixtures("trusting")
def test_changed_code_starts_from_its_own_model(site, run):
    """EXP-063. The second model is large enough to be a blob."""
    options = "--on north --rounds 1 --fresh --json"
    run(f"{write_project('probe')} {options}")
    same = run(f"{write_project('probe', '0 + 1')} {options}").json[-1]
    assert same["model_topic"] == "fl/models/probe_v2"
    changed = run(f"{write_project('probe', 500_000)} {options}").json[-1]
    name = changed["model_topic"].removeprefix("fl/models/").removesuffix("_v1")
    assert f"--model {name}" in changed["notices"][-1]["text"]
    assert site.client.models.pull(name=name)["w"].sum() == 500_000


@pytest.mark.thorough
@pytest.mark.usefixtures("trusting")
def test_project_continues_from_production_and_restarts_with_another_width(site, run):
    """EXP-063, EXP-066, EXP-067. The best weight is 1, and each round adds the step."""
    start = f"{write_project('tuned', script=TUNABLE)} --on north --rounds 1"
    vary = '[tool.roost.vary]\n"--step" = "number"\n"--width" = [16, 32]\n'
    Path("tuned/pyproject.toml").write_text(f'[project]\nname = "tuned"\nversion = "1"\n{vary}')

    def train(options, arguments):
        return run(f"{start} --state {site.at[1]} {options} -- {arguments}", at=()).out

    assert "tuned_v1 was promoted" in train("--promote", "--step 0.5")
    spoiled = train("--promote", "--step 100")
    assert "in production: fl/models/tuned_v1" in spoiled
    assert "best version" not in spoiled
    assert "tuned_v1, the version in production" in train("--promote --dry-run", "--step 0.5")
    assert "tuned_v3 was promoted: loss 0 " in train("--promote", "--step 0.5")
    for options, number in (("--fresh", 1), ("", 2)):
        end = json.loads(train(f"{options} --json", "--width 32").splitlines()[-1])
        name = end["model_topic"].removeprefix("fl/models/").removesuffix(f"_v{number}")
        assert site.client.models.pull(name=name)["w"].shape == (32,)


@pytest.mark.thorough
@pytest.mark.usefixtures("trusting")
def test_failed_initial_model_shows_its_traceback_and_frees_the_id(run):
    """EXP-062, EXP-065."""
    failed = run(f"{write_project('broken', '1 // 0')} --id broken", code=1).err
    assert "produced no model" in failed
    assert "it also failed on north" in failed
    assert "Traceback" in failed
    silent = write_project("broken", script="import roost.train as fl")
    assert "fl.round" in run(f"{silent} --id broken", code=1).err
    run(f"{write_project('broken')} --id broken --rounds 1 --update-type sum")


@pytest.mark.thorough
def test_offline_device_rejection_stop_and_expiry(site, run, roost, approve):
    """EXP-061."""
    start = f"{write_project('late')} --rounds 1 --on north,south,west --detach"
    site.devices["west"].close()
    run(f"{start} --id withdrawn")
    assert "roost experiment stop withdrawn" in run(f"{start} -k 2", code=1).err
    assert site.client.experiments("withdrawn").stop().state == "stopped"
    with pytest.raises(WaitTimeoutError, match="0 of 2 devices ready"):
        site.client.experiments.start(project=Project("late", approval_timeout_s=0), data="scans")
    site.client.experiments.start(
        "late", project="late", data="scans", participants=list(SITES), k=2, rounds=1, detach=True
    )
    site.await_devices("late", north="pending", south="pending", west="offline")
    site.devices["north"].close()
    for name in ("north", "west"):
        site.start_device(name)
    site.await_devices("late", **dict.fromkeys(SITES, "pending"))
    roost("program", "remove", "late", "--dir", site.root / "south")
    approve("late", "north", "west")
    end = site.outcome("late")
    assert (end.state, end.order["participants"]) == ("completed", ["north", "west"])
    with pytest.raises(RoostError, match="south: rejected by the owner"):
        site.client.experiments.start(project="late", data="scans")


@pytest.mark.thorough
def test_private_experiment_survives_a_kill_at_each_step(site, run, approve):
    """EXP-064."""
    pytest.importorskip("opacus")
    start = write_project("private", script=PRIVATE)
    run(f"{start} --id private --rounds 1 --epsilon 3 --update-type sum --detach")
    site.await_devices("private", **dict.fromkeys(SITES, "pending"))
    approve("private")
    for step in ("initial_model", "row_count"):
        states = site.client.experiments("private").watch()
        assert any(state.waiting.reason == step for state in states)
        states.close()
        site.kill()
        site.start()
    end = site.outcome("private")
    assert end.state == "completed", end.message
    assert 2.9 < end.privacy.epsilon <= 3


@pytest.mark.thorough
def test_analyst_submits_and_a_released_client_watches(site, run, approve, tmp_path):
    """EXP-060, EXP-062."""
    run("user add ada --role analyst")
    lines = (site.root / "state/broker/people/ada.env").read_text().splitlines()
    ada = os.environ | dict(line.split("=", 1) for line in lines if line.startswith("ROOST_"))
    json_result(*f"{write_project('own')} --id own --on north --rounds 1 --detach".split(), env=ada)
    site.await_devices("own", north="pending")
    (tmp_path / "release").mkdir()
    released = [
        install_release(tmp_path / "release", LAST_RELEASE),
        "-m",
        "roost.cli",
        "experiment",
    ]
    assert b"awaiting the owner" in subprocess.check_output([*released, "list", "--json"], env=ada)
    approve("own", "north")
    assert b"own_v1" in subprocess.check_output([*released, "watch", "own"], env=ada)
    assert site.outcome("own").requested_by == "ada"
