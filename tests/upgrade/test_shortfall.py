"""A stored schedule remembers how much its promotions have worsened the objective.

``python -m tests.upgrade.test_shortfall 1`` records it.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.coordinator.core.handle import CoordinatorCore

from tests.coordinator.core.test_refit import decide_night, start_schedule
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "shortfall"


def after_one_night(loss):
    site = start_schedule()
    decide_night(site, loss, 0.5)
    return site


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_a_recorded_shortfall_counts_against_the_next_candidate(path):
    site = after_one_night(0.5)
    for kind, id_, state in load(CoordinatorCore, json.loads(path.read_text())):
        site.states.put((kind, id_), state)
    assert decide_night(site, 0.56, 0.53) == "rejected"


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    rows = dump(CoordinatorCore, after_one_night(0.53).states)
    experiments = [row for row in rows if row[0] == "experiment"]
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(experiments, indent=1) + "\n")
