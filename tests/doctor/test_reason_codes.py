"""Diagnoses follow reason codes, whatever the wording (TASK-231)."""

import ast
import json
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.state import task_blockers
from roost.client.state.read_model import ReadModel
from roost.doctor.open_problems import show_problems
from roost.protocol.task.presence import Presence, Telemetry
from roost.protocol.task.state import TaskState
from roost.wire.problems import ProblemList

from tests.manager.world import World, make_world
from tests.support.problems import make_problem

ROOT = Path(__file__).parents[2]
REWORDED = "Some other text; see `roost device list`"


def reworded(body: dict[str, Any], text_field: str) -> dict[str, Any]:
    """Return a message as a later release might send it."""
    return {**body, text_field: REWORDED}


def task_state(body: dict[str, Any]) -> TaskState:
    """Decode a task's state."""
    return TaskState.decode(json.dumps(body).encode())


@pytest.fixture
def world() -> World:
    """A manager with one proplet whose only slot is taken by the task `first`."""
    world = make_world()
    world.presence("roof", slots=1, labels={"room": "roof"}, runtimes=["wasm", "program"])
    world.wait(5)
    world.launch("first")
    world.report("roof", "first", 1, "running")
    return world


@pytest.mark.parametrize(("stopped", "outages"), [(False, 1), (True, 0)])
def test_doctor_detects_a_correlated_outage(stopped: bool, outages: int) -> None:
    """Simultaneous clean shutdowns are not an outage."""
    world, site = make_world(), ReadModel()
    for name in ("attic", "roof"):
        world.presence(name)
        world.presence(name, "offline", stopped=stopped)
        state = reworded(world.health(name), "why")
        for topic, body in (("presence", state["card"]), ("state", state)):
            site.apply(
                ReceivedMessage(f"proplets/{name}/{topic}", json.dumps(body).encode()), world.at
            )
    offline = [make_problem("proplet", name, "device_offline") for name in ("attic", "roof")]
    findings = show_problems(ProblemList(problems=tuple(offline)), site)
    assert [finding.what for finding in findings].count("2 boards") == outages


def test_client_recognizes_an_exhausted_budget(world: World) -> None:
    """The manager passes the device's code on."""
    report = {"reason": "data_refused", "message": "no", "message_code": "budget_exceeded"}
    world.report("roof", "first", 1, "failed", **report)
    body = reworded(world.state("first"), "message")
    wait = task_blockers.task_blocker(task_state(body), None, 0)
    assert wait is not None
    assert wait.reason is task_blockers.BlockerCause.BUDGET


@pytest.mark.parametrize(
    ("trouble", "code", "cause"),
    [
        (REWORDED, "disk_full", task_blockers.BlockerCause.DISK_FULL),
        ("not because the disk is full", "a_later_code", task_blockers.BlockerCause.TROUBLE),
        (REWORDED, None, task_blockers.BlockerCause.TROUBLE),
    ],
)
def test_client_recognizes_a_full_disk(
    trouble: str, code: str | None, cause: task_blockers.BlockerCause
) -> None:
    """A code wins over the text, even if the code is unknown."""
    presence = Presence.decode(b'{"proplet_id": "roof", "status": "online", "boot_id": "b1"}')
    wait = task_blockers.device_blocker(
        presence, Telemetry(trouble=trouble, trouble_code=code), None, None
    )
    assert wait is not None
    assert wait.reason is cause


def test_manager_never_changes_a_message_without_its_code() -> None:
    """Otherwise the code of the previous message would stay next to the new text."""
    calls = [
        (path.name, node.lineno, {keyword.arg for keyword in node.keywords})
        for path in (ROOT / "manager" / "src").rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "replace"
    ]
    changes = [call for call in calls if "message" in call[2]]
    assert changes
    assert [call for call in changes if "message_code" not in call[2]] == []
