"""A stored experiment resumes from each step of its preparation.

``python -m tests.upgrade.test_submissions 1`` records them.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.coordinator.core.handle import CoordinatorCore
from roost.protocol.task.privacy_budgets import Budget

from tests.coordinator.core.test_submission import WEIGHTS_DIGEST, fleet, study_with_new_model
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "submissions"


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
@pytest.mark.parametrize("step", ["approval", "model", "rows"])
def test_recorded_submission_requests_its_next_round(path, step):
    """EXP-060."""
    study = fleet(versions=[]) if step == "model" else fleet()
    for kind, id_, state in load(CoordinatorCore, json.loads(path.read_text())[step]):
        study.states.put((kind, id_), state)
    study.reboot("ready", 60)
    (round_id,) = study.starts
    assert round_id.startswith("rows-" if step == "rows" else "e:0001")


if __name__ == "__main__":
    budgets = {"train": Budget(epsilon=9, delta=1e-5)}
    steps = {
        "approval": fleet().submit(),
        "model": study_with_new_model(server_away=True),
        "rows": fleet().submit(epsilon=2).report("abc", "ready", budget_details=budgets),
    }
    steps["model"].fetched(digest=WEIGHTS_DIGEST)
    rows = {
        step: [row for row in dump(CoordinatorCore, study.states) if row[0] == "experiment"]
        for step, study in steps.items()
    }
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(rows) + "\n")
