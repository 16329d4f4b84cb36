"""A simulation's comparison with pooled training, and its next step (PROG-120, PROG-121)."""

import json
import re
import runpy
import shlex
from pathlib import Path

import numpy as np
import pytest
import roost.train as fl
from roost.client.errors import RoostError, UsageError
from roost.client.results.baselines import PooledComparison
from roost.client.results.report import render_report
from roost.simulation import compare, load_runs, simulate

from tests.support.tutorial import Page

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("in_tmp_path")]

# Each user has a separate weight, so averaging over the devices dilutes its steps.
SCRIPT = """
import os
import numpy as np
import roost.train as fl

users = np.arange(600) % 30
ratings = 1 + users % 5 + np.random.default_rng(0).normal(0, 0.1, 600)
rows = np.stack([users, ratings], axis=1)
train, test = rows[:300], rows[300:]
{partition}
model = dict(w=np.zeros(30))
def evaluate():
    return dict(loss=np.mean((model["w"][test[:, 0].astype(int)] - test[:, 1]) ** 2))
fl.evaluate(evaluate, samples=len(test))
with fl.round(model, samples=len(train)):
    for epoch in range(EPOCHS := int(os.environ.get("EPOCHS", "1"))):
        progress = (epoch + EPOCHS * (fl.round_number() - 1)) / (EPOCHS * {total})
        for user in np.unique(train[:, 0]).astype(int):
            error = train[train[:, 0] == user, 1].mean() - model["w"][user]
            model["w"][user] += {rate} * error
"""
BY_PEOPLE = "train, test = (fl.shard(part, people=part[:, 0]) for part in (train, test))"
PARTITIONS = {
    "people": BY_PEOPLE,
    "labels": "train, test = (fl.shard(p, labels=p[:, 0], alpha=0.1) for p in (train, test))",
    "shared test set": "train = fl.shard(train)",
    "own": "index, count = fl.partition()\ntrain, test = train[index::count], test[index::count]",
}


def write_script(partition=BY_PEOPLE, rate="0.5 * (1 - progress)"):
    total = "fl.total_rounds()" if "progress" in rate else 1
    Path("train.py").write_text(SCRIPT.format(partition=partition, rate=rate, total=total))


def loss_of_original(monkeypatch, epochs):
    with monkeypatch.context() as patch:
        patch.setenv("EPOCHS", str(epochs))
        return runpy.run_path("train.py")["evaluate"]()["loss"]


@pytest.mark.parametrize("partition", PARTITIONS.values(), ids=PARTITIONS)
def test_the_pooled_figure_is_that_of_the_original_script(monkeypatch, partition):
    write_script(partition)
    record = simulate("train.py", devices=2, rounds=2, baselines=True).results()
    assert PooledComparison.of(record).final("pooled") == pytest.approx(
        loss_of_original(monkeypatch, 2)
    )
    assert record.pooled_baseline.note is None


def test_client_sampling_shortens_pooled_training_and_every_view_shows_it(monkeypatch, capsys):
    write_script()
    run = simulate("train.py", devices=4, per_round=2, rounds=4, baselines=True)
    expected = loss_of_original(monkeypatch, 2)
    assert re.search(
        f"federated .*\npooled +loss +{expected:.4g} .*\nalone ", capsys.readouterr().err
    )
    comparison = compare([run])
    assert comparison.rows[0]["pooled"] == pytest.approx(expected)
    assert comparison.rows[0]["alone"] < comparison.rows[0]["mean"]
    for text in (comparison.svg, render_report(run.results())):
        assert f"pooled: {expected:.3g}" in text
        assert "alone: " in text


@pytest.mark.parametrize(
    ("partition", "note", "has_scores"),
    [
        ("train = train[fl.partition()[0] :: 2]", "`files[index::count]`", False),
        ("train, test = np.array_split(fl.shard(rows), 2)", "before `fl.shard`", True),
    ],
    ids=["one file", "late split"],
)
def test_a_comparison_that_is_not_exact_names_the_fix(partition, note, has_scores):
    """The partitions of the test above follow both fixes."""
    write_script(partition)
    pooled = simulate("train.py", devices=2, rounds=1, baselines=True).results().pooled_baseline
    assert note in pooled.note
    assert bool(pooled.scores) == has_scores


