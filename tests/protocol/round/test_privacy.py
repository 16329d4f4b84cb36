"""What was spent, as files and people are told it."""

import json

import pytest
from roost.protocol.round.formats.model import ModelFormat
from roost.protocol.round.formats.model_label import ModelLabel, read_label, with_label
from roost.protocol.round.formats.update import is_private, parse_evaluation
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.privacy import (
    MAX_MECHANISMS,
    Gaussian,
    explain_epsilon,
    format_epsilon,
    merge_mechanisms,
    subtract_mechanisms,
)
from roost.protocol.task import accounting
from roost.wire.refusal import RejectedError

SPENT = compose_spend(merge_mechanisms((1.1, 0.04, 100), (50.0, 1.0, 3)), 1e-5)


@pytest.mark.parametrize("form", ModelFormat)
def test_privacy_spend_round_trips_in_the_label_and_is_not_inherited(form: ModelFormat) -> None:
    """DP-010."""
    said = json.loads(json.dumps(with_label(form, {}, ModelLabel(dp_spent=SPENT))))
    assert read_label(form, said).dp_spent == SPENT
    assert read_label(form, with_label(form, said, ModelLabel())).dp_spent is None
    with pytest.raises(RejectedError, match="invalid model metadata"):
        read_label(form, {"dp_spent": "3"})


def test_dp_sgd_flag_is_not_parsed_as_a_metric() -> None:
    """In Python, `True` is a number (DP-007)."""
    payload = b'{"dp_sgd": true, "accuracy": 0.5, "num_samples": 9}'
    assert parse_evaluation(payload) == {"accuracy": 0.5, "num_samples": 9}
    assert is_private(payload)
    assert not is_private(b'{"dp_sgd": 1, "num_samples": 9}')


def test_merging_excess_mechanisms_never_underestimates_epsilon() -> None:
    """A label holds a limited number of mechanisms."""
    sums = [Gaussian(noise=20 + n / 7, rate=1, steps=n) for n in range(1, 200)]
    found = compose_spend(tuple(sums), 1e-5)
    costs = (accounting.gaussian(each.noise, each.rate, each.steps) for each in sums)
    exact = accounting.epsilon(accounting.compose_costs(costs), 1e-5)
    assert len(found.gaussian) == MAX_MECHANISMS
    assert exact < found.epsilon < 1.1 * exact
    assert compose_spend(merge_mechanisms((1e5, 1.0, 10**9), (1e5, 1.0, 10**9)), 1e-5).epsilon > 1e6


def test_subtracting_mechanisms_never_gives_negative_steps() -> None:
    assert (
        subtract_mechanisms(SPENT.gaussian, merge_mechanisms((50.0, 1.0, 9), (7.0, 1.0, 1)))
        == SPENT.gaussian[:1]
    )


@pytest.mark.parametrize(
    ("epsilon", "text"), [(3.0, "3"), (2.9901, "3"), (3.0001, "3.01"), (1.1, "1.1"), (100.0, "100")]
)
def test_epsilon_is_rounded_up(epsilon: float, text: str) -> None:
    """The printed value must remain an upper bound (DP-014)."""
    assert format_epsilon(epsilon) == text


@pytest.mark.parametrize(
    ("epsilon", "words"),
    [(1, "at most 73.2%"), (3, "at most 95.3%"), (8, "2,981 times"), (50, "too large")],
)
def test_explain_epsilon_states_the_bound_on_guessing(epsilon: float, words: str) -> None:
    """A guess is correct with probability at most e^epsilon / (1 + e^epsilon)."""
    assert words in explain_epsilon(epsilon)
