"""The guest enforces the owner's settings and privacy budget."""

import json

import numpy as np
import pytest
from roost.client_wasm import ANALYSES
from roost.client_wasm.stats_vectors import REAL_DIGITS, WIDE_DIGITS

from scripts.stats_driver import run_query

from .tables import (
    INTERCEPT,
    REFUSED,
    SEX,
    condition,
    counts,
    indicator,
    moments,
    policy_env,
    total,
    write_table,
)

AGE = {"column": "age", "center": 50, "scale": 30}
AGES = {"column": "age", "low": 0, "high": 100, "bins": 2}
LOG_AGE = {"column": "age", "shift": 3, "transform": "log"}
SHIFTED_DOSE = {"column": "dose", "shift": -1}
AGE_IF_SPARSE = {"factors": [{"column": "age"}, condition("sparse", ">=", 0)]}
AGE_IF_DEFINED = {"factors": [{"column": "age", "shift": 96, "transform": "sqrt"}]}
DIED = {"column": "died"}
GLM = {"op": "glm", "family": "binomial", "response": DIED, "terms": [INTERCEPT, AGE]}
COX = {"op": "cox", "time": "days", "event": DIED, "terms": [AGE]}
CONCORDANCE = {**COX, "op": "concordance", "coefficients": [[1]], "holdout": 0.2}
SURVIVAL = {"op": "survival", "time": AGES, "event": DIED}
WARD = {"column": "ward", "levels": ["large", "small"]}
FOLLOW_UP = {**SURVIVAL, "op": "follow_up", "combine": []}
LOGRANK = {"op": "logrank", "time": "days", "event": DIED, "curves": {**SEX, "levels": []}}


@pytest.fixture(scope="module")
def clinic(tmp_path_factory):
    """100 people with two rows each. Four of them are in the small ward, with 8 rows."""
    person = np.arange(200) // 2
    columns = {
        "age": person,
        "days": person * 37 % 100,
        "sex": np.where(person % 3, "f", "m"),
        "died": person % 2,
        "ward": np.where(person < 4, "small", "large"),
        "rare": np.where(person < 4, 1, 2),
        "dose": np.where(person < 4, person + 1, 0),
        "sparse": np.where(person < 4, person, np.nan),
        "gappy": np.where(person < 1, np.nan, person),
        "unit": np.where(person % 3, np.nan, 1),
    }
    return write_table(tmp_path_factory.mktemp("clinic"), columns, person)


def refusal(folder, query, *settings):
    """Return the reason for which the query is refused, or None if it is answered."""
    outcome = run_query(folder, query, policy_env(*settings))
    if outcome.code == 0:
        assert outcome.outputs == run_query(folder, query).outputs, "a policy changed a number"
        return None
    assert (outcome.code, outcome.outputs) == (REFUSED, {}), outcome.stderr
    return outcome.stderr


@pytest.mark.parametrize(
    ("query", "level"), [(moments("age"), 1), (COX, 1), (LOGRANK, 2), (CONCORDANCE, 4)]
)
def test_a_query_needs_the_level_of_the_first_release_that_answered_it(clinic, query, level):
    """STAT-096."""
    refused = run_query(clinic, query, {"ROOST_PURPOSES": f"trees:9,statistics:{level - 1}"})
    assert (refused.code, refused.outputs) == (REFUSED, {})
    assert refused.stderr.endswith("[needs statistics]\n")
    assert run_query(clinic, query, {"ROOST_PURPOSES": f"statistics:{level}"}).code == 0


def test_statistics_do_not_cover_the_setup_of_trees(clinic):
    """STAT-096."""
    refused = run_query(clinic, {"op": "summary", "cells": 600}, {"ROOST_PURPOSES": "statistics:9"})
    assert (refused.code, refused.stderr.endswith("[needs trees]\n")) == (REFUSED, True)


