"""The descriptions of a running and of a finished fit."""

import pytest
from roost.cli.rounds.progress import format_experiment
from roost.dashboard.core.experiment_results import _progress_text
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.messages import ExperimentState, ExperimentStatus
from roost.protocol.round.model_types.tree_progress import describe_fit_result, describe_rate_result
from roost.protocol.round.objective import check_objective


@pytest.mark.parametrize(
    ("losses", "text"),
    [
        ({}, "choosing the bins"),
        ({"training_loss": 0.25}, "7 of up to 50 trees, training loss 0.25"),
        ({"training_loss": 0.25, "held_out_loss": 0.5}, "7 of up to 50 trees, held-out loss 0.5"),
        (
            {"training_loss": 0.5, "held_out_loss": 0.81, "label_scale": 30_000},
            "7 of up to 50 trees, held-out RMSE 27,000",
        ),
    ],
)
def test_the_command_and_the_dashboard_show_a_running_fit(losses, text):
    state = ExperimentState(
        experiment_id="e", state=ExperimentStatus.RUNNING, rounds=1, rounds_completed=0,
        current_round="e:0001", fit=FitStatus(trees=7, max_trees=50, **losses),
    )  # fmt: skip
    assert format_experiment(state) == f"experiment e: running, 0 of 1 rounds, {text}"
    assert _progress_text(state, None) == f"round 1 of 1 ({text})"
    assert text not in format_experiment(state.model_copy(update={"current_round": "e:0001.last"}))


@pytest.mark.parametrize(
    ("grown", "kept", "reason"),
    [
        (30, 10, "10 trees; stopped early, because 20 more trees did not lower the held-out loss"),
        (50, 45, "45 trees of the limit of 50"),
        (50, 50, "50 trees, which is the limit"),
        (0, 0, "0 trees; no further split"),
    ],
)
def test_a_finished_fit_has_a_stopping_reason(grown, kept, reason):
    fit = FitStatus(trees=grown, best_trees=kept, max_trees=50, stopped_early=grown < 50)
    assert describe_fit_result(fit).startswith(reason)


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"held_out_loss": 0.3}, "held-out Poisson deviance 0.3, 25.00% below that of a constant"),
        ({"training_loss": 0.4, "variance_power": 1.5}, "Tweedie deviance 0.4, no better than a"),
        ({"training_loss": 0.4, "skipped_rows": 2}, "Poisson deviance 0.4, no better than a"),
    ],
)
def test_a_fit_of_rates_is_compared_with_a_constant_rate(fields, text):
    fit = FitStatus(**{"variance_power": 1, "constant_loss": 0.4, **fields})
    assert text in describe_rate_result(fit)[-1]


def test_a_loss_given_as_the_ranking_objective_gets_the_right_option():
    with pytest.raises(ValueError, match="--set objective=count:poisson"):
        check_objective("count:poisson")


def test_the_dashboard_shows_the_result_of_a_finished_fit():
    fit = FitStatus(trees=50, best_trees=45, max_trees=50)
    state = ExperimentState(
        experiment_id="e", state=ExperimentStatus.COMPLETED, rounds=1, rounds_completed=1, fit=fit
    )
    assert _progress_text(state, None) == describe_fit_result(fit)


def test_a_fit_that_is_stopping_is_not_called_stopped():
    state = ExperimentState(
        experiment_id="e", state=ExperimentStatus.STOPPING, rounds=1, rounds_completed=0
    )
    text = format_experiment(state.model_copy(update={"message": "stopped"}))
    assert text == "experiment e: stopping, 0 of 1 rounds"
