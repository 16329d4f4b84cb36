"""`--strategy`, and what a round's outcome says of it."""

from pathlib import Path

import pytest
from roost.cli.request_fields import merge_request_fields
from roost.cli.rounds.progress import format_round_outcome
from roost.client.errors import RoostError, UsageError
from roost.coordinator.core import strategies
from roost.doctor.round_verification import _load_strategy
from roost.protocol.round.messages import RoundComplete, RoundStatus


def test_strategy_option_is_parsed_into_name_and_settings() -> None:
    """The option also replaces strategy settings from a request file."""
    assert merge_request_fields(None, {"strategy": "median"}) == {
        "strategy": "median",
        "strategy_settings": None,
    }
    settings = {"lr": 0.02, "n": 3}
    found = merge_request_fields(None, {"strategy": "fedadam: lr=0.02, n = 3"})
    assert found == {"strategy": "fedadam", "strategy_settings": settings}
    assert merge_request_fields(None, {"strategy": None}) == {}


@pytest.mark.parametrize("text", ["fedadam:", "fedadam:lr", "fedadam:lr=fast", "fedadam:lr=1,"])
def test_malformed_strategy_settings_are_rejected_with_an_example(text: str) -> None:
    with pytest.raises(UsageError, match="such as fedadam:lr="):
        merge_request_fields(None, {"strategy": text})


def test_outcome_shows_the_strategy_its_settings_and_a_state_reset() -> None:
    fields = {"round_id": "r", "outcome": RoundStatus.COMPLETED, "model_topic": "fl/models/m_v1"}
    complete = RoundComplete.model_validate(
        {**fields, "strategy": "fedavgm", "strategy_settings": {"lr": 1.0, "momentum": 0.9}}
    )
    assert format_round_outcome(complete).endswith("aggregated with fedavgm (lr 1, momentum 0.9)")
    complete = RoundComplete.model_validate(
        {**fields, "strategy": "own", "strategy_settings": {}, "strategy_resumed": False}
    )
    assert format_round_outcome(complete).endswith("aggregated with own, with its state reset")


def test_verifying_with_an_unknown_strategy_suggests_roost_strategies(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(strategies, "__path__", [*strategies.__path__])
    outcome = RoundComplete(round_id="r", outcome=RoundStatus.COMPLETED, strategy="verified")
    with pytest.raises(RoostError, match=r"unknown strategy 'verified'.* set ROOST_STRATEGIES"):
        _load_strategy(outcome)
    monkeypatch.setenv("ROOST_STRATEGIES", str(tmp_path / "misspelt"))
    with pytest.raises(
        RoostError, match=r"available: fedadagrad, .*/misspelt contains no strategies"
    ):
        _load_strategy(outcome)
    own = "from roost.coordinator.core.strategies.median import Median as M\nclass Own(M): pass\n"
    (tmp_path / "verified.py").write_text(own)
    monkeypatch.setenv("ROOST_STRATEGIES", str(tmp_path))
    assert _load_strategy(outcome).name == "verified"


def test_a_strategy_name_must_be_lowercase() -> None:
    """The error gives the lowercase spelling instead of the name's pattern."""
    with pytest.raises(UsageError, match="strategy names are lowercase; write 'fedprox'"):
        merge_request_fields(None, {"strategy": "FedProx"})
