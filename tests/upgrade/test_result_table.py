"""Stored tables of results stay readable, and stored local baselines continue.

``python -m tests.upgrade.test_result_table 1`` records them, and a simulation's `results.json`.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.client.results.record import ExperimentRecord
from roost.client.results.report import render_report
from roost.coordinator.core.handle import CoordinatorCore

from tests.coordinator.core.test_result_table import run_rounds, scores, sites, start_experiment
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "result_table"
KINDS = ("experiment", "results", "work")


def record():
    world = run_rounds(start_experiment(local_baselines=True), until="e:0002.local")
    states = [row for row in dump(CoordinatorCore, world.states) if row[0] in KINDS]
    results = ExperimentRecord(
        state=run_rounds(world).experiment("e"), scores=scores(world), sites=sites(world).values()
    )
    return {"states": states, "results.json": results.model_dump_json(exclude_none=True)}


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_baselines_finish_with_the_recorded_results(path):
    recording = json.loads(path.read_text())
    world = run_rounds(start_experiment(local_baselines=True), until="e:0002.local")
    for kind, id_, state in load(CoordinatorCore, recording["states"]):
        world.states.put((kind, id_), state)
    results = ExperimentRecord.model_validate_json(recording["results.json"])
    assert (*scores(run_rounds(world)),) == results.scores
    for site, recorded in zip(sites(world).values(), results.sites, strict=True):
        assert site.model_dump(include=recorded.model_fields_set) == recorded.model_dump(
            exclude_unset=True
        )
    assert "worse than training alone on 1 of 2 devices: b" in render_report(results)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
