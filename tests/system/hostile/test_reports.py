"""Reports that lie: of other proplets, other attempts, other processes, before their time."""

import json
from typing import Any

import pytest
from roost.protocol.task.state import TaskStatus

from tests.manager.world import World, make_world


@pytest.fixture
def world() -> World:
    """Return a manager with one task that was sent to p1, its first attempt."""
    world = make_world()
    world.presence("p1")
    world.presence("p2")
    world.launch("t", proplet="p1")
    world.take()
    return world


def report(world: World, proplet: str, **changed: Any) -> list[tuple[str, Any]]:
    """Let a report come; return the stops that answer it: proplet and reason."""
    body = {"attempt": 1, "boot_id": "b1", "status": "succeeded", **changed}
    world.receive(f"proplets/{proplet}/tasks/t/report", body)
    return [(topic.split("/")[1], said["reason"]) for topic, said in world.bodies("/stop")]


@pytest.mark.parametrize("status", ["accepted", "running", "progress", "succeeded", "failed"])
def test_report_from_another_proplet_is_rejected_as_stale(world: World, status: str) -> None:
    """TASK-011, TASK-020."""
    before = world.state("t")
    assert report(world, "p2", status=status) == [("p2", "stale")]
    assert world.state("t") == before


@pytest.mark.parametrize("attempt", [2, 7, 2**53 - 1])
def test_report_for_an_unassigned_attempt_is_rejected_as_stale(world: World, attempt: int) -> None:
    """TASK-011, TASK-020, WIRE-061."""
    before = world.state("t")
    assert report(world, "p1", attempt=attempt) == [("p1", "stale")]
    assert world.state("t") == before


def test_final_report_is_recorded_without_a_prior_accepted_report(world: World) -> None:
    """Earlier reports may be lost or delayed (TASK-010, TASK-011)."""
    assert report(world, "p1") == [("p1", "recorded")]
    assert world.state("t")["state"] == "succeeded"
    assert report(world, "p1", status="accepted") == []
    assert report(world, "p1", status="failed", reason="trap") == [("p1", "recorded")]
    assert world.state("t")["state"] == "succeeded", "a final state is never left"


def test_report_with_an_old_boot_id_counts_if_the_attempt_matches(world: World) -> None:
    """TASK-011, TASK-027."""
    report(world, "p1", boot_id="an-earlier-one", status="running")
    assert world.state("t")["state"] == "running"


def test_reports_for_unknown_tasks_get_a_stop_and_create_no_state(world: World) -> None:
    """TASK-020."""
    body = json.dumps({"attempt": 1, "boot_id": "b1", "status": "running"}).encode()
    for n in range(100):
        world.receive(f"proplets/p2/tasks/x{n}/report", body)
    assert len(world.bodies("/stop")) == 100
    assert set(world.all("task")) == {"t"}
    assert not world.all("ended")


def test_final_report_with_an_oversized_message_is_rejected() -> None:
    """The message would be retained for a week (WIRE-020)."""
    world = make_world()
    world.presence("p1")
    world.launch("t", proplet="p1")
    body = {"attempt": 1, "boot_id": "b1", "status": "failed", "message": "x" * 4097}
    with pytest.raises(Exception, match="malformed"):
        world.receive("proplets/p1/tasks/t/report", body)
    assert not TaskStatus(world.state("t")["state"]).final


def test_oversized_progress_is_rejected() -> None:
    """TASK-063."""
    world = make_world()
    world.presence("p1")
    world.launch("t", proplet="p1")
    body = {"attempt": 1, "boot_id": "b1", "status": "progress", "progress": {"x": "y" * 262_144}}
    with pytest.raises(Exception, match="too_large"):
        world.receive("proplets/p1/tasks/t/report", body)
    assert world.state("t").get("progress") is None
    longest = {"\x01" * 2_000: [1e15] * 800}  # 16 KiB on a guest's line, more on the wire
    world.receive("proplets/p1/tasks/t/report", {**body, "progress": longest})
    assert world.state("t")["progress"] == longest
