"""`--work` with real processes, of which one plays a slow device."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

import httpx
import pytest
from roost.cli.rounds.training_step_summary import format_device_steps, format_step_range
from roost.client import connect
from roost.client.requests.time_budget import with_default_timeout
from roost.protocol.round.messages import Work
from roost.simulation.digits_data import partition_digits
from roost.site.state_dir import StateDir

from tests.support.cli import CommandResult, start, up
from tests.support.partial_requests import partial_request
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

PAGE = (Path(__file__).parents[3] / "docs/guides/training/stragglers.md").read_text()
SECTION = PAGE.partition("## Adaptive local steps")[2]
PROPLETS = ("proplet-1", "proplet-2", "proplet-3")
SCRIPT = """
import numpy as np
import roost.train as fl

x = np.random.default_rng(1).normal(size=(400, 3))
x, y = fl.shard((x, x @ [1, 2, 3]))
model, train_set = {"w": np.zeros(3)}, x
loader = list(zip(np.array_split(x, 10), np.array_split(y, 10)))

def step(x, y):
    model["w"] -= 0.1 * x.T @ (x @ model["w"] - y) / len(y)

"""


def command(name: str) -> list[str]:
    """Return the words of a command of the page."""
    (line,) = re.findall(rf"^roost ({name} .*?)(?: +#.*)?$", SECTION, re.MULTILINE)
    return shlex.split(line)


def test_step_report_lists_devices_with_the_fewest_steps_first() -> None:
    work = {
        "fast": Work(steps=5239, taken=5239, seconds=0.5, next_steps=5244),
        "slow": Work(steps=101, update_scale=2, taken=101, seconds=0.8, next_steps=59),
        "deaf": Work(steps=200, taken=0, seconds=9),
        "cut": Work(steps=300, seconds=40, next_steps=37),
    }
    slow, deaf, cut, fast = format_device_steps(work)
    assert slow.replace("slow", "proplet-5") in PAGE
    assert fast.replace("fast", "proplet-1") in PAGE
    assert deaf == "    deaf: 200 steps assigned, none run"
    assert cut == "    cut: 300 steps, not finished after 40.0 s; next 37"
    assert format_step_range(work) == "steps 101 to 5,239"
    many = dict.fromkeys(map(str, range(10_000)), work["fast"])
    assert format_device_steps(many)[10:] == ["    and 9990 more (see `--json`)"]


def test_default_round_timeout_scales_with_the_time_budget() -> None:
    """WORK-004."""
    assert [with_default_timeout(partial_request({"work_s": s})).timeout_s for s in (1, 600)] == [
        300,
        6000,
    ]
    assert with_default_timeout(partial_request({"work_s": 600, "timeout_s": 700})).timeout_s == 700


@pytest.mark.system
@pytest.mark.slow
def test_each_round_assigns_the_steps_estimated_by_the_previous_round(
    state: StateDir, roost: Callable[..., CommandResult]
) -> None:
    """Covers secure aggregation too (WORK-002, WORK-005, WORK-008)."""
    partition_digits(state, PROPLETS, 0)
    at, work = ("--state", state.root), ("--work", 0.2)
    options = ("--proplets", 3, "--slow", 2, "--port", free_port(), "--dashboard-port", 0)
    with up(state, *options) as ready:
        assert not roost("model", "init", "--arch", "mlp", "--layers", "64,32,10", *at).code
        assert not roost("experiment", "start", "--id", "e", "--rounds", 2, *work, *at).code
        single = roost("round", "start", "--id", "single", *work, *at)
        assert not roost("round", "start", "--id", "sum", "--update-type", "sum", *work, *at).code
        client = connect(state=state.root)
        list(client.rounds.watch(client.rounds.start("python", work_s=0.2)))
        api, order = f"{ready['dashboard']}/api/v1", {"round_id": "api", "work_s": 0.2}
        assert httpx.post(f"{api}/rounds?wait=60", json=order, timeout=DEADLINE_S).is_success
        ids = ("e:0001", "e:0002", "single", "sum", "python", "api")
        told = [(client.rounds.outcome(each) or pytest.fail(each)).work or {} for each in ids]
        verified = roost("round", "verify", "single", *at)
        noisy = roost("experiment", "start", "--epsilon", 3, *work, *at)
    assert {each.steps for each in told[0].values()} == {10}
    for before, now in pairwise(told):
        assert {who: each.taken for who, each in now.items()} == {
            who: before[who].next_steps for who in PROPLETS
        }
    assert re.search(r"proplet-3: [\d,]+ steps? in [\d.]+ s, .* per second", single.out)
    assert verified.code == 0, verified
    assert (noisy.code, "leave out --work" in noisy.err) == (2, True)


@pytest.mark.system
@pytest.mark.thorough
def test_phone_runs_assigned_steps_and_gets_a_new_estimate(
    state: StateDir, roost: Callable[..., CommandResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_PHONE_HOST", "127.0.0.1")
    for name in ("ROOST_PHONE_PORT", "ROOST_PHONE_TRUST_PORT"):
        monkeypatch.setenv(name, str(free_port()))
    partition_digits(state, ("proplet-1", "phone-1"), 0)
    at = ("--state", state.root)
    with (
        up(state, "--phones", "--proplets", 1, "--port", free_port()),
        start("phone", "simulate", 1, "--json", *at) as phones,
    ):
        assert phones.stdout is not None
        assert json.loads(phones.stdout.readline())["event"] == "ready"
        roost("model", "init", "--arch", "mlp", "--layers", "64,32,10", *at)
        rounds = [roost("round", "start", "--work", 1, "--json", *at) for _ in range(2)]
        phones.terminate()
    first, second = (each.json[-1]["work"]["phone-1"] for each in rounds)
    assert first["taken"] == 10 < first["next_steps"] == second["taken"]


@pytest.mark.system
@pytest.mark.thorough
def test_documented_script_gives_the_straggler_fewer_steps(
    roost: Callable[..., CommandResult],
) -> None:
    (loop,) = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    Path("train.py").write_text(SCRIPT + loop)
    subprocess.run([sys.executable, "train.py"], check=True)
    done = roost(*command("try"), "--work", 0.5, "--rounds", 5, "--devices", 3, "--json")
    assert done.code == 0, done.err
    work = [each["work"] for each in done.json if each.get("event") == "round"][-1]
    assert all(each["taken"] == each["steps"] for each in work.values())
    assert 3 * work["proplet-3"]["steps"] < work["proplet-1"]["steps"]


@pytest.mark.system
@pytest.mark.thorough
def test_documented_demo_includes_the_straggler_in_every_round(
    state: StateDir, roost: Callable[..., CommandResult]
) -> None:
    done = roost(*command("demo"), "--port", free_port(), "--json", "--state", state.root)
    rounds = [each for each in done.json if each.get("event") == "round"]
    assert {each["updates"] for each in rounds} == {5}
    assert max(each["accuracy"] for each in rounds) > 0.93
    work = rounds[-1]["work"]
    assert 3 * work["proplet-5"]["steps"] < work["proplet-1"]["steps"]
