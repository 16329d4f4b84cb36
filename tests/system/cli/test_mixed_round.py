"""One round for unlike devices: a script on one, the guest on another, and on a phone."""

from __future__ import annotations

import getpass
import json
import random
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.site.state_dir import StateDir

from tests.support.cli import CommandResult, start, up
from tests.support.ports import free_port

pytestmark = pytest.mark.system

SCRIPT = """
import numpy as np
import roost.train as fl

data = fl.data_folder("train")
x, y = np.load(data / "x.npy").astype("f4"), np.load(data / "y.npy")
model = {"layers.0.weight": np.zeros((2, 2), "f4"), "layers.0.bias": np.zeros(2, "f4")}

with fl.round(model, samples=len(x)):
    weight, bias = model["layers.0.weight"], model["layers.0.bias"]
    for _ in range(100):
        chances = np.exp(x @ weight.T + bias)
        chances /= chances.sum(axis=1, keepdims=True)
        chances[np.arange(len(y)), y] -= 1
        weight -= chances.T @ x / len(y)
        bias -= chances.mean(axis=0)
"""


def fruit(seed: int) -> str:
    """Return a table of fruits whose kind follows from how red they are."""
    dice = random.Random(seed)
    reds = [dice.random() for _ in range(40)]
    rows = [f"{dice.random():.3f},{red:.3f},{int(red > 0.5)}" for red in reds]
    return "\n".join(["weight,redness,kind", *rows]) + "\n"


def test_script_guest_and_phone_train_the_same_model(
    state: StateDir,
    roost: Callable[..., CommandResult],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each device runs the first image that it supports (ROUND-062, TASK-112)."""
    monkeypatch.setenv("ROOST_PHONE_HOST", "127.0.0.1")
    for name in ("ROOST_PHONE_PORT", "ROOST_PHONE_TRUST_PORT"):
        monkeypatch.setenv(name, str(free_port()))
    (tmp_path / "train.py").write_text(SCRIPT)
    at = ("--state", state.root)
    with up(state, "--phones", "--proplets", 2, "--port", free_port()):
        for number, name in enumerate(("proplet-1", "proplet-2", "phone-1")):
            (tmp_path / "fruit.csv").write_text(fruit(number))
            assert not roost(
                "data", "import", "fruit.csv", "--label", "kind", "--on", name, *at
            ).code
        command = (
            "--dataset",
            "train",
            "--user",
            getpass.getuser(),
            *at,
            "--",
            sys.executable,
            "train.py",
        )
        assert not roost("program", "allow", "fruit", "--on", "proplet-1", *command).code
        with start("phone", "simulate", 1, "--json", *at) as phones:
            assert phones.stdout is not None
            assert json.loads(phones.stdout.readline())["event"] == "ready"
            guest = roost("image", "list", "--json", *at).json[0]["image"]
            order = (
                "--program",
                "fruit",
                "--image",
                guest,
                "--hyperparams",
                '{"holdout": 0.2, "seed": 0}',
                *at,
            )
            rounds = [roost("round", "start", "--json", *order) for _ in range(2)]
            phones.terminate()
        ran = {row["proplet"]: row for row in roost("task", "list", "--json", *at).json}
        assert [each.code for each in rounds] == [0, 0], rounds
        outcome = rounds[-1].json[-1]
        assert outcome["verdicts"] == dict.fromkeys(
            ("phone-1", "proplet-1", "proplet-2"), "accepted"
        )
        assert outcome["base_evaluation"]["accuracy"] > 0.8
        assert set(ran) == set(outcome["verdicts"])
