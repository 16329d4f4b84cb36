"""A simulated function gives the same bits as its script on real proplets (PROG-070, PROG-094)."""

import sys
from collections.abc import Callable

import numpy as np
import pytest
import roost.train as fl
from roost.coordinator.core.aggregation.strategy_loader import strategy_names
from roost.proplet.runtimes.program.run_as_user import login_name
from roost.protocol.round.formats.model import digest
from roost.simulation import simulate
from roost.site.state_dir import StateDir
from roost.train.weights.model_files import read_model

from tests.support.cli import CommandResult, up
from tests.support.ports import free_port

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.usefixtures("in_tmp_path")]

ALL_CASES = [
    *((strategy, "F32") for strategy in strategy_names()),
    *(("fedavg", update_type) for update_type in ("F16", "I8", "topk:0.2", "sum")),
]


@fl.cache
def load() -> np.ndarray:
    """Return the samples of all devices."""
    return np.random.default_rng(0).normal(size=(120, 50))


def client() -> None:
    """Take a random step that depends on the device's data and its personal layer."""
    x = fl.shard(load(), labels=np.arange(120) % 3)
    model = {"w": np.random.rand(50).astype(np.float32), "head": np.zeros(1)}  # noqa: NPY002
    with fl.round(model, samples=len(x), keep="head"):
        model["head"] += 0.1 * (1 + fl.partition()[0])
        model["w"] += (x.mean(0) - model["w"]) * model["head"] * np.random.rand(50)  # noqa: NPY002
        fl.log(steps=len(x))


@pytest.mark.parametrize(
    ("cases", "devices"),
    [([("fedadam", "topk:0.2")], 3), pytest.param(ALL_CASES, 6, marks=pytest.mark.thorough)],
    ids=["one", "all"],
)
def test_digests_equal_those_of_real_proplets(
    roost: Callable[..., CommandResult], state: StateDir, cases: list[tuple[str, str]], devices: int
) -> None:
    simulated = {}
    for strategy, update_type in cases:
        sizes = {"devices": devices, "per_round": devices - 1, "rounds": 3, "seed": 7}
        reused, isolated = (
            simulate(client, strategy=strategy, update_type=update_type, isolate=isolate, **sizes)
            for isolate in (False, True)
        )
        assert digest(reused.model) == digest(isolated.model)
        simulated[strategy, update_type] = digest(reused.model)
    at, real = ("--state", state.root), {}
    command = ("--user", login_name(), "--", sys.executable, "-m", "roost.train", reused.script)
    assert roost("program", "allow", "client", *at, *command).code == 0
    with up(state, "--proplets", devices, "--port", free_port(), "--dashboard-port", "off"):
        for number, (strategy, update_type) in enumerate(cases):
            done = roost(
                *("experiment", "start", "--program", "client", "--model", f"m{number}", *at),
                *("--rounds", 3, "--per-round", devices - 1, "--hyperparams", '{"seed": 7}'),
                *("--strategy", strategy, "--update-type", update_type),
            )
            assert done.code == 0, done.out + done.err
            file = reused.folder / f"m{number}.safetensors"
            assert roost("model", "pull", "--model", f"m{number}", "-o", file, *at).code == 0
            real[strategy, update_type] = digest(read_model(file))
    assert real == simulated
