"""A task that requires free memory is placed on a device that has enough."""

from hypothesis import given
from hypothesis import strategies as st
from roost.manager.core.placement.capacity import free_memory_mb
from roost.manager.core.placement.proplet import Proplet
from roost.manager.core.task.model import new_task
from roost.protocol.task.request import TaskRequest

from tests.manager.world import World, starts


def test_task_goes_to_a_proplet_with_enough_unreserved_memory(world: World) -> None:
    """A task reserves its memory, so the next waits until a proplet has enough (TASK-165)."""
    for name, free in (("a", 100), ("b", 900)):
        world.presence(name)
        world.telemetry(name, memory_free_mb=free)
    world.launch("t1", memory_free_mb=500)
    world.launch("t2", memory_free_mb=500)
    assert starts(world) == [("b", 1)]
    assert "or have less than 500 MB of free memory" in world.state("t2")["message"]
    world.take("/state")
    world.wait(10)
    assert world.take("t2/state") == [], "nothing has changed"
    world.telemetry("a", memory_free_mb=700)
    world.wait(10)
    assert ("a", 1) in starts(world)


def test_unreported_memory_blocks_only_unpinned_tasks_that_require_memory(world: World) -> None:
    """A proplet that reports no free memory gets such a task only if it is pinned (TASK-165)."""
    world.presence("a")
    world.launch("t", memory_free_mb=1)
    assert starts(world) == []
    world.launch("u")
    assert starts(world) == [("a", 1)]
    world.launch("v", memory_free_mb=1, proplet="b")
    world.presence("b")
    assert starts(world) == [("b", 1)], "where it runs was said"


@given(st.integers(0, 1000), st.lists(st.tuples(st.integers(0, 500), st.floats(0, 20)), max_size=5))
def test_free_memory_subtracts_reservations_since_the_last_telemetry(
    free: int, wishes: list[tuple[int, float]]
) -> None:
    """Telemetry already reflects the memory use of older tasks."""
    tasks = [
        new_task(TaskRequest(image="program:x", task_id="t", memory_free_mb=wish), None, at)
        for wish, at in wishes
    ]
    left = free_memory_mb(Proplet("p", memory_free_mb=free, telemetry_at=10.0), tasks)
    assert left == max(0, free - sum(wish for wish, at in wishes if at >= 10.0))
