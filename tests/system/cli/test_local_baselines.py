"""The report's figures for each device equal those of an independent loop."""

import re
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.client import connect
from roost.simulation import simulate
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port

pytestmark = [pytest.mark.system, pytest.mark.slow]
GUIDE = (Path(__file__).parents[3] / "docs/guides/training/reports.md").read_text("utf-8")
START = re.findall(r"`roost (experiment start --program .*?)`", GUIDE)[0]
REPORT, RESULTS = re.findall(r"^roost (experiment (?:report|results) .*)", GUIDE, re.MULTILINE)
# By device: the optimum on its training data, the optimum on its held-out data, and its size.
SITES = {1: (1.0, 3.0, 300), 2: (6.0, 3.0, 200), 3: (9.0, 9.0, 100)}
SCRIPT = f"""
import numpy as np
import roost.train as fl

target, truth, size = {SITES}[fl.partition()[0] + 1]
model, velocity = {{"w": np.zeros(1), "own": np.zeros(1)}}, 0.0
dice = lambda: {{"val/dice": 1 / (1 + (model["w"][0] + model["own"][0] - truth) ** 2)}}
fl.evaluate(dice, samples=size * 10, objective="max:val/dice")
for _ in fl.rounds(model, samples=size, keep="own"):
    velocity = 0.5 * velocity + target - model["w"]
    model["w"] += 0.4 / fl.round_number() * velocity
    model["own"] += 0.01
"""


def plain_loop(sites, momentum):
    """Return each site's Dice score after 0 to 5 rounds of FedAvg among `sites`."""
    target, truth, size = np.array([SITES[site] for site in sites]).T
    weight, velocity, scores = 0.0, 0.0, []
    for number in range(6):
        scores.append(1 / (1 + (weight + 0.01 * number - truth) ** 2))
        velocity = momentum * velocity + target - weight
        weight = np.average(weight + 0.4 / (number + 1) * velocity, weights=size)
    return np.array(scores)


def check_report(file, record, momentum):
    federated = plain_loop(SITES, momentum)
    best = int(np.average(federated, axis=1, weights=[3, 2, 1]).argmax())
    html = Path(file).read_text("utf-8")
    for number, site, effect in zip(
        SITES, record.sites, ("better", "better", "worse"), strict=True
    ):
        alone = plain_loop([number], momentum)[:, 0]
        figures = federated[best, number - 1], alone[best], alone.max()
        measured = site.federated["val/dice"], site.alone["val/dice"], site.best_alone
        assert measured == pytest.approx(figures, rel=1e-6)
        cells = re.findall("<td>(.*?)</td>", re.search(f"<td>proplet-{number}<.*", html)[0])
        assert [float(cells[n]) for n in (4, 5, 7)] == pytest.approx(figures, rel=1e-3)
        assert (cells[2], cells[6]) == (str(best), effect)
    assert "worse than training alone on 1 of 3 devices: proplet-3" in html


@pytest.fixture(scope="module")
def state(tmp_path_factory):
    state = StateDir.at(tmp_path_factory.mktemp("up") / "state")
    with up(state, "--proplets", 3, "--port", free_port()):
        yield state.root


@pytest.fixture
def command(state, roost, tmp_path):
    tmp_path.chmod(0o755)
    (tmp_path / "study.py").write_text(SCRIPT)

    def run(line, *rest, code=0):
        result = roost(*line.split(), "--state", state, *rest)
        assert result.code == code, result
        return result

    return run


def test_script_matches_a_plain_loop(state, command):
    """EXP-050, EXP-053, EXP-054, EXP-055."""
    command("program allow study --stay", "--", sys.executable, "study.py")
    assert "worse than training alone on 1 of 3 devices: proplet-3" in command(START).out
    command(REPORT)
    record = connect(state=state).experiments("study").results()
    check_report("study.html", record, momentum=0.5)
    assert command(f"{RESULTS} --json").json == record.rows()
    assert "(alone)" in command(RESULTS).out
    versions = [row for row in command("model list --json").json if row["model"] == "study"]
    assert len(versions) == 6


def test_simulation_has_a_report_without_a_server(command, roost):
    run = simulate("study.py", devices=3, rounds=5, local_baselines=True, name="sim", state="runs")
    broker = f"mqtt://127.0.0.1:{free_port()}"
    assert roost("experiment", "report", "sim", "--state", "runs", "--broker", broker).code == 0
    check_report("sim.html", run.results(), momentum=0)  # The script restarts in every round.
    assert "unknown experiment or simulation" in command("experiment report nope", code=1).err


def test_guest_alone_equals_a_federation_of_one(state, command):
    """EXP-054."""
    for number in SITES:
        x = np.random.default_rng(number).normal(size=(100, 4)).astype("f4")
        folder = StateDir.at(state).mount(f"proplet-{number}", "rows")
        folder.mkdir(parents=True)
        np.save(folder / "x.npy", x)
        np.save(folder / "y.npy", (x[:, number] > 0).astype("i4"))
    command("model init --arch mlp --layers 4,8,2 --model net")
    settings = '{"seed":1,"holdout":0.2,"dataset":"rows"}'
    start = f"experiment start --model net --rounds 3 --hyperparams {settings}"
    command(f"{start} --id all --local-baselines")
    command(f"{start} --id one --fresh --on proplet-2")

    def losses(name, *, is_local=False):
        return [
            score.metrics["loss"]
            for score in connect(state=state).experiments(name).results().scores
            if (score.device, score.split, score.version is None)
            == ("proplet-2", "held_out", is_local)
        ]

    assert all(site.effect for site in connect(state=state).experiments("all").results().sites)
    assert len(losses("all", is_local=True)) == 4
    assert losses("all", is_local=True) == losses("one") != losses("all")


@pytest.mark.parametrize("is_simulated", [False, True])
def test_baseline_does_not_see_the_files_of_federated_training(state, command, is_simulated):
    """EXP-056."""
    Path("saved.py").write_text(f"""
from pathlib import Path
import numpy as np
import roost.train as fl

model, file = {{"w": np.zeros(1)}}, Path.{"cwd" if is_simulated else "home"}() / "step.npy"
step = np.load(file) + 1 if file.exists() else 1
fl.evaluate(lambda: {{"accuracy": model["w"][0] / 10}}, samples=9)
with fl.round(model, samples=9):
    model["w"] += step
np.save(file, step)
""")
    if is_simulated:
        record = simulate(
            "saved.py", devices=2, rounds=2, local_baselines=True, state="runs"
        ).results()
    else:
        command("program allow saved", "--", sys.executable, "saved.py")
        command(
            "experiment start --program saved --id saved --rounds 2 --local-baselines "
            "--on proplet-1,proplet-2"
        )
        record = connect(state=state).experiments("saved").results()
    assert [site.alone for site in record.sites] == [{"accuracy": 0.3}] * 2
    assert "cannot hide" not in str(record.state.notices)
