"""Boosted trees on three devices, as in their guide."""

import re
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
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.slow]
PAGE = Page("../guides/training/trees.md")
GUIDE = PAGE.commands
FEW_TREES = """--hyperparams '{"trees": 3, "depth": 2}'"""


def patients(rows, seed):
    random = np.random.default_rng(seed)
    age, ward = random.integers(20, 90, rows), random.choice(["a", "b", "c"], rows)
    died = random.logistic(size=rows) < 3.0 * (age > 70) + 2 * (ward == "b") - 3
    return pd.DataFrame({"age": age, "ward": ward, "died": np.where(died, "yes", "no")})


@pytest.fixture
def clinics(roost, tmp_path, monkeypatch):
    """Run a site with three tables, and yield a function that runs a command on it."""
    monkeypatch.chdir(tmp_path)
    state = StateDir.at(tmp_path / "state")

    def run(line, code=0):
        result = roost(*shlex.split(line)[1:], "--state", state.root, merge=True)
        assert result.code == code, result
        with (tmp_path / "transcript.txt").open("a") as transcript:
            transcript.write(f"$ {line}\n{result.out}")
        return result.out

    with up(state, "--proplets", 3, "--port", free_port()):
        for number in (1, 2, 3):
            patients(400, number).to_csv("own.csv", index=False)
            run(f"roost data import own.csv --dataset patients --label died --on proplet-{number}")
        yield run


def test_a_short_fit_predicts_the_risk(clinics):
    output = clinics(f"{GUIDE['train']} {FEW_TREES}")
    assert "3 trees, which is the limit" in output
    assert "patients_v1" in output
    assert "--model patients --arch trees`" in output
    new = patients(1000, 0)
    new.drop(columns="died").to_csv("new.csv", index=False)
    clinics("roost model predict new.csv --model patients -o risks.csv")
    assert roc_auc_score(new.died == "yes", pd.read_csv("risks.csv").iloc[:, -1]) > 0.75


def policies(rows, seed):
    random = np.random.default_rng(seed)
    age, years = random.integers(18, 80, rows), random.integers(0, 9, rows) / 8
    claims = random.poisson(years * np.where(age < 30, 2.0, 0.4))
    return pd.DataFrame({"years": years, "age": age, "claims": claims})


def test_a_poisson_fit_predicts_claims_in_proportion_to_the_exposure(clinics):
    for number in (1, 2, 3):
        policies(600, number).to_csv("policies.csv", index=False)
        clinics(f"{GUIDE['claims']} --on proplet-{number}")
    output = clinics(f"{GUIDE['poisson']} --set trees=3 --set depth=1 --set lr=0.8")
    assert "policies predicts claims from age\n" in output
    PAGE.check("poisson", output)
    assert output.count("whose exposure is blank, zero or negative") == 1
    deviances = re.search(r"Poisson deviance (\S+), \d.*loss ([\d.]+)", output, re.DOTALL).groups()
    assert float(deviances[0]) == pytest.approx(float(deviances[1]), rel=2e-3)
    pd.DataFrame({"age": [20, 20, 60], "years": [1, 0.5, 1]}).to_csv("new.csv", index=False)
    clinics("roost model predict new.csv --model policies -o claims.csv")
    assert [*pd.read_csv("claims.csv").iloc[:, -1]] == pytest.approx([2, 1, 0.4], rel=0.25)
    assert "reveals" in clinics("roost model export policies -o m.json --background-data new.csv")
    other = "roost experiment start --dataset policies --set objective=tweedie"
    assert "new --model" in clinics(other, 2)


@pytest.mark.thorough
def test_trees_and_an_mlp_share_a_dataset(clinics):
    # The guide's dataset has other columns, and already has a model with the dataset's name.
    output = re.sub(r"patients(?= predicts|_v)", "patients-trees", clinics(GUIDE["train"]))
    PAGE.check("train", output.replace("died from age, ward", "outcome from age, lactate"))
    assert "patients_v2" in clinics(GUIDE["settings"])
    start = "roost experiment start --dataset patients"
    assert "--arch trees" in clinics("roost round start --dataset patients", 2)
    assert "trees with tuning" in clinics("roost tune --dataset patients --vary lr=0.1,0.2", 2)
    output = clinics(f"{start} --arch mlp --rounds 1")
    assert "patients-mlp_v1" in output
    assert f"`{start} --arch trees`" in output

    two = f"{start} --arch trees --model two --on proplet-1,proplet-2 --id two {FEW_TREES}"
    assert "--sum-of 2" in clinics(two, 2)
    assert "nothing was started" in clinics(f"{two} --sum-of 2 --dry-run")
    assert "two_v1" in clinics(f"{two} --sum-of 2 --test-on proplet-3 --promote")
    assert "3 trees" in clinics("roost experiment show two")

    for name, source in {
        "sample": "--table own.csv --label died",
        "asked": "--dataset patients",
    }.items():
        clinics(f"roost model init --arch trees {source} --model {name}")
        assert f"{name}_v1" in clinics(f"{start} --model {name} --objective max:auc {FEW_TREES}")


@pytest.mark.thorough
def test_refits_of_a_regression_gain_new_categories(clinics, tmp_path):
    """TABLE-078, FIT-030."""

    def give(device, wards, flag=""):
        ward = np.resize(wards, 300)
        cost = np.where(np.isin(ward, ["a", "b"]), 1000, 9000) + np.arange(300) / 2
        pd.DataFrame({"ward": ward, "cost": cost}).to_csv("own.csv", index=False)
        clinics(f"roost data import own.csv --dataset cost --label cost {flag} --on {device}")

    for number in (1, 2, 3):
        give(f"proplet-{number}", ["a", "b"])
    tiny = """--hyperparams '{"trees": 1, "depth": 1}'"""
    start = f"roost experiment start --dataset cost --arch trees {tiny}"
    assert "held-out RMSE" in clinics(start)
    give("proplet-1", ["a", "new"], "--replace")
    output = clinics(start)
    assert "cost_v2 adds the category new to ward" in output
    assert "fits new trees to the current rows" in output
    assert "cost_v4" in clinics("roost model extend --model cost --category ward=manual")
    clinics(f"{start} --id nightly --at '* * * * *' --zone UTC --detach")
    give("proplet-2", ["a", "late"], "--replace")
    client = connect(state=tmp_path / "state")
    words = '["a","b","new","manual","late"]'
    wait_until(lambda: words in client.models.pull("latest", "cost").metadata["schema"])
