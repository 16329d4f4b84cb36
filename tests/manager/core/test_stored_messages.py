"""The manager recognizes the messages in its stored state, whatever their wording (TASK-231)."""

from dataclasses import replace

import pytest
from roost.manager.core.states import KNOWN_PROPLET, TASK
from roost.manager.core.stored_messages import offline_code

from tests.manager.world import World


@pytest.mark.parametrize(
    "stored",
    [{"message": "reworded"}, {"message": "proplet 'roof' is not online", "message_code": None}],
)
def test_offline_message_is_cleared_when_the_proplet_returns(
    world: World, stored: dict[str, str | None]
) -> None:
    """Another release of the manager has stored the message."""
    world.presence("roof")
    world.launch("t", proplet="roof")
    world.report("roof", "t", 1, "running")
    world.presence("roof", "offline")
    assert world.state("t")["message_code"] == "proplet_offline"
    world._put((TASK, "t"), replace(world.get(TASK, "t"), **stored))
    world.presence("roof", running=[{"task_id": "t", "attempt": 1}])
    assert not {"message", "message_code"} & world.state("t").keys()


def test_offline_reason_of_an_earlier_release_gets_its_code(world: World) -> None:
    """A proplet may be in the middle of an upgrade while the manager is upgraded."""
    world.presence("roof")
    known = world.get(KNOWN_PROPLET, "roof")
    assert offline_code(known) is None
    stored = replace(known, why="it is restarting to change its release of Roost")
    assert offline_code(stored) == "updating"
