"""Regressions with an intercept per device, compared with statsmodels and a site factor."""

import json

import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
import statsmodels.formula.api as smf
from roost.client.errors import UsageError
from roost.protocol.task.owner_policy import POLICY_VARIABLE, REFUSED_EXIT_CODE
from roost.stats.errors import FitError

from scripts.stats_driver import run_query
from tests.stats.fleet import DATA, LocalFleet, clinics

pytestmark = [pytest.mark.extra, pytest.mark.filterwarnings("ignore:::statsmodels")]

FAMILIES = [("gaussian", "weight"), ("binomial", "died"), ("poisson", "visits")]


@pytest.fixture(scope="module")
def table():
    """Return patients of whom the sickest clinic gives a useless drug to most."""
    frames = [pd.DataFrame(site).assign(clinic=n) for n, site in enumerate(clinics())]
    frame, random = pd.concat(frames, ignore_index=True), np.random.default_rng(3)
    size, clinic = len(frame), frame.clinic
    died = (random.random(size) < 0.1 + 0.3 * clinic + (frame.age - 60) / 400).astype(int)
    return frame.assign(
        person=frame.index // 2,
        drug=(random.random(size) < 0.15 + 0.35 * clinic).astype(int),
        died=died,
        weight=frame.weight + 5 * clinic,
        visits=frame.visits + 3 * clinic,
        misses=random.integers(1, 20, size),
        w=random.integers(2, 20, size) / 4,
        site=random.choice(["arm", "leg"], size),
        beds=100 + 70 * clinic,
        rare=died * (clinic > 0),
        usual=1 - died * (clinic > 0),
        local=died * (clinic == 2),
        severe=(clinic == 2).astype(int),
        marker=died * 10 + random.random(size).round(2),
    )


@pytest.fixture(scope="module")
def imported(tmp_path_factory, table):
    sites = [dict(rows.items()) for _, rows in table.groupby("clinic")]
    return LocalFleet(tmp_path_factory.mktemp("sites"), sites, id="person")


@pytest.fixture
def guarded(fleet):
    fleet.settings = {name: {"min_subset": 5, "min_cell": 3} for name in fleet.names}
    return fleet


def reference(table, formula, family, fit_options=None, **options):
    family = getattr(sm.families, family.title())()
    model = smf.glm(f"{formula} + C(clinic)", table, family=family, **options)
    return model.fit(tol=1e-12, **(fit_options or {}))


def assert_same_slopes(rows, fit):
    slopes = [name for name in fit.params.index if name != "Intercept" and "clinic" not in name]
    expected = sorted(zip(fit.params[slopes], fit.bse[slopes], strict=True))
    actual = sorted((row["coef"], row["std_err"]) for row in rows)
    np.testing.assert_allclose(actual, expected, rtol=1e-6)


def assert_same_fit(result, fit):
    assert_same_slopes(result.rows(), fit)
    (row,) = result.rows("fit")
    assert (row["n"], row["df_resid"]) == (fit.nobs, fit.df_resid)
    actual = [row[key] for key in ("deviance", "null_deviance", "log_likelihood", "aic")]
    np.testing.assert_allclose(actual, [fit.deviance, fit.null_deviance, fit.llf, fit.aic], 1e-6)


@pytest.mark.parametrize(("family", "response"), FAMILIES)
def test_adjusted_fit_equals_a_site_factor(guarded, table, family, response):
    """STAT-079, STAT-080. A column that is called `site` is an ordinary column."""
    formula = f"{response} ~ drug + age * sex + ward + site"
    result = guarded.glm(DATA, formula, family=family, adjust_for_site=True)
    assert_same_fit(result, reference(table, formula, family))
    assert "adjusted for site" in result.title
    assert not any("devices" in query for query in guarded.queries)


def test_adjustment_removes_confounding_and_its_absence_is_noted(fleet):
    pooled = fleet.glm(DATA, "died ~ drug", family="binomial")
    adjusted = fleet.glm(DATA, "died ~ drug", family="binomial", adjust_for_site=True)
    assert pooled.rows()[1]["p"] < 1e-4
    assert adjusted.rows()[0]["p"] > 0.05
    assert "Not adjusted for site" in str(pooled)
    assert "Not adjusted" not in str(adjusted)


