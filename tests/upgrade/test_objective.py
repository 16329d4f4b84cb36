"""A stored experiment keeps its objective and scores, and a stored version its verdict.

``python -m tests.upgrade.test_objective 1`` records both.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.coordinator.core.handle import CoordinatorCore
from roost.model_server.core.handle import ModelServerCore
from roost.model_server.core.model_index import best_version

from tests.coordinator.core.test_experiments import connected_world, start_experiment
from tests.coordinator.core.test_objective import PEAKING_SCORES, run_round
from tests.model_server.test_verdicts import announce, train
from tests.model_server.world import CoreHarness
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "objective"


def past_the_peak(scripts):
    world = connected_world()
    start_experiment(world, rounds=9, k_of_n=2, until={"patience": 2})
    for _ in range(4):
        run_round(world, PEAKING_SCORES, scripts=scripts)
    return world


def record():
    server = CoreHarness()
    server.fill(1)
    for number, mse in enumerate([9, 5, 1], start=1):
        train(server, "e", number, mse)
    announce(server, "e", 1, 3)
    states = dump(CoordinatorCore, past_the_peak({"a": "max:dice"}).states)
    return {
        "experiments": [row for row in states if row[0] == "experiment"],
        "versions": [row for row in dump(ModelServerCore, server.states) if row[0] == "version"],
    }


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_scores_still_decide(path):
    """EXP-025, MODEL-022."""
    recording, world = json.loads(path.read_text()), past_the_peak({})
    for kind, id_, state in load(CoordinatorCore, recording["experiments"]):
        world.states.put((kind, id_), state)
    run_round(world, PEAKING_SCORES)
    assert (world.experiment("e").state, world.experiment("e").result.best.round) == (
        "completed",
        2,
    )
    versions = [version for *_, version in load(ModelServerCore, recording["versions"])]
    assert best_version(versions).version == 1


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
