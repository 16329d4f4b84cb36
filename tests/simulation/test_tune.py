"""`roost tune`: which settings are tried, dropped and advised."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from xml.etree import ElementTree as ET

import numpy as np
import pytest
from roost.client.errors import UsageError
from roost.client.formatting import chart
from roost.client.state.accuracy_trend import SIGNIFICANT_GAIN, is_significantly_better
from roost.simulation.tuning.ranking import (
    Trial,
    TuningMetric,
    pruning_rounds,
    rank_trials,
    trials_to_prune,
    tuning_advice,
)
from roost.simulation.tuning.search_grid import apply_trial_setting, expand_grid

from tests.support.cli import Roost, RunningRoost
from tests.support.partial_requests import partial_request
from tests.support.tutorial import Page
from tests.support.uv import ROOT

PAGE = Page("../guides/training/tuning.md")
ACCURACY = TuningMetric("accuracy", 400)


def tried(*values: float, ended: str | None = None, **setting: str) -> Trial:
    """A setting with one seed."""
    return Trial(setting, [dict(enumerate(values, 1))], ended)


def test_grid_has_each_combination_once() -> None:
    """Commas in a strategy's settings do not separate values."""
    found = expand_grid(["strategy=fedavg, fedadam:lr=0.02,tau=0.01", "lr=.1,1", "lr=1"], 1)
    assert len(found) == 4
    order = {"hyperparams": {"epochs": 2}, "strategy": "median", "strategy_settings": {"a": 1}}
    assert apply_trial_setting(partial_request(order), found[0]).fields == {
        "hyperparams": {"epochs": 2, "lr": 0.1},
        "strategy": "fedavg",
    }
    assert apply_trial_setting(partial_request(order), found[3], 2).fields == {
        "hyperparams": {"epochs": 2, "lr": 1, "seed": 2},
        "strategy": "fedadam",
        "strategy_settings": {"lr": 0.02, "tau": 0.01},
    }


@pytest.mark.parametrize(
    ("varied", "seeds", "said"),
    [("lr", 1, "NAME=A,B"), ("lr=1,,2", 1, "NAME=A,B"), ("seed=1,2", 1, "--seeds"),
     ("lr=1,2,3,4,5", 5, "25 runs")],
)  # fmt: skip
def test_invalid_vary_option_is_rejected(varied: str, seeds: int, said: str) -> None:
    with pytest.raises(UsageError, match=said):
        expand_grid([varied], seeds)


def test_only_significantly_worse_bottom_half_trials_are_pruned() -> None:
    """The best trial of each strategy is never pruned."""
    close = [tried(0.9 - n / 200, lr=str(n)) for n in range(4)]
    assert trials_to_prune(close, ACCURACY) == []
    apart = [tried(0.9 - n / 10, lr=str(n)) for n in range(5)]
    assert trials_to_prune(apart[::-1], ACCURACY) == apart[3:]
    slow = tried(0.1, strategy="fedavgm")
    assert trials_to_prune([tried(0.9, strategy="fedavg"), slow], ACCURACY) == []
    assert [pruning_rounds(rounds) for rounds in (3, 4, 10, 40)] == [[], [2], [2, 5], [10, 20]]


def test_high_variance_across_seeds_prevents_pruning() -> None:
    best = Trial({"lr": "1"}, [{1: 0.9}] * 3)
    steady, shaky = (
        Trial({"lr": "2"}, [{1: 0.8 + n * by} for n in (-1, 0, 1)]) for by in (0, 0.15)
    )
    assert trials_to_prune([best, steady], ACCURACY) == [steady]
    assert trials_to_prune([best, shaky], ACCURACY) == []
    assert "and 3 seeds are too few to distinguish it from lr=2" in "".join(
        tuning_advice([best, shaky], ACCURACY, 1)
    )


@pytest.mark.parametrize("samples", [30, 150, 2000])
@pytest.mark.parametrize("name", ["accuracy", "loss"])
def test_false_positive_rate_for_equal_settings_is_about_5_percent(name: str, samples: int) -> None:
    """The dashboard reaches the same verdict for each pair."""
    rng, measure, apart = np.random.default_rng(1), TuningMetric(name, samples), 0
    drawn = (
        rng.chisquare(samples, (1500, 2))
        if name == "loss"
        else rng.binomial(samples, 0.8, (1500, 2))
    )
    for pair in (drawn / samples).tolist():
        worse, better = sorted(pair, key=measure.score)
        is_sure = tried(worse).is_significantly_worse(tried(better), measure)
        told = ({name: each, "num_samples": samples} for each in (better, worse))
        assert is_sure == is_significantly_better(*told, name)
        apart += is_sure
    assert 0.02 < apart / len(drawn) < 0.06


def test_dashboard_script_uses_the_same_significance_threshold() -> None:
    script = (ROOT / "web/dashboard/src/learning/axes.js").read_text()
    factor = re.search(r"const SIGNIFICANT_ERRORS = (\S+) \* Math.SQRT2;", script)
    assert factor is not None
    assert float(factor[1]) * 2**0.5 == pytest.approx(SIGNIFICANT_GAIN)


def test_lowest_loss_ranks_first_and_pruned_trials_rank_last() -> None:
    high, low, gone = tried(3, 2, lr="a"), tried(3, 1, lr="b"), tried(0.5, lr="c", ended="dropped")
    assert rank_trials([high, gone, low, Trial({})], TuningMetric("loss", 100)) == [low, high, gone]


