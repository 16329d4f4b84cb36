"""A stored protection and its proposals are still enforced.

``python -m tests.upgrade.test_protection 1`` records them.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.model_server.core.handle import ModelServerCore

from tests.model_server.test_protection import list_proposers, send, with_proposals
from tests.model_server.world import CoreHarness
from tests.support.audit import ADA
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "protection"


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_a_recorded_protection_is_enforced(path):
    """MODEL-104, WIRE-045."""
    server = CoreHarness(connected=False)
    for kind, id_, state in load(ModelServerCore, json.loads(path.read_text())):
        server.states.put((kind, id_), state)
    server.connect()
    assert list_proposers(server) == [None, None, "ada", "ada", None]
    assert "protected" in send(server, "promote", ADA)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    rows = dump(ModelServerCore, with_proposals().states)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(rows, indent=1) + "\n")
