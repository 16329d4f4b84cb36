"""A stored failure stays open or dismissed.

``python -m tests.upgrade.test_failed_experiments 1`` records both.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.coordinator.core.handle import CoordinatorCore

from tests.coordinator.core.test_failed_experiments import alerts, failed, start
from tests.coordinator.core.test_resume import stop, time_out
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "failed_experiments"


def record():
    def dump_experiment():
        return [row for row in dump(CoordinatorCore, fleet.states) if row[0] == "experiment"]

    fleet = time_out(start())
    before = dump_experiment()
    stop(fleet)
    return {"open": before, "dismissed": dump_experiment()}


@pytest.mark.parametrize(("failure", "problems"), [("open", ["e"]), ("dismissed", [])])
@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_a_recorded_failure_is_a_problem_unless_it_was_dismissed(path, failure, problems):
    """EXP-095."""
    fleet = start()
    for kind, id_, state in load(CoordinatorCore, json.loads(path.read_text())[failure]):
        fleet.states.put((kind, id_), state)
    assert (failed(fleet), len(alerts(fleet))) == (problems, len(problems))


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
