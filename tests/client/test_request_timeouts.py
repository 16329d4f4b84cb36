"""Clients send a timeout, because the binding gives tasks without one a deadline of a day."""

import json

import pytest
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, RoundStart
from roost.wire.message import Message

FIELDS = {
    "model_uri": "fl/models/m_v0",
    "task_wasm_image": "program:train",
    "participants": ["a"],
    "k_of_n": 1,
}


@pytest.mark.parametrize(
    ("kind", "more"),
    [
        (RoundStart, {"round_id": "r"}),
        (EvaluationStart, {"round_id": "r", "measure_on": "held_out"}),
        (ExperimentStart, {"experiment_id": "e", "rounds": 2}),
    ],
)
def test_the_default_timeout_is_sent(kind: type[Message], more: dict[str, object]) -> None:
    """Released proplets remember a limited number of tasks until their deadlines."""
    sent = json.loads(kind.decode(json.dumps(FIELDS | more).encode()).encode())
    assert (sent["timeout_s"], sent.get("deadline_s")) == (300, None)
