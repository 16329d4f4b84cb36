"""The coordinator's `early/…` timers, whose keys hold requests that overtook the model index.

``python -m tests.upgrade.test_early_requests 1`` records them. Recorded files stay.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.coordinator.core.events import RollbackRequested
from roost.protocol.round.messages import Rollback

from tests.coordinator.core.test_model_ownership import adopt, world_without_state

FOLDER = Path(__file__).parent / "early_requests"


def record() -> dict[str, float]:
    """Return the timers of a deferred adoption and rollback, in seconds from now."""
    world = world_without_state()
    world.disconnect()
    world.connect()
    adopt(world)
    world.handle(RollbackRequested(world.now + 0.01, Rollback(version=3, rollback_id="undo")))
    proposal = Rollback(version=2, rollback_id="proposal")
    world.handle(RollbackRequested(world.now + 0.02, proposal, "ada"))
    timers = {key: at for key, at in world.timers.items() if key.startswith("early/")}
    return {key: round(at - world.now, 2) for key, at in timers.items()}


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*.json")), ids=lambda file: file.stem)
def test_recorded_requests_are_carried_out(file):
    """MODEL-047, WIRE-045."""
    world, recorded = world_without_state(), json.loads(file.read_text())
    world.timers |= {key: world.now + delay_s for key, delay_s in recorded.items()}
    world.restart()
    world.connect()
    world.index()
    assert {"model.adopted", "rollback.started"} <= {*world.notes(world.advance_time(10))}
    assert not world.status().refusals
    assert not world.timers.keys() & recorded.keys()


def test_the_current_keys_are_recorded():
    newest = max(FOLDER.glob("*.json"), key=lambda file: int(file.stem))
    assert record().keys() == json.loads(newest.read_text()).keys()


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
