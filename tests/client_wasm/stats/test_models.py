"""Regression steps, survival tables and model scores equal their definitions on the pooled rows."""

import json
import math

import numpy as np
import pytest
from roost.client_wasm.reference import held_out
from roost.tables import ReadOptions, append_table, encode_table

from scripts.stats_driver import run_query
from tests.client_wasm.runner import Job, random_layers, run
from tests.client_wasm.test_tables import imported, model_for, schema_for

from .tables import (
    INTERCEPT,
    REFUSED,
    SEX,
    Total,
    condition,
    indicator,
    policy_env,
    total,
    write_table,
)

TERMS = [
    {"column": "seen", "center": 1.7e12, "scale": 50},
    {"factors": [{"column": "weight", "transform": "log"}], "center": 4.3},
    indicator("sex", "==", "m"),
    {"factors": [{"column": "age", "shift": 60}, condition("sex", "==", "m")], "scale": 10},
]
COX = {"op": "cox", "time": "days", "event": {"column": "died"}, "terms": TERMS}


def design(columns):
    """Return the matrix of TERMS for the complete rows, and the mask of those rows."""
    male = columns["sex"] == "m"
    x = np.column_stack(
        [
            (columns["seen"] - 1.7e12) / 50,
            np.log(columns["weight"]) - 4.3,
            male,
            (columns["age"] - 60) * male / 10,
        ]
    )
    complete = (columns["sex"] != "") & ~np.isnan(columns["weight"])
    return x[complete], complete


@pytest.mark.parametrize(
    ("family", "response"), [("gaussian", "days"), ("binomial", "died"), ("poisson", "visits")]
)
def test_glm_step_matches_its_definition(fleet, family, response):
    """STAT-035, STAT-036."""
    beta = np.array([0.3, 0.1, -0.4, 0.5, 0.6])
    query = {
        "op": "glm",
        "family": family,
        "response": {"column": response},
        "terms": [INTERCEPT, *TERMS],
        "offset": {"column": "age", "scale": 100},
        "coefficients": [list(beta)],
    }
    x, complete = design(fleet)
    x, y = np.column_stack([np.ones(len(x)), x]), fleet[response][complete]
    eta = x @ beta + fleet["age"][complete] / 100
    if family == "gaussian":
        mean, variance, deviance, likelihood = eta, np.ones(len(y)), ((y - eta) ** 2).sum(), 0
    elif family == "binomial":
        mean = 1 / (1 + np.exp(-eta))
        variance, likelihood = mean * (1 - mean), np.log(np.where(y, mean, 1 - mean)).sum()
        deviance = -2 * likelihood
    else:
        mean = variance = np.exp(eta)
        deviance = 2 * (y * np.log(np.maximum(y, 1) / mean) - y + mean).sum()
        likelihood = (y * eta - mean).sum() - sum(map(math.lgamma, y + 1))
    result = total(fleet.folders, query)
    assert result.take(2) == [len(y), len(y)]
    pearson = ((y - mean) ** 2 / variance).sum()
    np.testing.assert_allclose(result.reals(3), [deviance, pearson, likelihood], rtol=1e-10)
    score, information = result.newton_step(5)
    np.testing.assert_allclose(score, x.T @ (y - mean), rtol=1e-9)
    np.testing.assert_allclose(information, x.T * variance @ x, rtol=1e-9)
    assert result.rest == []


