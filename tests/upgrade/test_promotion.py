"""A stored production alias and a pending automatic promotion resume.

``python -m tests.upgrade.test_promotion 1`` records both.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.coordinator.core.handle import CoordinatorCore
from roost.model_server.core.handle import ModelServerCore

from tests.coordinator.core.test_promotion import awaiting_the_model_server
from tests.model_server.test_production import NAME, promote, with_versions
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "promotion"


def record():
    site, server = awaiting_the_model_server(), with_versions()
    promote(server, 0, reason="first")
    promote(server, 1, evidence=site.states.get("experiment", "e").comparison.evidence)
    return {
        "coordinator": [
            row for row in dump(CoordinatorCore, site.states) if row[0] == "experiment"
        ],
        "server": [row for row in dump(ModelServerCore, server.states) if row[0] != "version"],
    }


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_promotions_resume(path):
    recording, site, server = (
        json.loads(path.read_text()),
        awaiting_the_model_server(),
        with_versions(),
    )
    for kind, id_, state in load(CoordinatorCore, recording["coordinator"]):
        site.states.put((kind, id_), state)
    for kind, id_, state in load(ModelServerCore, recording["server"]):
        server.states.put((kind, id_), state)
    site.promotes = True
    site.advance_time(5)
    server.connect()
    assert site.served == [0, 1]
    assert server.index.models[NAME].promotions[-1].evidence == site.decision.evidence


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