@pytest.mark.parametrize("options", [{"devices": 1}, {"epsilon": 3}])
def test_a_comparison_that_cannot_be_made_is_rejected_before_training(options):
    write_script()
    with pytest.raises(UsageError, match="--baselines"):
        simulate("train.py", baselines=True, **options)


def follow(roost, text):
    """Run the one command that a summary gives."""
    (command,) = re.findall(r"run `roost (.*?)`", text)
    result = roost(*shlex.split(command))
    assert result.code == 0, result
    return command, result.out


def final_loss():
    return load_runs()[-1].result["loss"]


def test_a_run_that_still_improves_gives_a_command_that_continues_it(roost):
    write_script(rate="0.5")
    out = roost("try", "--devices", "2", "--rounds", "3", "--no-stay", "train.py").out
    assert "add --baselines" in out
    assert "still improving" in out
    before = final_loss()
    assert "experiment resume" not in render_report(load_runs()[-1].results())
    assert {"--resume", "6"} <= set(follow(roost, out)[0].split())
    assert final_loss() < before / 2


@pytest.mark.parametrize(
    ("rate", "rounds", "advice"),
    [
        ("0.9", 2, "--rounds 4"),
        ("0.9", 3, "--rounds 6"),
        ("0.8 * (progress < 0.3)", 3, "more rounds, run"),
    ],
    ids=["short", "fast", "schedule"],
)
def test_a_large_gap_gets_a_command_that_narrows_it(roost, rate, rounds, advice):
    write_script(rate=rate)
    out = roost("try", "--devices", "3", "--rounds", rounds, "--baselines", "train.py").out
    assert "Federated training is worse than pooled training" in out
    assert advice in out
    before = final_loss()
    follow(roost, out.replace(" --baselines", "").replace(" --resume", ""))
    assert final_loss() < 0.6 * before


def test_the_guides_example_gets_server_momentum_which_narrows_the_gap(roost):
    guide = Page("../guides/training/simulation.md")
    Path("ratings.py").write_text(guide.commands["ratings"])
    out = guide.check("baselines", roost(*guide.commands["baselines"].split()[1:]).out)
    before = final_loss()
    follow(roost, out.replace(" --baselines", ""))
    assert final_loss() < before / 2


def test_a_gap_after_a_plateau_gets_a_search_that_narrows_it(roost):
    write_script(rate="(0.6 if fl.round_number() == 1 else 0.001)")
    out = roost("try", "--devices", "2", "--rounds", "3", "--baselines", "train.py").out
    before = final_loss()
    (command,) = re.findall(r"run `roost (tune .*?)`", out)
    best = roost("tune", "--json", *shlex.split(command)[1:]).out.splitlines()[0]
    assert json.loads(best)["best loss"] < before / 2


@pytest.mark.parametrize(
    ("code", "partition", "is_blamed"),
    [("SCHEDULE_CODE", BY_PEOPLE, True), ("''", BY_PEOPLE, False), ("SCHEDULE_CODE", "", False)],
    ids=["gap", "no code", "no gap"],
)
def test_only_a_gap_is_blamed_on_a_schedule_that_is_wrong(roost, code, partition, is_blamed):
    warning = (
        "from roost.train.schedules.diagnosis import SCHEDULE_CODE\n"
        f"fl.trainer.warn('the learning rate schedule …', {code})"
    )
    write_script(f"{partition or 'fl.partition()'}\n{warning}", rate="0.9")
    if not partition:  # Each device repeats the pooled training, on its share of the samples.
        text = Path("train.py").read_text().replace("len(train))", "300 // fl.partition()[1])")
        Path("train.py").write_text(text)
    out = roost("try", "--devices", "2", "--rounds", "1", "--baselines", "train.py").out
    fix = "Fix the learning rate schedule first, as its warning describes\n"
    assert out.endswith(fix) == is_blamed
    assert ("run `roost" in out) == (code == "''")


