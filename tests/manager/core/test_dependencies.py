"""Tasks wait for others, and run, or do not, by how those ended."""

from typing import Any

import pytest
from roost.manager.core.task.effects import STATE_RETENTION_S

from tests.manager.world import IMAGE, World, make_world

BINDING = """\
[[launch]]
topic = "reports/start"
key = "{id}"
[launch.task]
image = "{image}"
after = ["{after}"]
run_if = "ended"
"""


@pytest.fixture
def world() -> World:
    """Return a connected manager with a proplet that is online."""
    made = make_world(BINDING)
    made.presence("a")
    return made


def end(world: World, task: str, status: str = "succeeded") -> None:
    """Let a task end."""
    world.report("a", task, 1, status)


def states(world: World, *tasks: str) -> list[str]:
    """Return how tasks stand."""
    return [world.state(task)["state"] for task in tasks]


@pytest.mark.parametrize(
    ("run_if", "succeeded", "failed"),
    [
        ("succeeded", "dispatched", "cancelled"),
        ("failed", "cancelled", "dispatched"),
        ("ended", "dispatched", "dispatched"),
    ],
)
def test_run_if_decides_by_the_outcome_of_dependencies(
    world: World, run_if: str, succeeded: str, failed: str
) -> None:
    """A task waits for all its dependencies, and then runs or is cancelled (TASK-130)."""
    for last, wanted in (("succeeded", succeeded), ("failed", failed)):
        first, second, follower = (f"{name}-{last}" for name in ("a", "b", "c"))
        world.launch(first)
        world.launch(second)
        world.launch(follower, after=[first, second], run_if=run_if)
        assert f"waits for task '{first}' and 1 more to" in world.state(follower)["message"]
        end(world, first)
        assert states(world, follower) == ["queued"]
        assert f"waits for task '{second}' to" in world.state(follower)["message"]
        end(world, second, last)
        assert states(world, follower) == [wanted]


def test_failure_cancels_dependents_transitively_and_runs_failure_handlers(world: World) -> None:
    """A failure cancels a chain of dependents, but `run_if="failed"` starts (TASK-131)."""
    world.launch("a")
    world.launch("b", after=["a"])
    world.launch("c", after=["b"])
    world.launch("alarm", after=["c"], run_if="failed")
    end(world, "a", "failed")
    assert states(world, "b", "c", "alarm") == ["cancelled", "cancelled", "dispatched"]
    assert world.state("b")["message"].startswith("task 'a' has failed, and this task runs only")
    assert world.state("c")["message"].startswith("task 'b' has been cancelled, and this")
    assert not world.all("waiting")
    assert not world.all("followers")


def test_already_finished_dependency_is_evaluated_at_launch(world: World) -> None:
    """A task whose dependency has ended starts or is cancelled without waiting (TASK-130)."""
    world.launch("a")
    end(world, "a")
    world.launch("b", after=["a"])
    world.launch("c", after=["a"], run_if="failed")
    assert states(world, "b", "c") == ["dispatched", "cancelled"]


@pytest.mark.parametrize(
    ("after", "why"),
    [(["a", "x"], "'c' depends on unknown task 'x'"), (["c"], "cannot depend on itself")],
)
def test_unknown_or_self_dependency_is_rejected(world: World, after: list[str], why: str) -> None:
    """Dependencies must already exist, which rules out cycles (TASK-132)."""
    world.launch("a")
    world.launch("c", after=after)
    world.wait(1)
    assert why in world.workloads_state()["last_refusal"]
    assert "tasks/c/state" not in world.retained


def test_deadline_starts_when_dependencies_finish(world: World) -> None:
    """Time spent waiting for a dependency does not count toward the deadline (TASK-133)."""
    world.launch("a", deadline_s=5000.0)
    world.launch("b", after=["a"], deadline_s=10.0)
    for _ in range(40):
        world.wait(20)
        world.telemetry("a")
    end(world, "a")
    assert states(world, "b") == ["dispatched"]
    world.wait(11)
    assert states(world, "b") == ["expired"]


def test_cancelled_task_stays_cancelled_when_its_dependency_finishes(world: World) -> None:
    """A dependency's success does not start a task that was cancelled earlier (TASK-018)."""
    world.launch("a")
    world.launch("b", after=["a"])
    world.receive("tasks/b/cancel")
    end(world, "a")
    assert states(world, "b") == ["cancelled"]


def test_waiting_task_survives_restart_and_resolves_its_image_afterwards(world: World) -> None:
    """An image tag is resolved only after the dependency ends, even after a restart (TASK-130)."""
    world.launch("a")
    world.launch("b", after=["a"], image="oci://registry.test/guest:1")
    assert world.asked == []
    world.restart()
    world.connect()
    world.presence("a", running=[{"task_id": "a", "attempt": 1}])
    end(world, "a")
    assert world.asked[0].image == "oci://registry.test/guest:1"
    assert world.state("b")["state"] == "queued"


def test_binding_can_set_dependencies_and_a_rerun_ignores_them(world: World) -> None:
    """A message can name a dependency, which a rerun no longer needs (TASK-130, TASK-096)."""
    order: dict[str, Any] = {"id": "r1", "image": IMAGE, "after": "a"}
    world.launch("a")
    world.receive("reports/start", order)
    end(world, "a", "failed")
    assert states(world, "r1") == ["dispatched"]
    end(world, "r1")
    world.wait(STATE_RETENTION_S - 7200)
    world.receive("tasks/r1/rerun", {"task_id": "r2"})
    assert world.state("r2")["state"] == "queued"
