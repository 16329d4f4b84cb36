"""A stored round whose timeout was extended by a transfer continues with this Roost.

``python -m tests.upgrade.test_extended_round 1`` records the coordinator's states.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import Serializer
from roost.coordinator.core.handle import CoordinatorCore

from tests.coordinator.core.test_transfer_timeouts import MB, UPLOAD, open_round, transfer
from tests.coordinator.fleet import Fleet
from tests.upgrade.test_waiting_states import load

FOLDER = Path(__file__).parent / "extended_round"
SERIALIZER = Serializer(CoordinatorCore.kinds, ())


def record(file: Path) -> None:
    """Record a round with a timeout of 100 s, which an upload has extended to 360 s."""
    fleet = open_round(timeout_s=100, deadline_s=500)
    transfer(fleet, UPLOAD, 0, 50 * MB, MB)
    states = [
        (kind, id_, json.loads(SERIALIZER.dump_state((kind, id_), state)))
        for kind in CoordinatorCore.kinds
        for id_, state in fleet.states.all(kind).items()
    ]
    file.parent.mkdir(exist_ok=True)
    recording = {"now": fleet.now, "timers": fleet.timers, "states": states}
    file.write_text(json.dumps(recording, indent=1) + "\n")


@pytest.mark.parametrize("recorded", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_the_extension_and_the_hard_limit_still_apply(recorded: Path) -> None:
    """Further progress extends the round up to its hard limit (ROUND-121, WIRE-045)."""
    recording = json.loads(recorded.read_text())
    fleet = Fleet(now=recording["now"], timers=recording["timers"])
    for kind, id_, state in load(CoordinatorCore, recording["states"]):
        fleet.states.put((kind, id_), state)
    fleet.connect_and_sync("a", "b")
    fleet.advance_time(200.0)
    transfer(fleet, UPLOAD, 50 * MB, 100 * MB, MB)
    fleet.advance_time(1000.0)
    assert fleet.outcome().duration_s == 500


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
