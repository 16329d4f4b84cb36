"""The noise that is chosen for an epsilon."""

from dataclasses import replace
from typing import Any

import pytest
from roost.client.errors import UsageError
from roost.client.requests.defaults import check_options
from roost.client.training_requests import parse_request
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.planning import dp_calibration
from roost.protocol.round.privacy import dp_sgd_of, merge_mechanisms

MNIST = dp_calibration.PrivacyTarget(
    3.0, rounds=40, measures_last=True, devices=5, parameters=50_890
)


@pytest.mark.parametrize(
    ("wish", "rows", "rounds"),
    [
        (MNIST, 12_000, 41),
        (replace(MNIST, epsilon=0.1, measurings=8, measures_last=False), 1e6, 48),
        (replace(MNIST, epsilon=8, before=merge_mechanisms((1.0, 0.01, 1000))), 12_000, 41),
        (MNIST, 300, 40),  # nothing is held out, so no round measures
        (dp_calibration.PrivacyTarget(1.0, delta=1e-8, rounds=100_000), 1, 100_000),
    ],
)
def test_calibration_spends_nearly_all_of_epsilon_and_never_more(
    wish: dp_calibration.PrivacyTarget, rows: float, rounds: int
) -> None:
    """DP-010."""
    dp_sgd = dp_sgd_of(dp_calibration.calibrate(wish, rows).hyperparams)
    assert dp_sgd is not None
    counted = compose_spend((*wish.before, *dp_sgd.mechanisms(rounds)), dp_sgd.delta)
    assert 0.98 * wish.epsilon < counted.epsilon <= wish.epsilon


@pytest.mark.extra
def test_epsilon_agrees_with_the_dp_accounting_library() -> None:
    """The result is within 3% of the RDP accountant and above the PLD accountant."""
    theirs = pytest.importorskip("dp_accounting")
    sums = dp_calibration.calibrate(MNIST, 12_000).dp_sgd.mechanisms(41)
    renyi, tightest = theirs.rdp.RdpAccountant(), theirs.pld.PLDAccountant()
    for each in sums:
        event = theirs.PoissonSampledDpEvent(each.rate, theirs.GaussianDpEvent(each.noise))
        renyi.compose(event, each.steps)
        tightest.compose(event, each.steps)
    ours = compose_spend(sums, 1e-5).epsilon
    assert tightest.get_epsilon(1e-5) < ours == pytest.approx(renyi.get_epsilon(1e-5), rel=0.03)


def test_small_dataset_is_flagged_as_too_noisy() -> None:
    """More devices and a larger epsilon help."""
    assert not dp_calibration.calibrate(MNIST, 12_000).is_too_noisy
    few = dp_calibration.calibrate(MNIST, 300)
    assert few.is_too_noisy
    for better in (replace(MNIST, devices=50), replace(MNIST, epsilon=8)):
        assert dp_calibration.calibrate(better, 300).accuracy_points_lost < few.accuracy_points_lost


def test_calibration_keeps_explicit_hyperparameters() -> None:
    """A script keeps its own learning rate."""
    said = {"batch_size": 600, "epochs": 2, "lr": 0.5, "dp_sgd": {"clip": 2}, "dataset": "x"}
    plan = dp_calibration.calibrate(replace(MNIST, hyperparams=said), 12_000)
    assert (plan.dp_sgd.rate, plan.dp_sgd.steps, plan.dp_sgd.clip) == (0.05, 40, 2)
    assert (plan.hyperparams["lr"], plan.hyperparams["dataset"]) == (0.5, "x")
    assert list(dp_calibration.calibrate(replace(MNIST, parameters=None), 300).hyperparams) == [
        "dp_sgd"
    ]


@pytest.mark.parametrize(
    ("order", "words"),
    [
        ({"epsilon": "3"}, "epsilon must be a number from 0.1 to 100"),
        ({"epsilon": True}, "epsilon must be a number"),
        ({"epsilon": float("nan")}, "epsilon must be a number"),
        ({"hyperparams": {"dp_sgd": []}}, "only its clip and delta"),
        ({"hyperparams": {"dp_sgd": {"noise": 0.1}}}, "only its clip and delta"),
        ({"hyperparams": {"dp_sgd": {"delta": 0.5}}}, "delta must be a number"),
        ({"hyperparams": {"batch_size": 0}}, "batch_size must be a number"),
    ],
)
def test_invalid_or_conflicting_epsilon_request_is_rejected(
    order: dict[str, Any], words: str
) -> None:
    """DP-008."""
    with pytest.raises(UsageError, match=words):
        check_options(None, parse_request("round", {"epsilon": 3, **order}), frozenset())


def test_adamw_keeps_its_own_default_learning_rate() -> None:
    """The rate for clipped SGD is about a thousand times too high for AdamW."""
    adamw = replace(MNIST, hyperparams={"optimizer": "adamw"})
    assert "lr" in dp_calibration.calibrate(MNIST, 12_000).hyperparams
    assert "lr" not in dp_calibration.calibrate(adamw, 12_000).hyperparams
