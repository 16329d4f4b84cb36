"""How fast devices were found to be still counts with this Roost.

``python -m tests.upgrade.test_speeds 1`` records the coordinator's speeds. Recorded files stay.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import Serializer
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.round.device_speeds import KIND

from tests.coordinator.core.test_experiments import connected_world, start_experiment
from tests.coordinator.core.test_step_assignment import WORK_TIME_FIELDS, next_start, one_round

FOLDER = Path(__file__).parent / "speeds"
BODIES = Serializer(CoordinatorCore.kinds, ())


def record(file: Path) -> None:
    """Keep them after four rounds in which b was ten times slower than a."""
    world = connected_world()
    start_experiment(world, **WORK_TIME_FIELDS)
    for _ in range(4):
        one_round(world, {"a": 0.1, "b": 1.0})
    known = world.states.all(KIND).items()
    kept = {id_: json.loads(BODIES.dump_state((KIND, id_), state)) for id_, state in known}
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(kept, indent=1) + "\n")


@pytest.mark.parametrize("recorded", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_device_speeds_set_the_steps_of_the_next_experiment(recorded: Path) -> None:
    """WORK-005, WIRE-045."""
    world = connected_world()
    for id_, body in json.loads(recorded.read_text()).items():
        world.states.put((KIND, id_), BODIES.load_state(KIND, json.dumps(body).encode()))
    start_experiment(world, **WORK_TIME_FIELDS)
    assert next_start(world).steps == {"a": 390, "b": 39}


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
