"""A stored launch still awaits its decision, and a stored rejection still leaves its id free.

``python -m tests.upgrade.test_held_launches 1`` records both.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.coordinator.core.handle import CoordinatorCore
from roost.manager.core.handle import ManagerCore

from tests.coordinator.test_launch_decisions import START, _Site, request
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "held_launches"


def record():
    """Return the states after a rejection, when only the manager has received the correction."""
    site = _Site()
    site.publish(request(k_of_n=3, ticket=7))
    site.manager.receive(START, request())
    return {
        "manager": dump(ManagerCore, site.manager),
        "coordinator": dump(CoordinatorCore, site.coordinator.states),
    }


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_launch_starts_once_it_is_accepted(path):
    """BIND-028."""
    recording, site = json.loads(path.read_text()), _Site(announced=False)
    for kind, id_, state in load(ManagerCore, recording["manager"]):
        site.manager.states.setdefault(kind, {})[id_] = state
    for kind, id_, state in load(CoordinatorCore, recording["coordinator"]):
        site.coordinator.states.put((kind, id_), state)
    site.publish(request(round_id="other", k_of_n=3))
    assert site.started == []
    site.relay(site.deliver(START, request()))
    assert site.started == ["a", "b"]


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