def test_advice_reports_ties_range_boundaries_and_too_few_rounds() -> None:
    rising = [tried(0.5, 0.7, 0.9, lr="1"), tried(0.5, 0.7, 0.89, lr="0.1"), tried(0.2, lr="0.01")]
    said = "\n".join(tuning_advice(rising, ACCURACY, 3))
    assert "400 held-out samples are too few to distinguish it from lr=0.1\n" in said
    assert "lr=1 is the largest" in said
    assert "still improving after 3 rounds" in said
    level = [tried(0.2, lr="1"), tried(0.9, 0.9, 0.901, lr="0.1"), tried(0.2, lr="0.01")]
    assert [*tuning_advice(level, ACCURACY, 3)] == []


def test_advice_suggests_a_learning_rate_per_strategy() -> None:
    same = [tried(0.9, strategy="fedavg"), tried(0.5, strategy="fedavgm")]
    assert "--vary lr=" in "".join(tuning_advice(same, ACCURACY, 1))
    each = [
        tried(value, strategy=strategy, lr=lr)
        for value, strategy, lr in [(0.9, "fedavg", "1"), (0.3, "fedavg", "0.1"),
                                    (0.2, "fedavgm", "1"), (0.8, "fedavgm", "0.1")]
    ]  # fmt: skip
    assert "fedavg with lr=1, fedavgm with lr=0.1" in "".join(tuning_advice(each, ACCURACY, 1))
    each[2] = tried(0.79, strategy="fedavgm", lr="1")  # as good, as far as anybody can tell
    assert "own learning rate" not in "".join(tuning_advice(each, ACCURACY, 1))


@pytest.mark.parametrize("values", [(1.0, 1.0), (0.0, 0.0), (0.31, 0.93)])
@pytest.mark.parametrize("are_shares", [True, False])
def test_chart_escapes_names_and_keeps_points_in_bounds(
    values: tuple[float, ...], are_shares: bool
) -> None:
    curves = {"<b>&": [list(enumerate(values, 1))]}
    picture = ET.fromstring(chart.draw("t", curves, are_shares=are_shares))
    assert any((each.text or "").startswith("<b>&: ") for each in picture)
    points = next(each for each in picture if each.tag.endswith("polyline")).attrib["points"]
    assert all(40 <= float(each.split(",")[1]) <= 320 for each in points.split())


@pytest.mark.system
def test_documented_tune_command_finds_the_best_rate_and_prunes_the_worst(
    roost: Roost, running: RunningRoost, tmp_path: Path
) -> None:
    """Tuning leaves the original model unchanged."""
    # The seeds follow from the ID, so a fixed ID makes the ranking reproducible.
    answer = roost(*shlex.split(PAGE.commands["tune"])[1:], "--id", "tune", *running.at, merge=True)
    assert answer.code == 0, answer.out
    PAGE.check("tune", answer.out)
    rows = re.findall(r"(?m)^(0\.\d+) +([\d.]+) +\S+ +(\S+) +(.+)$", answer.out)
    assert [(rate, message) for rate, _, _, message in rows] == [
        ("0.3", "-"), ("0.03", "pruned after round 4"), ("0.003", "pruned after round 2")
    ]  # fmt: skip
    _, accuracy, best, _ = rows[0]
    assert float(accuracy) > 0.85
    assert "To train with it: --set lr=0.3\n" in answer.out
    assert (tmp_path / "tune.svg").read_text().count("<polyline") == 3
    assert roost("model", "pull", "1", "-o", "m", *running.at).code != 0
    assert roost("model", "pull", best, "-o", "m", *running.at).code == 0


@pytest.mark.system
def test_failing_trial_does_not_stop_other_trials(roost: Roost, running: RunningRoost) -> None:
    varied = ("--vary", "lr=0.1,5000", "--seeds", 2, "--rounds", 1)
    good, bad, summary = roost("tune", *varied, "--json", *running.at).json
    assert summary["options"] == """--hyperparams '{"lr": 0.1}'"""
    assert good["least"] < good["best accuracy"] < good["most"]
    assert bad["message"].startswith("failed: invalid hyperparameters")
    assert "1000" in bad["message"]


@pytest.mark.parametrize(
    ("written", "values"),
    [
        ("True,False", [True, False]),
        ("true, FALSE,None,null,none", [True, False, None, None, "none"]),
        ("[64,32],[128]", [[64, 32], [128]]),
        ("(0.9, .99),(0.5,)", [[0.9, 0.99], [0.5]]),
        ("""{'a': True, 'b': [1]},{"a": false}""", [{"a": True, "b": [1]}, {"a": False}]),
        ("""'a,b',"1",relu,it's""", ["a,b", "1", "relu", "it's"]),
        ("1_000,5.,+2,1e-3,-.5", [1000, 5.0, 2, 0.001, -0.5]),
        ("a=1,b=2", ["a=1", "b=2"]),
    ],
)
def test_values_may_be_written_as_in_python_or_json(written: str, values: list[object]) -> None:
    """Commas inside brackets and quotes do not separate values."""
    found = [
        apply_trial_setting(partial_request({}), each).hyperparams["x"]
        for each in expand_grid([f"x={written}"], 1)
    ]
    assert repr(found) == repr(values)


@pytest.mark.parametrize(
    "written", ["[64,32", "64],[32]", "[relu,tanh],[a]", "{1,2}", "1e999,1", "nan,1", "1j"]
)
def test_a_value_that_cannot_be_parsed_is_rejected(written: str) -> None:
    """The value would otherwise reach the script as a string."""
    with pytest.raises(UsageError, match=r"--vary x=.*cannot parse.*\[64,32\]"):
        expand_grid([f"x={written}"], 1)
