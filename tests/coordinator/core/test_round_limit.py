"""The advice to train longer, when the round limit ends an improving experiment (NOTICE-009)."""

from dataclasses import replace

import pytest
from roost.coordinator.core import kinds
from roost.coordinator.core.experiment.round_limit import is_cut_short
from roost.coordinator.core.experiment.state import Ended, ScheduleState
from roost.protocol.round.improvement import _is_improving, find_overshoot, find_setback
from roost.protocol.round.messages import ExperimentStatus

from tests.coordinator.core.test_pooling import run_experiment
from tests.coordinator.core.test_resume import resume

FALLING_LOSSES = [0.70, 0.55, 0.44, 0.36, 0.30, 0.25]


def finish(request=None, **curves):
    """Run an experiment whose versions have these metrics, starting with version 0."""

    def reply(version, _):
        return {name: values[version] for name, values in curves.items()}, {}

    rounds = len(next(iter(curves.values()))) - 1
    return run_experiment(reply, rounds=rounds, **(request or {}))


def advice(world):
    notices = world.experiment("e").notices
    return [notice.text for notice in notices if notice.code == "still_improving"]


def test_a_falling_loss_gets_the_resume_command_although_the_accuracy_is_flat():
    (text,) = advice(finish(loss=FALLING_LOSSES, accuracy=[0.5, *[0.93] * 5]))
    assert text == (
        "the model was still improving when it reached the limit of 5 rounds: its held-out loss "
        "went from 0.36 to 0.25 in the last 2. To train it further, run "
        "`roost experiment resume e --rounds 10`"
    )


@pytest.mark.parametrize(
    ("samples", "losses", "count"), [(10, [0.3, 0.27, 0.24], 1), (10**6, [0.3, 0.295, 0.29], 0)]
)
def test_the_size_of_a_fall_matters_more_than_the_sample_count(samples, losses, count):
    curve = {n: {"loss": loss, "num_samples": samples} for n, loss in enumerate(losses, 1)}
    assert _is_improving(curve, 1, 3, "min:loss") == count


def test_a_declared_objective_decides_instead_of_the_loss():
    rising, request = [0.5, 0.55, 0.6, 0.65, 0.7, 0.75], {"objective": "max:dice"}
    (text,) = advice(finish(request, dice=rising, loss=[0.3] * 6))
    assert "dice went from 0.65 to 0.75" in text
    assert not advice(finish(request, dice=[0.7] * 6, loss=FALLING_LOSSES))


@pytest.mark.parametrize(
    "curves",
    [
        pytest.param({"loss": [0.7, 0.4, 0.3, 0.26, 0.255, 0.25]}, id="plateau"),
        pytest.param({"loss": [0.7, 0.5, 0.251, 0.25]}, id="plateau in the last round"),
        pytest.param({"loss": [0.7, 0.2, 0.3, 0.36, 0.3, 0.25]}, id="an earlier version is better"),
        pytest.param({"loss": [0.7, 0.4, 0.2]}, id="two rounds"),
        pytest.param(
            {"loss": FALLING_LOSSES, "accuracy": [0.5, *[1] * 5]}, id="no errors are left"
        ),
        pytest.param(
            {"loss": FALLING_LOSSES, "accuracy": [0.5, 0.9, 0.9, 0.9, 0.8, 0.7]},
            id="falling accuracy",
        ),
        pytest.param({"other": FALLING_LOSSES}, id="no objective"),
    ],
)
def test_no_advice_without_a_clear_improvement(curves):
    assert not advice(finish(**curves))


@pytest.mark.parametrize("target", [0.4, 0.25])
def test_no_advice_once_a_stopping_criterion_is_met(target):
    assert not advice(finish({"until": {"loss": target}}, loss=FALLING_LOSSES))


def test_only_the_round_limit_of_an_unscheduled_run_without_a_budget_counts():
    experiment = finish(loss=FALLING_LOSSES).states.get(kinds.EXPERIMENT, "e")
    assert is_cut_short(experiment)
    for change in (
        {"schedule": ScheduleState()},
        {"phase": Ended(ExperimentStatus.STOPPED)},
        {"privacy": object()},
    ):
        assert not is_cut_short(replace(experiment, **change))


def test_resuming_withdraws_the_advice():
    world = finish(loss=FALLING_LOSSES)
    assert advice(world)
    assert resume(world, rounds=10) is None
    assert not advice(world)


@pytest.mark.parametrize(
    ("total", "step"),
    [(5, "`--fresh --rounds 10 --set total_rounds=10`"), (10, "resume e"), ("5", "resume e")],
)
def test_the_advice_extends_a_total_that_more_rounds_would_exceed(total, step):
    (text,) = advice(finish({"hyperparams": {"total_rounds": total}}, loss=FALLING_LOSSES))
    assert step in text


def test_a_recovery_shows_an_overshoot_and_a_late_fall_a_setback():
    losses = [2.3, 1.48, 2.31, 3.21, 2.68, 1.86, 1.34]
    accuracies = [0.13, 0.61, 0.7, 0.79, 0.88, 0.85, 0.79]
    curve = {
        number: {"loss": loss, "accuracy": accuracy, "num_samples": 2000}
        for number, (loss, accuracy) in enumerate(zip(losses, accuracies, strict=True))
    }
    text = find_overshoot(curve, "max:accuracy").describe()
    assert text == "its held-out loss went from 1.48 in round 1 to 3.21 in round 3"
    assert find_setback(curve, "max:accuracy", 6).rounds == (4, 6)
    assert find_setback(curve, "min:loss", 6) is None
    assert find_overshoot({0: curve[0], 1: curve[1]}, "min:loss") is None
