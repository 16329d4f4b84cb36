"""What an experiment's summary says about its best version, its epsilon and the baseline."""

import numpy as np
import pytest
from roost.cli.commands import experiment
from roost.cli.commands.models import model_reading
from roost.cli.output import CommandOutput
from roost.cli.rounds.comparison import comparison_rows
from roost.cli.rounds.progress import format_evaluation, format_metrics
from roost.client.state.entity_summaries import RoundResult
from roost.dashboard.core.experiment_results import assess_trend
from roost.dashboard.core.majority_class_baseline import describe_baseline_accuracy
from roost.dashboard.core.model_version_history import VersionRecord
from roost.dashboard.core.rankings import index_ranking
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.messages import (
    CurvePoint,
    ExperimentState,
    ExperimentStatus,
    ModelIndex,
    ModelLine,
    RoundStatus,
)
from roost.protocol.round.metric_aggregation import mean_evaluation
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.privacy import DpSgd, format_epsilon
from roost.train import UsageError, class_shares
from roost.wire.notes import INFO

from tests.support.model_versions import version

DP = DpSgd(noise=2, rate=0.1, steps=50, clip=1, count_noise=30, input="private_model")


@pytest.fixture
def summary(monkeypatch, capsys):
    def show(versions, **state):
        line = ModelLine(latest=versions[-1].version, versions=tuple(versions))
        monkeypatch.setattr(experiment, "_model_history", lambda *_: line)
        state = {"state": ExperimentStatus.COMPLETED, "rounds": 2, "rounds_completed": 1, **state}
        end = ExperimentState(experiment_id="e", model_topic=versions[-1].topic, **state)
        experiment._report_outcome(type("Call", (), {"out": CommandOutput()}), None, end)
        return capsys.readouterr().out

    return show


def scored(accuracy):
    return {"accuracy": accuracy, "num_samples": 100}


@pytest.mark.parametrize(
    "earlier",
    [
        version(1, "old:0001", evaluation=scored(0.9)),
        version(1, "e2:0001", test=scored(0.5)),
        version(1, "a-round", evaluation=scored(0.9)),
    ],
)
def test_best_version_is_chosen_from_this_experiment_only(summary, earlier):
    own = [version(n, f"e:000{n}", evaluation=scored(score)) for n, score in ((2, 0.7), (3, 0.6))]
    text = summary([version(0, "initial", evaluation=scored(0.8)), earlier, *own])
    assert "best version: fl/models/m_v2, accuracy 0.7" in text
    assert "`roost model pull m@2`" in text


def test_summary_has_the_advice_to_train_further(summary):
    """NOTICE-009."""
    notice = Notice.of(NoticeCode.STILL_IMPROVING, "run more rounds", level=INFO)
    assert "\n  run more rounds\n" in summary([version(1, "e:0001")], notices=(notice,))


def test_metrics_with_noise_are_marked(summary):
    """Version 0 has no epsilon, but a private round evaluated it (DP-018)."""
    spent = compose_spend(DP.mechanisms(1), DP.delta)
    versions = [
        version(0, "initial", evaluation=scored(0.1)),
        version(1, "e:0001", parent=0, evaluation=scored(0.8), privacy=spent),
        version(2, "e:0002", parent=1, evaluation=scored(0.7), privacy=spent),
    ]
    assert summary(versions).count("on 100 samples held out (noisy)") == 2
    exact = version(3, "plain", parent=2, evaluation=scored(0.9))
    index = ModelIndex(models={"m": ModelLine(latest=3, versions=(*versions, exact))})
    marked = [
        "(noisy)" in str(model_reading.format_row(row)["measured"])
        for row in model_reading.version_rows(index)
    ]
    assert marked == [True, True, True, False]


def test_unevaluated_experiment_has_no_best_version(summary):
    versions = [version(1, "old:0001", evaluation=scored(0.9)), version(2, "e:0001")]
    assert "best" not in summary(versions)


@pytest.mark.parametrize(
    ("failed", "measured_by", "items"),
    [
        (1, ("e:0001.last",), "{2} with 1 failed round, {3} with 1 evaluation round (e:0001.last)"),
        (0, ("e:0001.test", "e:0001.last"), "{2} with 1 evaluation round (e:0001.last)"),
        (1, (), "{2} with 1 failed round"),
    ],
)
def test_epsilon_beyond_the_last_version_is_itemized(summary, failed, measured_by, items):
    totals = [compose_spend(DP.mechanisms(rounds), DP.delta) for rounds in range(4)]
    text = summary(
        [version(1, "e:0001", privacy=totals[1], measured_by=measured_by)],
        privacy=totals[1 + failed + bool(measured_by)],
        order={"hyperparams": {"dp_sgd": DP.model_dump()}, "participants": ["a"], "test_on": "t"},
    )
    expected = f"epsilon spent: {{1}} up to fl/models/m_v1, {items}\n"
    assert expected.format(*(format_epsilon(total.epsilon) for total in totals)) in text


@pytest.mark.parametrize(
    ("classes", "devices"),
    [(2, [[0] * 9 + [1], [1] * 30]), (4, [[0] * 9 + [1], [2] * 12 + [3] * 8, [0] * 10])],
)
def test_majority_baseline_uses_the_pooled_labels(classes, devices):
    """Each device has a different majority class."""
    mean = mean_evaluation(
        {"accuracy": 0.5, "num_samples": len(labels), **class_shares(labels, classes=classes)}
        for labels in devices
    )
    baseline = np.bincount(np.concatenate(devices)).max() / 40
    assert format_evaluation(mean) == f"accuracy 0.5 (majority class {baseline}) on 40 samples"


def test_labels_that_are_not_class_indices_are_rejected():
    with pytest.raises(UsageError, match="integer labels from 0 to 1"):
        class_shares([1, 2], classes=2)


def test_the_calibration_of_a_rare_first_class_is_shown():
    mean = mean_evaluation(
        [{"mean_probability": 0.96, "positive_label_share": 0.95, "num_samples": 400}]
    )
    assert "0.96 (observed 0.95) (rare class 0.04, observed 0.05)" in format_evaluation(mean)
    assert describe_baseline_accuracy(mean).endswith("For the rare class: 4.0% (observed 5.0%).")


def test_the_terminal_and_the_dashboard_show_the_baseline_and_the_calibration():
    reported = {"accuracy": 0.78, "mean_probability": 0.064, "positive_label_share": 0.226}
    mean = mean_evaluation([{**reported, "num_samples": 400}])
    text = "accuracy 0.78 (majority class 0.774), mean_probability 0.064 (observed 0.226)"
    assert format_evaluation(mean) == f"{text} on 400 samples"
    assert format_metrics(mean).startswith(text)
    point = CurvePoint(round=1, outcome=RoundStatus.COMPLETED, evaluation=mean)
    step = VersionRecord(
        1, "fl/models/m_v1", 1, 0, "e:0001", RoundResult.of(point).evaluation, {}, {}, None, None
    )
    assert assess_trend([step], index_ranking([step]), "after round").detail.endswith(
        "Majority-class baseline: 77.4%. Mean predicted probability: 6.4% (observed 22.6%)."
    )


@pytest.mark.parametrize("prefix", ["", "test "])
def test_a_comparison_of_experiments_shows_the_baseline(prefix):
    end = ExperimentState(
        experiment_id="e", state=ExperimentStatus.COMPLETED, rounds=1, rounds_completed=1, order={}
    )
    row = {"round": 1, "seconds": 1, f"{prefix}accuracy": 0.8, f"{prefix}baseline_accuracy": 0.75}
    assert comparison_rows([(end, [row])])[0]["majority class"] == 0.75