@pytest.mark.parametrize(
    ("query", "allowed_by"),
    [
        ({"op": "discover", "cells": 4}, " ".join(ANALYSES)),
        (moments("age"), "describe quantiles histogram corr glm km cox"),
        (moments("age", "days"), "describe quantiles corr glm cox"),
        (moments("age", holdout=0.2), "cox"),
        (CONCORDANCE, "cox"),
        ({"op": "moments", "terms": [indicator("age", ">", 50)]}, "glm cox"),
        (counts(SEX), "describe histogram crosstab glm cox"),
        (counts(AGES), "histogram"),
        (counts(by=[AGES]), "histogram"),
        (counts({**AGES, "bins": 201}), ""),
        (counts(AGES, fine=True), "quantiles"),
        (counts(SEX, WARD), "crosstab"),
        (counts(by=[SEX, WARD]), "crosstab"),
        (counts(SEX, AGES), ""),
        ({**moments("age", "days"), "op": "products"}, "corr"),
        (SURVIVAL, "km"),
        (FOLLOW_UP, "km"),
        (LOGRANK, "km"),
        (GLM, "glm"),
        (COX, "cox"),
    ],
)
def test_analysis_allowlist_is_checked_against_the_query_computation(clinic, query, allowed_by):
    """STAT-042."""
    allowed = [name for name in ANALYSES if not refusal(clinic, query, {"analyses": [name]})]
    assert allowed == allowed_by.split()
    assert refusal(clinic, query, {"analyses": list(ANALYSES)}) is None
    assert refusal(clinic, query, {}, {"analyses": []}, {})


@pytest.mark.parametrize(
    "query",
    [
        moments("days"),
        counts(where=[{"any": [condition("age", ">", 0), condition("days", ">", 0)]}]),
        counts(by=[{**AGES, "column": "days"}]),
        {**GLM, "offset": {"column": "days"}},
        {**GLM, "terms": [{"factors": [{"column": "age"}, condition("days", ">", 0)]}]},
        {**SURVIVAL, "curves": {"column": "days", "levels": []}},
        COX,
        LOGRANK,
        {**FOLLOW_UP, "time": {**AGES, "column": "days"}},
    ],
)
def test_column_allowlist_applies_to_every_query_clause(clinic, query):
    """STAT-041."""
    assert "column days is not" in refusal(clinic, query, {}, {"columns": ["age", "died"]})


@pytest.mark.parametrize(
    "settings",
    [
        {"min_cells": 5},
        {"min_cell": "5"},
        {"min_cell": -1},
        {"min_subset": 2.5},
        {"analyses": ["gml"]},
        {"analyses": "glm"},
        {"columns": [1]},
        {"per_device": "no"},
    ],
)
def test_invalid_owner_settings_reject_the_query(clinic, settings):
    """STAT-040."""
    assert "mounts.toml" in refusal(clinic, counts(), settings)


