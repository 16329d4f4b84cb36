"""The command, the SDK, the REST API and `simulate()` agree with a plain loop on the outcome."""

import json
import re
import sys
from functools import partial
from pathlib import Path

import httpx
import pytest
from roost.client import connect
from roost.simulation import simulate
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.slow]
GUIDE = (Path(__file__).parents[3] / "docs/guides/training/evaluation.md").read_text("utf-8")
DECLARATION = re.search(r"^fl\.evaluate\(.*objective.*", GUIDE, re.MULTILINE)[0]
NOTICES_GUIDE = (Path(__file__).parents[3] / "docs/guides/training/experiments.md").read_text(
    "utf-8"
)
NOTICES_EXAMPLE = re.search(r"```python\n(.*?)```", NOTICES_GUIDE, re.DOTALL)[1]
SCRIPT = f"""
import os
import warnings
from pathlib import Path
import numpy as np
import roost.train as fl

site = fl.partition()[0] + 1
model, held_out = {{"w": np.zeros(1, np.float32)}}, range(100 * site)

def validate():
    return {{"val/dice": 1 / (1 + (float(model["w"][0]) - 2 * site) ** 2 / 50)}}

if fl.settings.get("declare", True):
    {DECLARATION}
else:
    fl.evaluate(validate, samples=len(held_out))
warnings.simplefilter("always", UserWarning)
if fl.settings.get("faulty") and "ROUND_ID" not in Path(os.environ["ROOST_TASK"]).read_text():
    warnings.warn("no pretrained weights")
for _ in fl.rounds(model, samples=10):
    if fl.settings.get("faulty") and site == 2:
        warnings.warn("few labels")
    if fl.settings.get("faulty") and site == 3:
        raise ValueError("bad scan")
    model["w"] += site * fl.settings.get("lr", 1)
"""


def plain_loop(patience=2):
    """Return the Dice score of each version, until `patience` of them bring no gain."""
    weight, scores, sites = 0.0, [], (1, 2, 3)
    while not scores or len(scores) - 1 - scores.index(max(scores)) < patience:
        scores.append(sum(n / (1 + (weight - 2 * n) ** 2 / 50) for n in sites) / sum(sites))
        weight += sum(sites) / len(sites)
    return scores


SCORES = plain_loop()
BEST = SCORES.index(max(SCORES))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    state, port = StateDir.at(tmp_path_factory.mktemp("up") / "state"), free_port()
    with (
        up(state, "--proplets", 3, "--port", free_port(), "--dashboard-port", port),
        httpx.Client(
            base_url=f"http://127.0.0.1:{port}/api/v1", trust_env=False, timeout=DEADLINE_S
        ) as api,
    ):
        yield state, api


@pytest.fixture
def command(site, roost, tmp_path):
    """Allow the script as the program `dice`, and return a function that runs a command."""
    at = ("--state", site[0].root)
    tmp_path.chmod(0o755)
    (tmp_path / "dice.py").write_text(SCRIPT)
    allowed = roost("program", "allow", "dice", "--stay", *at, "--", sys.executable, "dice.py")
    assert allowed.code == 0, allowed

    def run(line, code=0):
        result = roost(*line.split(), *at)
        assert result.code == code, result
        return result

    return run


def test_front_ends_agree_with_a_plain_loop(site, command, tmp_path):
    """EXP-025, MODEL-022."""
    state, api = site
    start = "experiment start --program dice"
    end = command(f"{start} --id e --rounds 9 --until patience=2 --json").json[-1]
    assert (end["rounds_completed"], end["best_model"]) == (len(SCORES), f"fl/models/dice_v{BEST}")
    assert end["best_evaluation"]["val/dice"] == pytest.approx(max(SCORES))

    verdict = connect(state=state.root).experiments("e").state().result
    rest = api.get("experiments/e?wait=60").json()
    assert verdict.model_dump(mode="json", exclude_none=True) == end["result"]
    assert verdict.model_dump(mode="json") == rest["result"]
    assert rest["best"]["version"] == BEST
    assert rest["verdict"]["headline"].startswith(f"{max(SCORES):.3g} val/dice")
    curve = api.get("experiments/e/curve").json()["metrics"]["val/dice"]
    assert curve[:-1] == pytest.approx(SCORES[1:])
    simulated = simulate("dice.py", devices=3, rounds=len(SCORES), state=tmp_path / "runs").verdict
    assert simulated == verdict

    alone = command(f"{start} --id alone --on proplet-1 --fresh --rounds 2 --json").json[-1]
    assert alone["best_evaluation"]["val/dice"] > max(SCORES)
    assert "cannot be compared" in command("experiment compare e alone").err
    rows = command("model list --json").json
    assert [row["version"] for row in rows if row["best"] and row["model"] == "dice"] == [BEST]
    assert api.get("models/dice").json()["best"] == BEST


