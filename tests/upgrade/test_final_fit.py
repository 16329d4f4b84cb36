"""A stored experiment resumes between a detector's final fit and its promotion.

``python -m tests.upgrade.test_final_fit 1`` records it.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.coordinator.core.handle import CoordinatorCore

from tests.coordinator.core.test_refit import compare, score, start_series
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "final_fit"


def awaiting_the_model_server():
    site = start_series()
    site.promotes = False
    compare(site)
    site.step()
    score(site, 2.0, 0.02)
    return site


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_a_recorded_final_fit_is_promoted(path):
    site = awaiting_the_model_server()
    for kind, id_, state in load(CoordinatorCore, json.loads(path.read_text())):
        site.states.put((kind, id_), state)
    site.promotes = True
    site.advance_time(5)
    assert (site.served, site.stored.request.refit) == ([0, 2], ("scales", "final_fit"))
    assert site.decision.candidate.endswith("_v2")
    assert site.decision.text.endswith("it now flags 2% of the newest rows")


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    rows = dump(CoordinatorCore, awaiting_the_model_server().states)
    experiments = [row for row in rows if row[0] == "experiment"]
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(experiments, indent=1) + "\n")
