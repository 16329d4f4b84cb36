"""A fit that an earlier release stored continues. Recorded files stay.

``python -m tests.upgrade.test_fits 1`` records the coordinator's state and spool in mid-fit.
"""

import json
import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from roost.coordinator.core.handle import CoordinatorCore
from roost.protocol.task.runtimes import FOLLOW_UPS
from roost.protocol.task.state import TaskStatus

from tests.coordinator.fit_fleet import RUNTIMES, FitFleet
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "fits"


@pytest.mark.parametrize("recorded", sorted(FOLDER.glob("*")), ids=lambda path: path.name)
def test_stored_fit_continues_without_a_restart(recorded, tmp_path):
    """FIT-010."""
    fleet = FitFleet(folder=tmp_path)
    shutil.copytree(recorded / "spool", tmp_path / "spool" / "e:0001")
    for _ in range(100):  # New files must not take the names of recorded ones.
        fleet.adapters.spool.temporary_path()
    for kind, id_, state in load(
        CoordinatorCore, json.loads((recorded / "states.json").read_text())
    ):
        fleet.states.put((kind, id_), state)
    sums = fleet.states.get("fit", "e:0001").attempts
    fleet.reconnect()
    fleet.advance_time(1)
    run = fleet.states.get("fit", "e:0001")
    fleet.report("a", TaskStatus.FAILED, "exit_code", run.launch_id)
    assert fleet.finish() is not None
    outcome = fleet.outcome("e:0001")
    assert (outcome.notices, outcome.fit.trees) == ((), 2)
    repeats = sum(request.sum_id == run.sum_id for request in fleet.requests)
    assert repeats == (0 if run.is_follow_up else 1)
    assert outcome.fit.sums - (len(fleet.requests) - repeats) == sums - 2


def record(name):
    with TemporaryDirectory() as folder:
        fleet = FitFleet(folder=Path(folder), runtimes=(*RUNTIMES, FOLLOW_UPS))
        fleet.start_fit(timeout_s=300.0)
        while fleet.experiment("e").fit.trees < 1:
            fleet.run_sums()
        shutil.copytree(Path(folder, "spool", "e:0001"), FOLDER / name / "spool")
    states = json.dumps(dump(CoordinatorCore, fleet.states), indent=1)
    (FOLDER / name / "states.json").write_text(states + "\n")


if __name__ == "__main__":
    record(sys.argv[1])