@pytest.mark.parametrize(
    ("setting", "query", "reason"),
    [
        ("min_subset", counts(where=[condition("age", "<", 4)]), "the filter's subset"),
        ("min_cell", counts(where=[condition("age", "<", 4)]), "the filter's subset"),
        ("min_subset", counts(where=[condition("age", ">=", 4)]), "the filter excludes"),
        ("min_subset", counts(by=[WARD]), "a group"),
        ("min_subset", moments("sparse"), "a value of sparse"),
        ("min_subset", counts({**AGES, "column": "sparse"}), "a value of sparse"),
        ("min_subset", {**moments("age", "sparse"), "op": "products"}, "a pair"),
        ("min_subset", {**SURVIVAL, "curves": WARD}, "a survival curve"),
        ("min_subset", {**GLM, "terms": [{"column": "sparse"}]}, "complete rows"),
        ("min_cell", counts(WARD), "a cell of ward"),
        ("min_cell", counts({**WARD, "levels": ["large"]}), "a cell of ward"),
        ("min_cell", moments("rare"), "two values of rare"),
        ("min_cell", moments("dose"), "nonzero rows"),
        ("min_cell", {"op": "moments", "terms": [{"factors": [SHIFTED_DOSE]}]}, "nonzero rows"),
        ("min_subset", moments("age", "sparse", complete=True), "a value of age"),
        ("min_subset", {"op": "moments", "terms": [AGE_IF_SPARSE]}, "a value of sparse"),
        ("min_subset", {"op": "moments", "terms": [AGE_IF_DEFINED]}, "a value of age"),
        ("min_cell", {**moments("age", "rare"), "op": "products"}, "two values of rare"),
        ("min_cell", {**GLM, "terms": [indicator("ward", "==", "small")]}, "condition on ward"),
        ("min_cell", {**GLM, "response": indicator("age", "<", 4)}, "condition on age"),
        (
            "min_cell",
            {**COX, "terms": [{"factors": [{"column": "days"}, condition("age", ">=", 4)]}]},
            "one side of a condition",
        ),
        ("min_cell", {**COX, "event": indicator("age", "<", 4)}, "the model's events"),
        ("min_cell", {**SURVIVAL, "event": indicator("age", "<", 4)}, "events of a time bin"),
        ("min_cell", {**SURVIVAL, "event": indicator("age", ">=", 4)}, "censored rows"),
        ("min_cell", {**FOLLOW_UP, "event": indicator("age", "<", 4)}, "of a time bin"),
        ("min_cell", {**FOLLOW_UP, "event": indicator("age", ">=", 4)}, "of a time bin"),
        ("min_subset", {**FOLLOW_UP, "time": {**AGES, "column": "sparse"}}, "a survival curve"),
        ("min_subset", {**LOGRANK, "curves": WARD}, "a survival curve"),
        ("min_cell", {**LOGRANK, "event": indicator("age", "<", 4)}, "events of a survival curve"),
        ("min_cell", {**LOGRANK, "event": indicator("age", ">=", 4)}, "censored rows"),
        ("min_subset", {"op": "moments", "terms": [{"factors": [LOG_AGE]}]}, "outside its domain"),
    ],
)
def test_thresholds_count_people_not_rows(clinic, setting, query, reason):
    """STAT-043, STAT-044: each query isolates 4 people with 8 rows."""
    assert reason in refusal(clinic, query, {setting: 5}, {setting: 2})
    assert refusal(clinic, query, {setting: 4}) is None


def test_empty_subsets_and_missing_values_do_not_violate_thresholds(clinic):
    """STAT-043, STAT-044, STAT-048."""
    for query in (
        counts(SEX, where=[condition("age", ">", 200)]),
        counts({**AGES, "column": "gappy"}),
        moments("gappy", by=[SEX]),
    ):
        assert refusal(clinic, query, {"min_subset": 10, "min_cell": 5}) is None
    nobody = counts(where=[condition("age", ">", 200)])
    assert "the table has fewer" in refusal(clinic, nobody, {"min_subset": 101})


def test_only_the_owner_can_exempt_fine_bins_from_min_cell(clinic):
    """STAT-045."""
    fine = counts({**AGES, "bins": 100}, fine=True)
    listed = {"min_cell": 5, "analyses": ["quantiles", "histogram"]}
    assert refusal(clinic, fine, listed) is None
    assert "quantiles" in refusal(clinic, fine, listed, {"min_cell": 2})
    assert "a cell of age" in refusal(clinic, counts({**AGES, "bins": 100}), listed)


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ({**GLM, "coefficients": [[0.5, 3]]}, None),
        ({**COX, "coefficients": [[2]]}, None),
        ({**GLM, "family": "gaussian", "coefficients": [[0, 1e6]]}, None),
        ({**GLM, "terms": [AGE] * 33}, None),
        ({**GLM, "terms": [AGE] * 34}, "needs 102 people"),
        ({**GLM, "coefficients": [[0, 11]]}, "too large"),
        ({**GLM, "terms": [{**AGE, "scale": 1e-3}], "coefficients": [[0.01]]}, "too large"),
        ({**GLM, "offset": {**AGE, "scale": 1}}, "too large"),
        ({**COX, "coefficients": [[11]]}, "too large"),
        (
            {
                **GLM,
                "family": "poisson",
                "terms": [{"factors": [{"column": "age", "power": 4}], "scale": 1e8}],
                "coefficients": [[30]],
            },
            "fewer than 3 people",
        ),
    ],
)
def test_models_cannot_single_out_a_person(clinic, query, reason):
    """STAT-046."""
    actual = refusal(clinic, query, {"min_subset": 5})
    assert actual is None if reason is None else reason in actual
    assert refusal(clinic, query, {}) is None


