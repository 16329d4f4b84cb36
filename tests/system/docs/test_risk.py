"""The guide to risk prediction, on three devices with a rare outcome (MODEL-122)."""

import shlex

import numpy as np
import pandas as pd
import pytest
from roost.client import connect
from roost.site.state_dir import StateDir
from sklearn.metrics import roc_auc_score

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.tutorial import Page

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
PAGE = Page("../guides/training/risk.md")
GUIDE = PAGE.commands
RISK = "probability of outcome = died"


def patients(rows, seed):
    random = np.random.default_rng(seed)
    age, lactate = random.normal(size=(2, rows))
    died = random.logistic(size=rows) < 0.6 * age + 0.7 * lactate - 4.3
    return pd.DataFrame(
        {
            "age": (60 + 12 * age).round(1),
            "lactate": (5 + lactate).round(2),
            "outcome": np.where(died, "died", "survived"),
        }
    )


def assert_flagged_from(threshold, predictions):
    """Compare inclusively, because the probabilities are rounded."""
    risks = predictions.groupby("predicted outcome")[RISK]
    assert risks.max()["survived"] <= threshold <= risks.min()["died"]


def test_a_rare_outcome_gives_a_risk(roost, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    state = StateDir.at(tmp_path / "state")

    def run(script):
        for line in script.strip().splitlines():
            result = roost(*shlex.split(line)[1:], "--state", state.root)
            assert result.code == 0, result
        return result

    def transcript(step, options=""):
        lines = f"{GUIDE[step].strip()} {options}".splitlines()
        results = [
            roost(*shlex.split(line)[1:], "--state", state.root, merge=True) for line in lines
        ]
        assert not any(result.code for result in results), results
        return "".join(result.out for result in results)

    def result_of(name, options):
        run(f"roost experiment start --id {name} --dataset patients {options}")
        return connect(state=state.root).experiments(name).state().result

    new = patients(4000, 0)
    new.drop(columns="outcome").to_csv("new.csv", index=False)
    died = new.outcome == "died"
    with up(state, "--proplets", 3, "--port", free_port()):
        for number in (1, 2, 3):
            patients(3000, number).to_csv("own.csv", index=False)
            device = f"--on proplet-{number}"
            done = run(f"roost data import own.csv --dataset patients --label outcome {device}")
            assert ("--dataset patients --arch trees`" in done.err) is (number == 3)
        # The seeds follow from the ID, so fixed IDs make the risks reproducible.
        PAGE.check("train", transcript("train", "--id e-risk"))
        assert "all 4,000 rows are predicted as 'survived'" in run(GUIDE["predict"]).err
        PAGE.check("predict", (tmp_path / "risks.csv").read_text())
        risks = pd.read_csv("risks.csv")
        assert risks.columns[-1] == RISK
        assert roc_auc_score(died, risks[RISK]) > 0.7
        assert risks[RISK].mean() == pytest.approx(died.mean(), rel=0.15)
        run(f"{GUIDE['predict'].strip()} --probabilities")
        assert pd.read_csv("risks.csv").iloc[:, -2:].sum(axis=1).round(3).eq(1).all()

        PAGE.check("threshold", transcript("threshold"))
        flagged = pd.read_csv("flagged.csv")
        assert flagged[RISK].equals(risks[RISK])
        assert_flagged_from(0.05, flagged)

        for version, has_threshold in ((10, False), (11, True)):
            assert "has the content" in run(f"roost model rollback {version} --model patients").out
            advice = run(GUIDE["threshold"].splitlines()[1]).err
            assert ("rows are predicted as" not in advice) is has_threshold
        assert "already has that content" in run("roost model rollback 11 --model patients").out

        run(f"{GUIDE['weights'].strip()} --id weighted")
        run(GUIDE["threshold"].splitlines()[1])
        weighted = pd.read_csv("flagged.csv")
        assert weighted[RISK].mean() == pytest.approx(died.mean(), rel=0.3)
        assert_flagged_from(0.05, weighted)

        for version, has_threshold in ((10, False), (11, True)):
            run(f"roost model rollback {version} --model patients")
            advice = run(GUIDE["threshold"].splitlines()[1]).err
            assert ("rows are predicted as" not in advice) is has_threshold

        assert result_of("plain", "--rounds 2").objective == "min:loss"
        summed = result_of("summed", "--rounds 3 --update-type sum --objective max:auc --promote")
        assert summed.best.value > 0.65
        assert "auc" in run("roost model promotions --model patients").out
        tuning = "roost tune --dataset patients --rounds 2 --vary lr=0.01,0.1 --objective max:auc"
        assert "best auc" in run(tuning).out
