"""Stored services resume: those of a release keep their devices, and declared ones follow.

``python -m tests.upgrade.test_services NAME`` records today's format. Recorded files stay.
"""

import json
import sys
from pathlib import Path

from pydantic import TypeAdapter
from roost.manager.core.events import BindingsRead
from roost.manager.core.handle import ManagerCore

from tests.manager.core.test_followed_inputs import contents, publish
from tests.manager.core.test_service_membership import (
    SERVICE_BINDING,
    announce,
    counts,
    members,
    settle,
)
from tests.manager.world import World, bindings_of, make_world, starts, stops

FOLDER = Path(__file__).parent / "services"
FOLLOWING = SERVICE_BINDING + 'inputs = [{ name = "c", topic = "config", follow = true }]\n'


def record(file: Path) -> None:
    """Record a service that runs on a and b, and that a user cancelled on x."""
    world = make_world(FOLLOWING)
    publish(world, "1")
    for name in "abx":
        announce(world, name)
    settle(world, "abx", 10)
    world.receive("tasks/s:x/cancel")
    world.wait(1)
    states = {
        kind: {
            id_: TypeAdapter(type_).dump_python(state, mode="json", exclude_defaults=True)
            for id_, state in world.all(kind).items()
        }
        for kind, type_ in ManagerCore.kinds.items()
    }
    file.write_text(json.dumps(states, indent=1) + "\n")


def resume(name: str, text: str = SERVICE_BINDING) -> World:
    """Start a manager on a recording. Device b has lost its label, and c is new."""
    world = World()
    world.at += 3600
    for kind, states in json.loads((FOLDER / f"{name}.json").read_text()).items():
        load = TypeAdapter(ManagerCore.kinds[kind]).validate_json
        world.states[kind] = {id_: load(json.dumps(state)) for id_, state in states.items()}
    world.restart()
    world.load(bindings_of(text))
    world.connect()
    for device in "abcx":
        announce(world, device, "cellar" if device == "b" else "attic")
    settle(world, "abcx")
    return world


def test_a_released_service_keeps_its_devices_until_it_is_updated() -> None:
    """TASK-305."""
    world = resume("800f087e")
    world.handle(BindingsRead(world.at, bindings_of(SERVICE_BINDING), "reload"))
    assert (starts(world), stops(world), members(world)) == ([], [], {"a": "1", "b": "1"})
    assert counts(world)["frozen"]
    world.handle(
        BindingsRead(world.at, bindings_of(SERVICE_BINDING.replace('"1"', '"2"')), "reload")
    )
    settle(world, "abcx")
    assert members(world) == {"a": "2", "c": "2"}


def test_an_edit_that_the_release_refused_is_not_applied_by_the_upgrade() -> None:
    """TASK-305."""
    world = resume("800f087e", SERVICE_BINDING.replace('"all"', '["c"]'))
    assert (starts(world), stops(world)) == ([], [])


def test_a_recorded_declaration_is_reconciled() -> None:
    world = resume("1")
    assert members(world) == {"a": "1", "c": "1"}
    announce(world, "b")
    assert counts(world) == {"desired": 4, "running": 2, "pending": 1, "stopped": 1}


def test_a_recorded_service_keeps_following_its_input() -> None:
    world = resume("2", FOLLOWING)
    assert contents(world) == "11"
    publish(world, "2")
    settle(world, "abcx")
    assert contents(world) == "22"


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