@pytest.mark.parametrize(
    ("family", "response", "errors"),
    [(*FAMILIES[1], "cluster"), (*FAMILIES[2], "robust"), ("gaussian", "days", "cluster")],
)
def test_weights_offsets_and_robust_errors(guarded, table, family, response, errors):
    clusters = {"groups": table.person, "use_correction": False}
    options = {"cov_type": "cluster", "cov_kwds": clusters}
    options = options if errors == "cluster" else {"cov_type": "HC0"}
    formula, offset = f"{response} ~ ward + age", np.log(table.years)
    fit = reference(table, formula, family, options, var_weights=table.w, offset=offset)
    result = guarded.glm(
        DATA,
        f"{formula} + offset(log(years))",
        family=family,
        weights="w",
        standard_errors=errors,
        adjust_for_site=True,
    )
    assert_same_slopes(result.rows(), fit)
    assert result.rows("fit")[0]["deviance"] == pytest.approx(fit.deviance)


def test_grouped_outcomes(fleet, table):
    result = fleet.glm(DATA, "cbind(visits, misses) ~ age", family="binomial", adjust_for_site=True)
    assert_same_fit(result, reference(table, "visits + misses ~ age", "binomial"))


def test_each_group_has_intercepts_for_the_devices_that_have_its_rows(fleet, table):
    result = fleet.glm(DATA, "weight ~ age", by="ward", adjust_for_site=True)
    for row, summary in zip(result.rows(), result.rows("fit"), strict=True):
        fit = reference(table[table.ward == row["group"]], "weight ~ age", "gaussian")
        assert_same_slopes([row], fit)
        assert summary["df_resid"] == fit.df_resid
        assert summary["null_deviance"] == pytest.approx(fit.null_deviance)


@pytest.mark.parametrize(
    ("family", "response"), [("binomial", "rare"), ("binomial", "usual"), ("poisson", "rare")]
)
def test_a_site_without_events_adds_no_information(guarded, table, family, response):
    formula = f"{response} ~ drug + age"
    result = guarded.glm(DATA, formula, family=family, adjust_for_site=True)
    assert_same_fit(result, reference(table, formula, family))
    assert "never or always occurs on 1 of 3 devices" in " ".join(result.notes)


@pytest.mark.parametrize(
    ("formula", "options", "error", "message"),
    [
        ("died ~ age + beds", {}, FitError, "beds is constant within each device.*absorb it"),
        ("died ~ factor(clinic)", {}, FitError, "constant within each device"),
        ("local ~ age", {}, FitError, "two devices with an outcome that varies.* has 1"),
        ("severe ~ age", {}, FitError, "two devices with an outcome that varies.* has 0"),
        ("died ~ age", {"where": "clinic == 1"}, FitError, "two devices with rows"),
        ("died ~ marker", {}, FitError, "separation.*marker"),
        ("beds ~ age", {"family": "gaussian"}, FitError, "function of age and the site"),
        ("died ~ 1", {}, UsageError, "needs another term"),
        ("died ~ 0 + sex", {}, UsageError, "remove `0 \\+`"),
        ("died ~ age", {"per_device": True}, UsageError, "already fits each device"),
    ],
)
def test_impossible_fits_name_their_cause(fleet, formula, options, error, message):
    with pytest.raises(error, match=message):
        fleet.glm(DATA, formula, adjust_for_site=True, **{"family": "binomial", **options})


def query(terms, **keys):
    response, terms = {"column": "died"}, [{"column": name} for name in terms]
    model = {"op": "glm", "family": "binomial", "response": response, "terms": terms}
    return {**model, "own_intercept": True, **keys}


@pytest.mark.parametrize(
    ("keys", "settings", "message"),
    [
        ({}, {"analyses": ["cox"]}, "glm"),
        ({}, {"columns": ["died"]}, "age"),
        ({"coefficients": [[5]]}, {"min_subset": 5}, "coefficients are too large"),
        (
            {"where": [{"column": "seen", "op": "<", "value": 1_700_002_000}]},
            {"min_subset": 50},
            "fewer than 50 people",
        ),
    ],
)
def test_the_device_enforces_its_terms(fleet, keys, settings, message):
    environment = {POLICY_VARIABLE: json.dumps([settings])}
    outcome = run_query(fleet.root / "site-1", query(["age"], **keys), environment)
    assert (outcome.code, outcome.outputs) == (REFUSED_EXIT_CODE, {})
    assert message in outcome.stderr
