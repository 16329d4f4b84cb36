"""Series of launches, of which the manager stores only the latest."""

import pytest
from roost.manager.core.bindings.model import InvalidBindingsError
from roost.manager.core.handle import PRUNE_EVERY_S
from roost.manager.core.task.effects import STATE_RETENTION_S

from tests.manager.world import bindings_of

from .test_secure_sums import SUM_BINDING, rooms, told

TRANSIENT_BINDING = SUM_BINDING.replace("[launch.task]", "transient = true\n[launch.task]")
DEVICES = ["room-0", "room-1", "room-2"]


def launch(world, key, *, ends=True):
    world.receive("warm/start", {"id": key, "devices": DEVICES})
    for device in DEVICES if ends else ():
        world.receive(f"tasks/{key}:{device}/cancel", {})


def stored(world):
    return sorted(record.split()[1] for record in world.all("launch"))


def test_only_the_latest_launches_of_each_series_and_unfinished_ones_remain():
    """Older finished launches are deleted together with their retained topics (BIND-040)."""
    world = rooms(TRANSIENT_BINDING)
    launch(world, "b:1")
    launch(world, "a:0", ends=False)
    assert all(order["transient"] for order in told(world)[0].values())
    for number in range(1, 6):
        launch(world, f"a:{number}")
    assert stored(world) == ["a:0", "a:3", "a:4", "a:5", "b:1"]
    assert len(world.all("ended")) == 4 * len(DEVICES)
    cleared = {message.topic for message in world.take() if message.retain and not message.payload}
    assert {"tasks/sums/a:2/order", "tasks/a:2:room-0/state"} <= cleared


def test_other_launches_stay():
    world = rooms(SUM_BINDING)
    for number in range(5):
        launch(world, f"a:{number}")
    assert (len(stored(world)), world.all("series")) == (5, {})


def test_series_is_deleted_with_its_last_tasks():
    world = rooms(TRANSIENT_BINDING)
    launch(world, "a")
    world.restart()
    assert list(world.all("series")) == ["warm/start"]
    world.at += STATE_RETENTION_S + PRUNE_EVERY_S
    world.restart()
    assert world.all("series") == {}


def test_flag_must_be_a_boolean():
    with pytest.raises(InvalidBindingsError, match="'transient' must be true or false"):
        bindings_of(TRANSIENT_BINDING.replace("= true", '= "true"'))
