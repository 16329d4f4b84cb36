"""A stored problem keeps its start time, and is not alerted again.

``python -m tests.upgrade.test_problems 1`` records a manager with a failing schedule.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.manager.core.handle import ManagerCore

from tests.manager.core.test_problems import start_site
from tests.manager.world import IMAGE

from .test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "problems"


def record():
    site = start_site()
    site.schedule(cron="1 1 * * *", zone="UTC", task={"image": IMAGE, "proplets": "all"})
    site.run(700)
    states = [state for state in dump(ManagerCore, site) if state[0] in ("schedule", "problems")]
    return {"at": site.at, "states": states}


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_a_stored_problem_is_republished_without_another_alert(path):
    recording, site = json.loads(path.read_text()), start_site()
    site.at = recording["at"]
    for kind, id_, state in load(ManagerCore, recording["states"]):
        site.states.setdefault(kind, {})[id_] = state
    site.restart()
    site.connect()
    site.run(700)
    assert [(p.title, p.since) for p in site.problems] == [
        ("schedule job", "2026-01-10T01:01:00+00:00")
    ]
    assert site.alerts == []


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
