"""A stored experiment keeps its notices, failures and contributors.

``python -m tests.upgrade.test_notices 1`` records them.
"""

import json
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from roost.coordinator.core.experiment.state import Diagnostics
from roost.coordinator.core.handle import CoordinatorCore

from tests.coordinator.core.test_experiments import (
    connected_world,
    deliver_starts,
    start_experiment,
)
from tests.coordinator.core.test_notices import crash, send_update, warn
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "notices"


def in_second_round(*, has_faults):
    world = connected_world()
    deliver_starts(world, start_experiment(world, rounds=2))
    if has_faults:
        warn(world, "a", "few labels", round_id="e:0001")
        crash(world, "b", "e:0001")
    deliver_starts(world, send_update(world, "a", "e:0001"))
    return world


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_notices_reach_the_final_state(path):
    """NOTICE-004."""
    world = in_second_round(has_faults=False)
    for kind, id_, state in load(CoordinatorCore, json.loads(path.read_text())):
        world.states.put((kind, id_), state)
    send_update(world, "a", "e:0002")
    end = world.experiment("e")
    assert [notice.code for notice in end.notices] == ["script", "no_contribution"]
    assert end.device_failures[0].task_id == "e:0001:b"


def test_no_device_is_named_if_an_earlier_release_ran_the_first_rounds():
    world = in_second_round(has_faults=False)
    world.states.put(
        ("experiment", "e"), replace(world.states.get("experiment", "e"), diagnostics=Diagnostics())
    )
    crash(world, "a", "e:0002")
    send_update(world, "b", "e:0002")
    assert not world.experiment("e").notices


if __name__ == "__main__":
    states = dump(CoordinatorCore, in_second_round(has_faults=True).states)
    rows = [row for row in states if row[0] in ("experiment", "round", "seat")]
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(rows, indent=1) + "\n")