def test_each_device_and_group_has_its_own_coefficients(tmp_path):
    """STAT-035."""
    folder = write_table(tmp_path, {"y": [0, 0], "sex": ["f", "m"]})
    query = {
        "op": "glm",
        "family": "gaussian",
        "response": {"column": "y"},
        "terms": [INTERCEPT],
        "by": [SEX],
        "devices": ["a", "b"],
        "coefficients": [[1], [2], [3], [4], [5], [6]],
    }
    outcome = run_query(folder, query, {**policy_env({"per_device": True}), "PROPLET_ID": "b"})
    numbers = [int(number) for number in outcome.outputs["result"].split()]
    result = Total(numbers[len(numbers) // 2 :])
    assert [(result.take(2), result.reals(5))[1][0] for _ in range(3)] == [16, 25, 0]


def efron(x, time, event, beta):
    """Return one stratum's log partial likelihood, score and information, from the definition."""
    risk = np.exp(x @ beta)
    likelihood, score, information = (x @ beta)[event].sum(), x[event].sum(0), 0
    for moment in np.unique(time[event]):
        tied = event & (time == moment)
        for k in range(tied.sum()):
            weight = risk * ((time >= moment) - tied * k / tied.sum())
            mean = weight @ x / weight.sum()
            likelihood, score = likelihood - np.log(weight.sum()), score - mean
            information += (x - mean).T * weight @ (x - mean) / weight.sum()
    return likelihood, score, information


@pytest.mark.parametrize("step", [None, 7])
def test_cox_step_matches_efron_stratified_by_device_and_group(fleet, step):
    """STAT-037."""
    betas = np.array([[0.1, -0.3, 0.4, 0.5], [0.2, 0.1, -0.2, 0.3], [0, 0, 0, 0]])
    by = {"column": "age", "edges": [0, 60]}
    query = {**COX, "by": [by], "coefficients": betas[[2, 0, 1]].tolist()}
    result = total(fleet.folders[1:], query | ({"time_step": step} if step else {}))
    assert not any(result.take(4 + 4 * 15))
    for is_old, beta in enumerate(betas[:2]):
        parts, events = [], 0
        for site in fleet.sites[1:]:
            x, complete = design(site)
            rows = (site["age"][complete] > 60) == is_old
            time, event = site["days"][complete][rows], site["died"][complete][rows] == 1
            parts.append(efron(x[rows], np.ceil(time / (step or 1)), event, beta))
            events += event.sum()
        assert result.take(4)[3] == events
        actual = (result.reals(1)[0], *result.newton_step(4))
        for value, expected in zip(actual, zip(*parts, strict=True), strict=True):
            np.testing.assert_allclose(value, sum(expected), rtol=1e-9)


def test_cox_limits_the_distinct_times(tmp_path):
    """STAT-037."""
    folder = write_table(tmp_path, {"days": np.arange(50_001), "died": np.ones(50_001)})
    query = {**COX, "terms": [{"column": "died"}]}
    assert "more than 50000 distinct times" in run_query(folder, query).stderr
    assert run_query(folder, {**query, "time_step": 2}).code == 0


def test_survival_table_censors_late_times(fleet):
    """STAT-035."""
    time = {"column": "days", "low": 0, "high": 60, "bins": 6, "closed": "right"}
    query = {"op": "survival", "time": time, "event": {"column": "died"}, "curves": SEX}
    table = np.array(total(fleet.folders, query).rest).reshape(8, 3, 4)
    bins = np.minimum(np.ceil(fleet["days"] / 10), 6).astype(int)
    died = (fleet["died"] == 1) & (fleet["days"] <= 60)
    for curve, sex in enumerate("fm"):
        for column, rows in ((1, died), (3, ~died)):
            expected = np.bincount(bins[rows & (fleet["sex"] == sex)], minlength=8)
            assert list(table[:, curve, column]) == list(expected)


def test_invalid_responses_are_counted_as_undefined(fleet):
    """STAT-021."""
    invalid = (fleet["visits"] > 1).sum()
    glm = {"op": "glm", "family": "binomial", "response": {"column": "visits"}}
    assert total(fleet.folders, {**glm, "terms": [INTERCEPT]}).header["undefined"] == invalid
    cox = {**COX, "event": {"column": "visits"}, "terms": [{"column": "age"}]}
    assert total(fleet.folders, cox).header["undefined"] == invalid


@pytest.fixture(scope="module")
def classifier(tmp_path_factory):
    """Return an imported table's folder and files, a model, and each row's probabilities."""
    root, random = tmp_path_factory.mktemp("scores"), np.random.default_rng(0)
    lines = [
        f"{random.normal():.3f},{random.choice(['red', 'blue', ''])},{random.choice(list('abc'))}\n"
        for _ in range(1500)
    ]
    files = imported(root, "size,colour,kind\n" + "".join(lines))
    schema, layers = schema_for(files), random_layers([3, 5, 3], seed=1)
    _, blocks = encode_table(root / "t.csv", schema, ReadOptions())
    x = np.hstack([inputs for _, inputs in blocks]).T
    hidden = np.maximum(x @ layers[0].weight.T + layers[0].bias, 0)
    odds = np.exp(hidden @ layers[1].weight.T + layers[1].bias)
    labels = np.array(["abc".index(line[-2]) for line in lines])
    return root / "data", files, model_for(schema, layers), odds / odds.sum(1)[:, None], labels


@pytest.mark.parametrize(
    ("options", "rows", "positive"),
    [
        ({}, held_out(1500, 0.1), 2),
        ({"holdout": 0.3, "positive": "A"}, held_out(1500, 0.3), 0),
        ({"rows": "all"}, range(1500), 2),
    ],
)
def test_scores_match_the_reference_network(classifier, options, rows, positive):
    """STAT-038."""
    folder, _, model, probabilities, labels = classifier
    score, y = probabilities[list(rows), positive], labels[list(rows)] == positive
    result = total([folder], {"op": "scores", "bins": 20, **options}, model=model)
    assert result.take(2) == [len(y), len(y)]
    errors = [((score - y) ** 2).sum(), -np.log(np.where(y, score, 1 - score)).sum()]
    np.testing.assert_allclose(result.reals(2), errors, rtol=1e-6)
    for index in range(20):
        inside = (score * 20).astype(int) == index
        assert result.take(4)[1:] == [inside.sum(), (inside & y).sum(), (inside & ~y).sum()]
        assert result.reals(1)[0] == pytest.approx(score[inside].sum(), rel=1e-6)


@pytest.mark.parametrize("first", [1500, 700], ids=["imported", "appended"])
def test_scores_use_the_people_that_training_holds_out(tmp_path, first):
    """The table has an id column and unlabeled rows, which only the analysis reads (STAT-038)."""
    random = np.random.default_rng(0)
    lines = [
        f"p{random.integers(400)},{random.normal():.3f},{random.choice(['no', 'yes', ''])}\n"
        for _ in range(1500)
    ]
    files = imported(tmp_path, "person,size,kind\n" + "".join(lines[:first]), id="person")
    if lines[first:]:
        (tmp_path / "t.csv").write_text("person,size,kind\n" + "".join(lines[first:]))
        append_table(tmp_path / "t.csv", tmp_path / "data")
        files = {f"train/{file.name}": file.read_bytes() for file in (tmp_path / "data").iterdir()}
    model = model_for(schema_for(files), random_layers([1, 4, 2], seed=1))
    evaluation = run(Job(model, files, argv=["evaluate", "held_out"]))
    expected = json.loads(evaluation.files["metrics.json"])
    result = total([tmp_path / "data"], {"op": "scores", "bins": 1}, model=model)
    (people, rows), (_, log_loss) = result.take(2), result.reals(2)
    assert people < rows == expected["num_samples"]
    assert log_loss / rows == pytest.approx(expected["loss"], rel=1e-6)


def test_scores_use_the_rows_that_private_training_holds_out(classifier):
    """STAT-038."""
    folder, files, model, *_ = classifier
    dp_sgd = {"noise": 0.01, "rate": 1, "steps": 1, "clip": 1, "count_noise": 0.01}
    job = Job(model, files, {"dp_sgd": dp_sgd}, ["evaluate", "held_out"], input="private_model")
    evaluation = run(job)
    assert evaluation.code == 0, evaluation.stderr
    result = total([folder], {"op": "scores", "bins": 1, "rows": "held_out_private"}, model=model)
    assert result.take(2)[1] == json.loads(evaluation.files["metrics.json"])["num_samples"]


@pytest.mark.parametrize(
    ("settings", "code"),
    [
        ({"columns": ["size", "kind"]}, REFUSED),
        ({"columns": ["size", "colour"]}, REFUSED),
        ({"min_cell": 5}, REFUSED),
        ({"min_cell": 5, "analyses": ["roc"]}, 0),
        ({"min_cell": 90, "analyses": ["roc"]}, REFUSED),
        ({"min_subset": 151}, REFUSED),
    ],
)
def test_scores_obey_the_policy(classifier, settings, code):
    """STAT-041, STAT-043, STAT-044, STAT-045."""
    folder, _, model, *_ = classifier
    query = {"op": "scores", "bins": 1000}
    assert run_query(folder, query, policy_env(settings), model).code == code
