"""A rejected request is not a model that fails to train."""

import pytest
from roost.client.state.read_model import ReadModel
from roost.doctor.round_failures import check_failed_training
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.topics import EXPERIMENT_STATE, ROUND_COMPLETE

from tests.dashboard.messages import retained_message


@pytest.mark.parametrize(
    ("round_id", "reason", "model", "expected"),
    [
        ("r", "malformed", None, []),
        ("r", "bad_policy", "fl/models/m_v0", []),
        ("r", "unknown_model", "fl/models/typo_v0", []),
        ("r", "timed_out", "fl/models/m_v0", ["model m"]),
        ("e:0002", "bad_policy", "fl/models/m_v1", ["model m"]),
    ],
)
def test_rejected_requests_are_not_reported(round_id, reason, model, expected):
    outcome = RoundComplete(
        round_id=round_id,
        outcome=RoundStatus.FAILED,
        reason=reason,
        base_model=model,
        updates=0,
        samples=0,
        duration_s=0.0,
        verdicts={},
    )
    site = ReadModel()
    site.apply(retained_message(ROUND_COMPLETE, outcome, round_id=round_id), 100.0)
    assert [finding.what for finding in check_failed_training(site, 101.0)] == expected


def test_an_experiment_without_an_initial_model_is_reported_under_its_model():
    state = ExperimentState(
        experiment_id="e",
        state=ExperimentStatus.FAILED,
        rounds=1,
        rounds_completed=0,
        rounds_failed=0,
        order={"model_uri": "fl/models/m_v0"},
    )
    site = ReadModel()
    site.apply(retained_message(EXPERIMENT_STATE, state, experiment_id="e"), 100.0)
    assert [finding.what for finding in check_failed_training(site, 101.0)] == ["model m"]