@pytest.mark.parametrize(
    "settings", [None, [], [{}], [{"per_device": False}, {"per_device": True}]]
)
def test_results_per_device_need_consent(clinic, settings):
    """STAT-047."""
    env = {"PROPLET_ID": "a"} | ({} if settings is None else policy_env(*settings))
    assert run_query(clinic, counts(devices=["a", "b"]), env).code == REFUSED


@pytest.mark.parametrize(("op", "scale"), [("moments", 2.0**-155), ("products", 2.0**-27)])
def test_an_overflow_does_not_expose_the_other_devices(tmp_path, op, scale):
    """STAT-022: the scale makes only the device with the larger values overflow."""
    small, large = (
        write_table(tmp_path / str(value), {"x": np.full(10, value)}) for value in (1, 1000)
    )
    query = {"op": op, "terms": [{"column": "x", "scale": scale}] * 2}
    alone, both = total([small], query), total([small, large], query)
    assert (alone.header["overflow"], both.header["overflow"]) == (0, 1)
    last = slice(-REAL_DIGITS, None)
    assert all(a != b for a, b in zip(alone.rest[last], both.rest[last], strict=True))
    assert both.rest != total([small, large], query).rest


def test_the_highest_digit_counts_the_devices_below_a_center(tmp_path):
    """STAT-023: a stated limitation, which the threat model must follow if it changes."""
    folders = [write_table(tmp_path / str(mean), {"x": np.full(10, mean)}) for mean in (1, 2, 9)]
    for center, below in ((0, 0), (1.5, 1), (4, 2)):
        query = {"op": "moments", "terms": [{"column": "x", "center": center}]}
        assert total(folders, query).rest[2:][WIDE_DIGITS - 1] == -below


def noisy(folder, query, env=None):
    outcome = run_query(folder, query, env)
    assert outcome.code == 0, outcome.stderr
    return np.array(outcome.outputs["result"].split(), float)


BOUNDED = {"op": "moments", "terms": [{"column": "age", "low": 20, "high": 60}]}


@pytest.mark.parametrize("max_rows", [1, 2, 3])
def test_private_results_bound_each_persons_contribution(clinic, max_rows):
    """Private results include no header and no count of people (STAT-050, STAT-051)."""
    privacy, rows = {"noise": 0.01, "max_rows": max_rows}, min(max_rows, 2)
    # The secret noise has a standard deviation of at most 0.03, a tenth of the tolerance.
    actual = noisy(clinic, counts(WARD, privacy=privacy))
    np.testing.assert_allclose(actual, np.array([96, 4, 0, 0]) * rows, atol=0.3)
    scaled = (np.clip(np.arange(100), 20, 60) - 40) / 20
    actual = noisy(clinic, {**BOUNDED, "privacy": privacy})
    np.testing.assert_allclose(actual, [100 * rows, scaled.sum() * rows], atol=0.3)


def test_every_count_gets_fresh_noise_with_the_requested_scale(clinic):
    """STAT-050."""
    empty = {"column": "age", "low": 200, "high": 300, "bins": 10_000}
    query = counts(empty, privacy={"noise": 2, "max_rows": 3})
    first, second = noisy(clinic, query)[1:], noisy(clinic, query)[1:]
    assert first.std() == pytest.approx(6, rel=0.05)  # 7 standard errors
    assert abs(np.corrcoef(first, second)[0, 1]) < 0.07  # 7 standard errors


def test_noisy_query_on_a_missing_column_fails(clinic):
    """STAT-054: the names of the columns are outside the guarantee."""
    query = counts({**AGES, "column": "height"}, privacy={"noise": 1, "max_rows": 1})
    outcome = run_query(clinic, query)
    assert (outcome.code, outcome.outputs) == (2, {})


