"""A forecast's objective, its promotion, and the warning when the last value is as good."""

import pytest
from roost.cli.rounds.progress import format_evaluation
from roost.dashboard.core.majority_class_baseline import describe_baseline_accuracy

from tests.coordinator.core.test_pooling import run_experiment
from tests.coordinator.core.test_promotion import start_site

LOSSES = [0.9, 0.5, 0.7, 0.8]


def warnings(state):
    return [notice.text for notice in state.notices if notice.code == "last_value"]


def finish(errors, **extra):
    def reply(version, _):
        means = {"loss": LOSSES[version], "forecast_mae": errors[version], "last_value_mae": 12}
        return means | extra, {}

    return run_experiment(reply, rounds=3).experiment("e")


def test_a_collected_forecast_is_ranked_by_its_error_and_an_imported_one_as_released():
    """A forecast is ranked by `forecast_mae`, unless it reports a plain `mae` (SERIES-013)."""
    collected, imported = finish([12, 11, 9, 10]), finish([12, 11, 9, 10], mae=0.3)
    assert (collected.result.objective, collected.result.best.round) == ("min:forecast_mae", 2)
    assert (imported.result.objective, imported.result.best.round) == ("min:loss", 1)
    assert not warnings(collected) + warnings(imported)


def test_a_forecast_that_never_beats_the_last_value_gets_a_warning():
    """The warning compares the best error with that of repeating the last value (NOTICE-008)."""
    (text,) = warnings(finish([12, 30, 13, 14]))
    assert "is off by 12 on average, no better than 12 for repeating the last value. " in text


@pytest.mark.parametrize(("error", "verdict"), [(9, "against"), (30, "no better than")])
def test_a_promotion_compares_a_forecast_with_the_last_value(error, verdict):
    """The decision cites both errors, and a worse forecast warns (SERIES-013, NOTICE-008)."""
    site = start_site()
    metrics = {"loss": 1, "forecast_mae": error, "last_value_mae": 12}
    while site.decision is None:
        site.step(a=metrics, b=metrics)
    phrase = f"off by {error} on average, {verdict} 12 for repeating the last value"
    assert f"was promoted: forecast_mae {error} against {error} for " in site.decision.text
    assert site.decision.text.endswith(phrase)
    assert not site.experiment("e").state.final
    assert len(warnings(site.experiment("e"))) == (error > 12)
    assert describe_baseline_accuracy(metrics) == f" The forecast is {phrase}."
    assert f"forecast_mae {error} (last value 12), loss 1" in format_evaluation(metrics)
