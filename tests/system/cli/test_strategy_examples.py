"""The examples of custom strategies equal independent loops, on real proplets and simulated."""

import json
import os
import re
import runpy
import shutil
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.site.state_dir import StateDir
from roost.train.datasets.partitioning import person_partition
from safetensors.numpy import load_file

from tests.support.cli import start, up
from tests.support.parts import sample_for_ci
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system
EXAMPLE = Path(__file__).parents[3] / "examples/strategies"
COMMANDS = re.findall(r"^roost (try .*)$", (EXAMPLE / "README.md").read_text("utf-8"), re.MULTILINE)
#: A simulation inherits this machine's choice of BLAS kernel, so the sandbox needs it too.
BLAS = [f"--env={name}={value}" for name, value in os.environ.items() if "OPENBLAS" in name]
PROBLEM = runpy.run_path(str(EXAMPLE / "problem.py"))
DATA = [
    person_partition((PROBLEM["X"], PROBLEM["Y"]), PROBLEM["OWNER"], number, 4, {})
    for number in range(1, 5)
]


def scaffold(samples):
    """Algorithm 1 of the paper, with the control variates held by one loop."""
    model, control, controls = np.zeros(5), np.zeros(5), np.zeros((4, 5))
    for sample in samples:
        results = []
        for client in sample:
            (x, y), local = DATA[client], model
            for _ in range(10):
                local = local - 0.05 * (x.T @ (x @ local - y) / 40 - controls[client] + control)
            controls[client] += (model - local) / 0.5 - control
            results.append(local)
        model, control = np.mean(results, axis=0), controls.mean(axis=0)
    return {"weights": model, "control": control}


def train_locally(client, weights, bias):
    x, y = DATA[client]
    for _ in range(10):
        weights = weights - 0.05 * x.T @ (x @ weights + bias - y) / 40
        bias = bias - 0.05 * np.mean(x @ weights + bias - y)
    return weights, bias


def highest_loss(samples):
    weights, bias, losses = np.zeros(5), np.zeros(1), np.full(4, np.inf)
    for sample in samples:
        assert sample == sorted(np.argsort(-losses, kind="stable")[:2])
        results = [train_locally(client, weights, bias) for client in sample]
        weights, bias = (np.mean(values, axis=0) for values in zip(*results, strict=True))
        losses = np.array([np.mean((x @ weights + bias - y) ** 2) for x, y in DATA])
    return {"weights": weights, "bias": bias}


def layer_clip(samples):
    weights, bias = np.zeros(5), np.zeros(1)
    for sample in samples:
        trained, biases = zip(*(train_locally(i, weights, bias) for i in sample), strict=True)
        steps = [step * min(1, 0.3 / np.linalg.norm(step)) for step in np.array(trained) - weights]
        weights, bias = weights + np.mean(steps, axis=0), np.mean(biases, axis=0)
    return {"weights": weights, "bias": bias}


REFERENCES = {"sampledshare": scaffold, "highestloss": highest_loss, "layerclip": layer_clip}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    state = StateDir.at(tmp_path_factory.mktemp("up") / "state")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("ROOST_STRATEGIES", str(EXAMPLE / "server"))
        with up(state, "--proplets", 4, "--port", free_port(), "--dashboard-port", 0):
            yield ["--state", state.root]


@pytest.fixture
def train(roost, site, tmp_path):
    """Return a function that runs an experiment, and returns its rounds' outcomes and tensors."""
    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)

    def run(name, script, *options):
        command = [sys.executable, "-m", "roost.train", script]
        assert roost("program", "allow", name, "--stay", *BLAS, *site, "--", *command).code == 0
        request = ["--program", name, "--hyperparams", '{"seed": 1}', *options]
        result = roost("experiment", "start", *request, "--json", *site)
        assert result.code == 0, result
        assert roost("model", "pull", "--model", name, "-o", "real.safetensors", *site).code == 0
        outcomes = [line for line in result.json if line.get("model_version")]
        return outcomes, load_file("real.safetensors")

    return run


def run_in_new_process(*args):
    """Run a command that loads custom strategies, which would stay loaded in this process."""
    with start(*args) as process:
        output = process.communicate(timeout=2 * DEADLINE_S)
    assert process.returncode == 0, output
    return output


@pytest.mark.parametrize("command", sample_for_ci(COMMANDS, 3), ids=REFERENCES)
def test_example_equals_an_independent_loop(command, train):
    """EXP-020, EXP-021, EXP-022."""
    _, script, _, _, *options = command.split()
    outcomes, tensors = train(options[-1], script, *options)
    samples = [[int(name[-1]) - 1 for name in outcome["verdicts"]] for outcome in outcomes]
    assert [len(sample) for sample in samples] == [2] * 5
    run_in_new_process(*command.split(), "--hyperparams", '{"seed": 1}', "-o", "try.safetensors")
    for name, expected in REFERENCES[options[-1]](samples).items():
        np.testing.assert_allclose(tensors[name], expected, rtol=0, atol=1e-12)
        np.testing.assert_array_equal(load_file("try.safetensors")[name], tensors[name])


def test_noise_is_secret_but_round_verify_replays_it(train, site):
    """ROUND-130. The public seed and the request are the same in both experiments."""
    options = "train.py", "--rounds", 1, "--strategy", "layerclip:noise=0.1"
    (_, first), ([outcome], second) = train("noise-1", *options), train("noise-2", *options)
    assert first["bias"] == second["bias"]
    assert not np.any(first["weights"] == second["weights"])
    run_in_new_process("round", "verify", outcome["round_id"], *site)


def test_the_budget_per_device_covers_the_documented_rounds_and_no_later_experiment(
    train, roost, site
):
    """The spend is stored with the model, so only a larger epsilon allows another round."""
    (options,) = re.findall(r"roost experiment start (.*)", (EXAMPLE / "device-dp.md").read_text())
    outcomes, _ = train("private", "train.py", *options.split())
    assert len(outcomes) == 10
    again = "experiment", "start", "--program", "private", *site
    refused = roost(*again, "--rounds", 1, "--strategy", "devicedp:epsilon=8,rounds=11")
    advice = re.search(r"new experiment with (.*?delta=1e-05)", refused.out + refused.err)[1]
    assert roost(*again, *advice.split()).code == 0


def test_output_of_a_strategy_stays_out_of_the_json_lines(tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(EXAMPLE, tmp_path / "example"))
    monkeypatch.setenv("ROOST_STRATEGIES", "server")
    with Path("server/layerclip.py").open("a") as file:
        file.write("print('strategy loaded')\n")
    options = "--json", "--rounds", 1, "--strategy", "layerclip"
    results, messages = run_in_new_process("try", *options, "train.py")
    assert [json.loads(line) for line in results.splitlines()]
    assert "strategy loaded" in messages