def test_the_cost_is_declared_without_the_data(clinic, tmp_path):
    """STAT-052, BUDGET-010, BUDGET-013."""
    grids = {"op": "counts", "grids": [{"axes": [SEX]}] * 3, "by": [WARD]}
    for query, steps in ((grids, 3), (BOUNDED, 2)):
        private = {**query, "privacy": {"noise": 1.5, "max_rows": 2}}
        asked = run_query(tmp_path / "absent", private, {"ROOST_COST": "ask"})
        assert (asked.code, list(asked.outputs)) == (0, ["cost"])
        cost = json.loads(asked.outputs["cost"])
        assert cost == {"gaussian": [{"noise": 1.5, "rate": 1, "steps": steps}]}
        actual = run_query(clinic, private, {"ROOST_COST": "tell"})
        assert actual.outputs["cost"] == asked.outputs["cost"]


@pytest.mark.parametrize("mode", ["ask", "tell"])
@pytest.mark.parametrize("query", [{"op": "discover", "cells": 4}, counts(), moments("age"), GLM])
def test_a_budget_refuses_queries_without_noise(clinic, query, mode):
    """STAT-053."""
    outcome = run_query(clinic, query, {"ROOST_COST": mode})
    assert (outcome.code, outcome.outputs) == (REFUSED, {})


def test_noisy_query_bypasses_thresholds_only_under_a_privacy_budget(clinic):
    """Without a budget, negligible noise must not bypass the thresholds (STAT-053)."""
    query, env = counts(WARD, privacy={"noise": 0.01}), policy_env({"min_cell": 5})
    assert run_query(clinic, query, env).code == REFUSED
    assert run_query(clinic, query, {**env, "ROOST_COST": "tell"}).code == 0
    env = {**policy_env({"columns": ["age"]}), "ROOST_COST": "ask"}
    assert run_query(clinic, query, env).code == REFUSED


@pytest.mark.parametrize(
    ("changes", "settings", "reason"),
    [
        ({}, {"min_cell": 5}, None),
        ({"holdout": 0.04}, {"min_subset": 5}, "are in the holdout"),
        ({"op": "cox", "holdout": 0.04}, {"min_subset": 5}, "are in the holdout"),
        ({"terms": [{"column": "sparse"}], "holdout": 0.5}, {"min_subset": 5}, "complete rows"),
        ({"terms": [indicator("age", "<", 10)]}, {"min_subset": 5}, "whose risk is not tied"),
        ({"event": indicator("age", "<", 10)}, {"min_cell": 5}, "the held-out events"),
        ({"event": indicator("age", ">=", 10)}, {"min_cell": 5}, "the held-out censored rows"),
        ({"strata": [WARD], "holdout": 0.5}, {"min_subset": 5}, "rows of a stratum"),
    ],
)
def test_the_thresholds_apply_to_a_holdout_and_its_pairs(clinic, changes, settings, reason):
    """STAT-084, STAT-085."""
    message = refusal(clinic, CONCORDANCE | changes, settings)
    assert message is None if reason is None else reason in message


@pytest.mark.parametrize("op", ["moments", "cox"])
def test_a_sum_of_the_fitted_rows_checks_the_held_out_cells(clinic, op):
    """STAT-084: ages below 16 have enough fitted people, but not enough held-out ones."""
    query = {"op": op} if op == "moments" else {**COX, "coefficients": [[0]]}
    query |= {"terms": [indicator("age", "<", 16)]}
    assert refusal(clinic, query, {"min_cell": 5}) is None
    assert "one side of a condition" in refusal(clinic, query | {"holdout": 0.2}, {"min_cell": 5})


def test_held_out_rows_without_a_stratum_do_not_fill_a_cell(clinic):
    """STAT-084: ages below 48 have enough held-out people, but too few of them have a unit."""
    query = {**COX, "coefficients": [[0]], "terms": [indicator("age", "<", 48)], "holdout": 0.2}
    strata = {"strata": [{"column": "unit", "levels": ["1"]}]}
    assert refusal(clinic, query, {"min_cell": 5}) is None
    assert refusal(clinic, query | strata, {"min_cell": 5})
