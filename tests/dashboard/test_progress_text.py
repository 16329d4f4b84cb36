"""The progress of a scheduled experiment, as each role sees it."""

import pytest
from roost.dashboard.core.experiment_results import _progress_text
from roost.protocol.round.messages import ExperimentState, ExperimentStatus
from roost.wire.redaction import HIDDEN

DUE = "2026-01-11T02:00:00+01:00"


@pytest.mark.parametrize(
    ("message", "next_round_at", "ending"),
    [
        (None, None, ""),
        (HIDDEN, DUE, f" waiting until {DUE}"),
        (HIDDEN, None, " waiting to start"),
        (f"waiting until {DUE}; skipped one", DUE, f" waiting until {DUE}; skipped one"),
    ],
    ids=["table check", "viewer", "viewer without a time", "operator"],
)
def test_a_waiting_round_shows_no_placeholder(message, next_round_at, ending):
    state = ExperimentState(
        experiment_id="e", state=ExperimentStatus.RUNNING, rounds=365, rounds_completed=2,
        waits=True, message=message, next_round_at=next_round_at,
    )  # fmt: skip
    assert _progress_text(state, None) == f"round 3 of 365{ending}"
