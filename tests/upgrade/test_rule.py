"""An experiment by the clock, whose round has called its reserve, goes on with this Roost.

``python -m tests.upgrade.test_rule 1`` records the coordinator's states. Recorded files stay.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import Serializer
from roost.chassis.wall_time import STATE_KEY, ClockSteps
from roost.coordinator.core.handle import CoordinatorCore
from roost.protocol.round.messages import RoundStart

from tests.coordinator.fleet import Fleet
from tests.upgrade.test_waiting_states import load

FOLDER = Path(__file__).parent / "rule"
BODIES = Serializer(CoordinatorCore.kinds, ())


def record(file: Path) -> None:
    """Keep the states of the first night: a has answered, and x was called and has not."""
    fleet = Fleet().connect_and_sync("a", "x")
    fleet.set_clock("2026-01-10T01:59+01:00")
    fleet.start_experiment(cron="0 2 * * *", zone="Europe/Berlin", reserve=("x",), on_power=True)
    fleet.advance_time(61.0)
    fleet.train("e:0001")
    states = [
        (kind, id_, json.loads(BODIES.dump_state((kind, id_), state)))
        for kind in CoordinatorCore.kinds
        for id_, state in fleet.states.all(kind).items()
    ]
    kept = {
        "now": fleet.now,
        "ahead_s": fleet.states.get(*STATE_KEY).wall_time(fleet.now) - fleet.now,
        "timers": fleet.timers,
        "states": states,
    }
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps({**kept, "spools": fleet.spools}, indent=1) + "\n")


@pytest.mark.parametrize("recorded", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_experiment_counts_its_reserve_and_resumes_its_schedule(recorded: Path) -> None:
    """The reserve request is resent with its original bytes (RULE-011, WIRE-045)."""
    kept = json.loads(recorded.read_text())
    states, lead_s = kept.pop("states"), kept.pop("ahead_s")
    fleet = Fleet(**kept)
    fleet.states.put(STATE_KEY, ClockSteps(((0, lead_s),)))
    for kind, id_, state in load(CoordinatorCore, states):
        fleet.states.put((kind, id_), state)
    fleet.starts["e:0001"] = RoundStart.decode(fleet.states.get("start", "e:0001").payload.encode())
    fleet.connect_and_sync("a", "b", "x")
    fleet.advance_time(5.0)
    fleet.train("e:0001.reserve1")
    assert fleet.outcome("e:0001").verdicts == {"a": "accepted", "x": "accepted"}
    assert fleet.message == "waiting until 2026-01-11T02:00:00+01:00"
    fleet.set_clock("2026-01-11T02:00+01:00")
    fleet.advance_time(60.0)
    assert fleet.invited_names("e:0002") == "ab"


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
