"""Experiments that 0.4.0 stored without a phase send the same requests, and can be resumed.

`phases/1.json` holds, for each situation, the coordinator's states and its pending start request.
"""

import json
from pathlib import Path

import pytest
from roost.coordinator.core.experiment.start_requests import build_start_payload
from roost.coordinator.core.handle import CoordinatorCore

from tests.coordinator.core.test_resume import play, resume
from tests.coordinator.fleet import Fleet
from tests.coordinator.world import version
from tests.upgrade.test_waiting_states import load

RECORDED = json.loads((Path(__file__).parent / "phases" / "1.json").read_text())


@pytest.mark.parametrize(
    ("situation", "phase", "status"),
    [
        ("training", "training", "running"),
        ("stopping", "training", "stopping"),
        ("evaluating", "evaluating", "running"),
        ("final", "final evaluation", "completed"),
    ],
)
def test_running_experiment_gets_its_phase_and_repeats_its_request(situation, phase, status):
    """EXP-080, WIRE-045."""
    recorded = RECORDED[situation]
    (experiment,) = (state for *_, state in load(CoordinatorCore, recorded["states"]))
    assert (experiment.phase.name, experiment.status) == (phase, status)
    assert build_start_payload(experiment).decode() == recorded["request"]


def test_failed_experiment_resumes():
    """EXP-081, WIRE-045."""
    fleet = Fleet(versions=[version(0), version(1, publish_id="e:0001")])
    for kind, id_, state in load(CoordinatorCore, RECORDED["failed"]["states"]):
        fleet.states.put((kind, id_), state)
    assert resume(fleet.connect_and_sync("a", "b", "c")) is None
    state = play(fleet, 2).experiment("e")
    assert (state.state, state.rounds_completed, state.rounds_replaced) == ("completed", 3, 1)
