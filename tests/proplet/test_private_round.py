"""Private data in real rounds: who is not named by its owner reads nothing, and all can see why."""

import json
import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.client_wasm import guest_digest, guest_path
from roost.proplet.file_names import RULES_FILE_NAME
from roost.site.device.mount_rules import add_grant

from tests.support.processes import start_service
from tests.support.waiting import DEADLINE_S

from ..ios_bridge.conftest import Operator  # noqa: TID252 - as the other tests do
from . import guests

pytestmark = pytest.mark.system
WORKLOADS = Path(__file__).parents[2] / "workloads"
MODEL = {"w": [0.0, 0.0, 0.0], "b": 0.0, "version": 0}
SECRET = b"\x93NUMPY"
"""How the file with the private data begins."""


class Listener(Operator):
    """An operator who remembers where a proplet's outputs went."""

    def __init__(self, url: str) -> None:
        self.from_p1: set[str] = set()
        super().__init__(url)

    def _take(self, received: ReceivedMessage, token: AckToken) -> None:
        if received.topic.endswith("/p1"):
            self.from_p1.add(received.topic)
        super()._take(received, token)


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """Return a proplet's data folder: the trainer may read it, for updates of its own."""
    folder = tmp_path / "data"
    (folder / "train").mkdir(parents=True)
    points = np.random.default_rng(1).normal(size=(40, 3)).astype(np.float32)
    np.save(folder / "train/x.npy", points)
    np.save(folder / "train/y.npy", (points.sum(axis=1) > 0).astype(np.int64))
    add_grant(folder / RULES_FILE_NAME, "train", [f"sha256:{guest_digest()}"],
        ["fl/rounds/+/updates/p1"],
        reports=False)  # fmt: skip
    return folder


@pytest.fixture
def operator(broker: Any, tmp_path: Path, home: Path) -> Iterator[Listener]:
    """Return an operator of manager, coordinator, model server and the proplet."""
    made = Listener(broker.url)
    common = {
        **os.environ,
        "ROOST_BROKER": broker.url,
        "ROOST_FILE_IMAGES": f"{guest_path().parent}:{tmp_path}",
    }
    wanted: dict[str, dict[str, str]] = {
        "manager": {"ROOST_WORKLOADS": str(WORKLOADS)}, "coordinator": {}, "model_server": {},
        "proplet": {"ROOST_PROPLET_ID": "p1", "ROOST_DATA_DIR": str(home)},
    }  # fmt: skip
    with ExitStack() as stack:
        stack.callback(made.session.stop)
        for name, own in wanted.items():
            env = {**common, **own, "ROOST_STATE_DIR": str(tmp_path / "state" / name)}
            process = start_service(f"roost.{name}", env, tmp_path / f"{name}.log")
            stack.callback(process.wait, DEADLINE_S)
            stack.callback(process.kill)
        card = "proplets/p1/presence"
        came = made.wait_topics(
            {card, "workloads/state", "fl/models/index", "fl/coordinator/state"}
        )
        assert came[card]["guarded"] == ["train"]
        made.publish("fl/models/publish", json.dumps(MODEL).encode())
        made.wait("fl/models/index", lambda said: said.get("models"))
        yield made


def order(round_id: str, image: Path) -> bytes:
    """Return the start of a round of one."""
    start = {
        "round_id": round_id, "model_uri": "fl/models/global_model_v0", "k_of_n": 1,
        "timeout_s": 600, "task_wasm_image": f"file:{image}", "participants": ["p1"],
        "hyperparams": {"epochs": 1, "lr": 0.1, "batch_size": 8},
    }  # fmt: skip
    return json.dumps(start).encode()


def ended(operator: Listener, round_id: str, state: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the task's state as soon as it is this one, and the round's outcome."""
    task, complete = f"tasks/{round_id}:p1/state", f"fl/rounds/{round_id}/complete"
    came = operator.wait_all({task: lambda said: said["state"] == state, complete: bool})
    return came[task], came[complete]


def test_unauthorized_image_cannot_read_private_data_in_a_round(
    operator: Listener, tmp_path: Path, home: Path
) -> None:
    """The allowed trainer is also refused if it publishes to another topic (GUEST-042)."""
    operator.publish("fl/rounds/start", order("r1", guest_path()))
    state, outcome = ended(operator, "r1", "succeeded")
    assert "progress" not in {name for name, value in state.items() if value is not None}
    assert outcome["verdicts"] == {"p1": "accepted"}, outcome

    thief = tmp_path / "thief.wasm"
    thief.write_bytes(guests.copies(5, "x.npy"))
    operator.publish("fl/rounds/start", order("r2", thief))
    state, outcome = ended(operator, "r2", "failed")
    assert state["reason"] == "data_refused"
    assert state["message"].startswith("data_refused (209): dataset 'train' may not be read by")
    assert outcome["outcome"] == "failed"
    assert "data_refused (209)" in outcome["verdicts"]["p1"]

    task: dict[str, Any] = {
        "task_id": "t1", "proplet": "p1", "image": f"file:{guest_path()}", "mounts": ["train"],
        "outputs": [{"file": "update", "topic": "elsewhere/p1"}],
    }  # fmt: skip
    operator.publish("tasks/launch", json.dumps(task).encode())
    state = operator.wait("tasks/t1/state", lambda said: said["state"] == "failed")
    assert "may not publish to elsewhere/p1" in state["message"]
    assert operator.from_p1 == {"fl/rounds/r1/updates/p1"}

    # No straw man: where the owner allows the thief, it gets what it came for.
    add_grant(home / RULES_FILE_NAME, "train", ["*"], ["loot/p1"], reports=False)
    task |= {"task_id": "t2", "image": f"file:{thief}"}
    task["outputs"] = [{"file": "update", "topic": "loot/p1"}]
    operator.publish("tasks/launch", json.dumps(task).encode())
    assert operator.wait_bytes("loot/p1").startswith(SECRET)
