"""Asynchronous rounds with real processes: a slow device's update counts in a later round."""

from __future__ import annotations

import getpass
import json
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.defaults import fill_round_defaults
from roost.protocol.round.messages import ModelIndex
from roost.site.state_dir import StateDir

from tests.support.cli import CommandResult, start, up
from tests.support.partial_requests import partial_request
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

BASE = "fl/models/global_model_v0"
#: Goes its device's step from the model that it got, once the test lets it.
SCRIPT = """
import json, os, pathlib, time

env = json.loads(pathlib.Path(os.environ["ROOST_TASK"]).read_text())["env"]
data = pathlib.Path(os.environ["ROOST_DATA"], "train")
model = json.loads(pathlib.Path(os.environ["ROOST_IN"], "model").read_text())
while not (data / env["ROUND_ID"].replace(":", "-")).exists():
    time.sleep(0.02)
update = {
    "round_id": env["ROUND_ID"],
    "base_model_uri": env["MODEL_URI"],
    "num_samples": 10,
    "metrics": {},
    "update": {"w": model["w"] + float((data / "step").read_text())},
}
pathlib.Path(os.environ["ROOST_OUT"], "update").write_text(json.dumps(update))
"""


@pytest.mark.system
def test_stale_update_is_down_weighted_and_applied_in_the_next_round(
    state: StateDir,
    roost: Callable[..., CommandResult],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """EXP-011, ROUND-072."""
    (tmp_path / "train.py").write_text(SCRIPT)
    fast, slow = ("proplet-1", "proplet-2")
    folders = {who: state.root / "proplets" / who / "data" / "train" for who in (fast, slow)}
    at = ("--state", state.root)
    with up(state, "--proplets", 2, "--port", free_port()):
        for step, (who, folder) in enumerate(folders.items(), 1):
            folder.mkdir(parents=True, exist_ok=True)
            (folder / "step").write_text(str(step))
            command = ("--dataset", "train", "--user", getpass.getuser(), *at)
            program = ("--", sys.executable, "train.py")
            assert not roost("program", "allow", "gated", "--on", who, *command, *program).code
        (tmp_path / "m.json").write_text('{"w": 0.0}')
        assert not roost("model", "push", "m.json", "--model", "gated", *at).code
        (folders[fast] / "e-0001").touch()
        order = ("--id", "e", "--program", "gated", "--rounds", 2, "-k", 1, "--late", 1)
        with start("experiment", "start", "--json", *order, *at) as experiment:
            assert experiment.stdout is not None
            first = json.loads(experiment.stdout.readline())
            (folders[slow] / "e-0001").touch()
            second = json.loads(experiment.stdout.readline())
            assert experiment.wait(DEADLINE_S) == 0, second
        verified = roost("round", "verify", "e:0002", *at)
        model = roost("model", "pull", "latest", "--model", "gated", "-o", "-", *at)
        with monkeypatch.context() as retention:  # It deletes the base of the stale update.
            find = ModelIndex.find
            retention.setattr(
                ModelIndex, "find", lambda index, uri: None if "_v0" in uri else find(index, uri)
            )
            without_base = roost("round", "verify", "e:0002", *at)
    assert "fl/models/gated_v0 does not exist, or has been deleted" in without_base.err
    assert (first["updates"], first["staleness"]) == (1, {})
    assert (second["updates"], second["staleness"]) == (1, {slow: 1})
    assert verified.code == 0, verified
    assert f"{slow}: 10 samples, 1 round late" in verified.out
    assert json.loads(model.out)["w"] == pytest.approx(1 + 2 / 2**0.5)


def test_max_staleness_requires_a_quorum() -> None:
    """A round that waits for every device has no stale updates."""
    model = {"model_uri": BASE, "task_wasm_image": "program:fit"}
    fields = {**model, "participants": ["a", "b", "c"], "max_staleness": 2}
    with pytest.raises(UsageError, match=r"late updates need a quorum.*, such as 2"):
        fill_round_defaults(cast("BrokerConnection", None), partial_request(fields))
    nobody = cast("BrokerConnection", SimpleNamespace(collect=lambda _filter: []))
    assert fill_round_defaults(nobody, partial_request({**fields, "k_of_n": 1})).k_of_n == 1