def test_front_ends_return_the_same_table_and_report(site, command, tmp_path):
    """EXP-050, EXP-053."""
    state, api = site
    fields = {"rounds": 2, "local_baselines": True}
    request = {"experiment_id": "table", "program": "dice", "model_uri": "table", **fields}
    assert api.post("experiments?wait=60", json=request).json()["state"] == "completed"
    record = connect(state=state.root).experiments("table").results()
    simulated = simulate("dice.py", devices=3, state="runs", **fields).results()
    rest = api.get("experiments/table/results").json()
    assert command("experiment results table --json").json == record.rows() == rest["rows"]
    assert sorted(simulated.rows(), key=str) == sorted(record.rows(), key=str)
    assert simulated.sites == record.sites
    assert rest["sites"] == record.model_dump(mode="json")["sites"]
    # After two rounds, the federated weight is 4, and each site's own weight is its optimum.
    assert [(row["federated"]["val/dice"], row["alone"]["val/dice"]) for row in rest["sites"]] == [
        (pytest.approx(1 / (1 + (4 - 2 * n) ** 2 / 50)), 1) for n in (1, 2, 3)
    ]
    for curve in ("experiments/table/curve", "models/table/curve"):
        assert api.get(curve).json()["metrics"]["val/dice"][-2:] == pytest.approx(SCORES[1:3])
    command("experiment report table")
    assert api.get("experiments/table/report").text == (tmp_path / "table.html").read_text("utf-8")


def test_no_version_is_best_without_an_objective(site, command):
    """EXP-025."""
    options = '--id none --model none --rounds 1 --hyperparams {"declare":false}'
    printed = " ".join(command(f"experiment start --program dice {options}").out.split())
    rest = site[1].get("experiments/none?wait=60").json()
    assert "--objective max:val/dice" in rest["result"]["note"] in printed
    assert rest["best"] is None
    assert rest["verdict"]["headline"] == f"Version 1: {SCORES[1]:.3g} val/dice"
    assert "--objective" in command("model pull best --model none -o m", code=1).err


def test_script_declares_the_objective_under_secure_aggregation(command):
    """EXP-025."""
    options = "--model summed --update-type sum --rounds 1 --json"
    result = command(f"experiment start --program dice {options}").json[-1]["result"]
    assert result["best"]["value"] == pytest.approx(SCORES[1])
    simulated = simulate("dice.py", devices=3, rounds=1, update_type="sum", state="runs")
    assert simulated.verdict.best.value == result["best"]["value"]


def test_tuning_follows_the_objective_of_the_request(command):
    """EXP-025."""
    options = "--model tuned --vary lr=1,5 --rounds 1 --objective min:val/dice --json"
    assert command(f"tune --program dice {options}").json[-1]["best"] == {"lr": "5"}


def test_front_ends_show_the_same_notices_and_failures(site, command, capfd, caplog):
    """NOTICE-003, NOTICE-004, NOTICE-005."""
    (state, api), settings = site, {"faulty": True, "proximal_mu": 0.1}
    roost = connect(state=state.root)
    hyperparams = json.dumps(settings, separators=(",", ":"))
    options = f"--program dice --model trial --on-timeout aggregate --hyperparams {hyperparams}"
    live = command(f"experiment start --id trial --rounds 1 {options}").err
    *_, end = roost.experiments("trial").watch()
    expected = {
        "proximal_mu": ("script", ("proplet-1", "proplet-2")),
        "no pretrained weights": ("script", ("proplet-1",)),
        "few labels": ("script", ("proplet-2",)),
        "used no update": ("no_contribution", ("proplet-3",)),
    }
    run = partial(
        simulate, "dice.py", devices=3, rounds=1, hyperparams=settings, name="n", state="runs"
    )
    outputs = [live, command("experiment watch trial").err, caplog.text]
    for _ in ("trained", "stored"):
        simulated = run()
        outputs.append(capfd.readouterr().err)
        assert set(simulated.notices) == set(end.notices)
    for words, source in expected.items():
        (notice,) = (notice for notice in end.notices if words in notice.text)
        assert (notice.code, notice.devices) == source
        assert [output.count(notice.text) for output in outputs] == [1] * len(outputs)

    rest = api.get("experiments/trial?wait=60").json()
    for name, value in end.model_dump(mode="json", include={"notices", "device_failures"}).items():
        assert rest[name] == value
    for (failure,) in (end.device_failures, simulated.device_failures):
        assert (failure.device, failure.kind, failure.text) == (
            "proplet-3",
            "failed",
            "ValueError: bad scan",
        )
    assert "roost task show trial:0001:proplet-3" in outputs[1]
    exec(NOTICES_EXAMPLE, {"roost": roost})
    assert "proplet-3 trial:0001:proplet-3 exit_code ValueError: bad scan" in capfd.readouterr().out

    assert (
        "warning on proplet-2: UserWarning: few" in command(f"round start --id one {options}").err
    )
    notices = roost.rounds.outcome("one").model_dump(mode="json")["notices"]
    assert api.get("rounds/one?wait=60").json()["notices"] == notices


def test_preparation_notes_outlive_the_front_end_that_started_the_experiment(site, command):
    """NOTICE-002."""
    state, api = site
    experiments = connect(state=state.root).experiments
    fields = {"program": "dice", "update_type": "sum", "rounds": 1}
    posted = api.post("experiments?wait=60", json={"experiment_id": "by-rest", **fields}).json()
    stored = experiments("by-rest").state().notices
    assert [notice.text for notice in stored] == posted["notes"] != []
    assert api.get("experiments/by-rest").json()["notices"][0]["text"] == stored[0].text
    *_, end = experiments.start("by-sdk", **fields).watch()
    assert end.notices == stored
    for _ in ("started", "repeated"):
        printed = command(
            "experiment start --id by-cli --program dice --update-type sum --rounds 1"
        )
        assert printed.err.count(stored[0].text) == 1
    assert experiments("by-cli").state().notices == stored
