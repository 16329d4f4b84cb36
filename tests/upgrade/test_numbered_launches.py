"""Stored receipts, launch numbers and launch topics still identify repeated messages.

``python -m tests.upgrade.test_numbered_launches 1`` records them.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.manager.core.handle import ManagerCore

from tests.manager.core.test_sensor_messages import READING, TOPIC, binding, launch_count
from tests.manager.world import make_world
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "numbered_launches"
BINDINGS = (binding(), binding('key = "{Time}"', 'env.A = "{$1}"', topic="keyed/+"))


def record():
    """Return a manager's states after a numbered launch, and a keyed one that reads its topic."""
    world = make_world(*BINDINGS)
    world.receive(TOPIC, READING, packet_id=7)
    world.receive("keyed/a", READING)
    return dump(ManagerCore, world)


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_launches_are_not_repeated(path):
    """BIND-052, BIND-061."""
    world = make_world(*BINDINGS)
    for kind, id_, state in load(ManagerCore, json.loads(path.read_text())):
        world.states.setdefault(kind, {})[id_] = state
    world.restart()
    world.receive(TOPIC, READING, packet_id=7, is_redelivery=True)
    world.receive("keyed/b", READING)
    assert (launch_count(world), world.logged_reasons("order.refused")) == (
        0,
        ["launch_key_reused"],
    )
    world.receive(TOPIC, READING, packet_id=7)
    assert "power-plug_1:1000000001" in world.all("task")


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