def test_more_rounds_come_with_a_larger_total(roost):
    write_script(rate="0.9 * (1 - progress)")
    options = "--devices", "3", "--rounds", "2", "--set", "total_rounds=2"
    out = roost("try", *options, "--baselines", "train.py").out
    before = final_loss()
    command, _ = follow(roost, out.replace(" --baselines", ""))
    assert command == "try --devices 3 --rounds 4 --set total_rounds=4 train.py"
    assert final_loss() < 0.6 * before


@pytest.mark.parametrize(
    ("line", "is_sized"), [("total = fl.total_rounds\ntotal()", True), ("# total_rounds()", False)]
)
def test_only_a_run_whose_devices_used_the_total_restarts_for_more_rounds(capsys, line, is_sized):
    write_script(f"{BY_PEOPLE}\n{line}", rate="0.5")
    for rounds in (1, 2):
        simulate("train.py", devices=1, rounds=rounds, name="run")
    assert ("its schedule is sized" in capsys.readouterr().err) == is_sized


def test_unequal_training_gets_no_verdict_but_a_fair_number_of_rounds(roost):
    write_script(rate="0.9")
    options = "try", "--devices", "3", "--per-round", "1", "--baselines", "--rounds"
    out = roost(*options, "1", "train.py").out
    assert "3 times as much" in out
    assert not re.search("is worse than pooled|run `roost", out)
    rounds = re.search(r"use --rounds (\d+)", out)[1]
    assert "no verdict" not in roost(*options, rounds, "train.py").out


def test_a_better_federated_score_is_no_verdict():
    """A script with fixed steps gives pooled training only one device's work."""
    curves = {"federated": {1: 0.9}, "pooled": {1: 0.5}}
    text = PooledComparison("max:accuracy", curves, 1000).describe()
    assert "`max_steps`" in text
    assert not re.search("better|same number", text)


def test_resuming_trains_a_failed_pooled_baseline_again(monkeypatch):
    def fail(*_):
        raise RoostError("out of memory")

    def pooled():
        run = simulate("train.py", devices=2, rounds=1, baselines=True, name="run")
        return run.results().pooled_baseline

    write_script()
    with monkeypatch.context() as patch:
        patch.setattr("roost.simulation.pooled_baseline.train_rounds", fail)
        assert "out of memory" in pooled().note
    assert pooled().scores


def test_an_unclear_gain_that_narrows_the_gap_gets_more_rounds(roost):
    """The last round gains too little for `still_improving`."""
    write_script(rate="(0.1 if fl.round_number() == 3 else 0.7)")
    out = roost("try", "--devices", "2", "--rounds", "3", "--baselines", "train.py").out
    assert "still narrowing" in out
    before = final_loss()
    follow(roost, out.replace(" --baselines", "").replace(" --resume", ""))
    assert final_loss() < before / 2


def test_an_overshoot_gets_a_comparison_of_strategies_and_the_best_version_is_saved(roost):
    write_script("train = fl.shard(train)", rate="0.9")
    options = "try", "--devices", "1", "--strategy", "fedavgm", "--rounds"
    out = roost(*options, "3", "train.py").out
    assert "is the last version, fl/models/train_v3" in out
    (file,) = re.findall(r"best one with `fl.load\(model, '(.*?)'", out)
    fl.load(model := {"w": np.zeros(30)}, file)
    assert model["w"] == pytest.approx(0.9 * (1 + np.arange(30) % 5), abs=0.15)
    Path("train.py").write_text(SCRIPT.format(partition=BY_PEOPLE, rate="0.9", total=1))
    out = roost(
        "try", "--devices", "2", "--strategy", "fedavgm", "--rounds", "4", "--baselines", "train.py"
    ).out
    assert re.search("(got worse|overshot): its held-out loss .* run `roost tune", out)
