"""Aliased terms and ridge penalties, compared with scikit-learn, lifelines and statsmodels."""

import numpy as np
import pandas as pd
import pytest
import statsmodels.formula.api as smf
from lifelines import CoxPHFitter
from roost.client.errors import UsageError
from roost.stats.errors import FitError
from sklearn import linear_model

from tests.stats.fleet import DATA, LocalFleet, patients

pytestmark = [pytest.mark.extra, pytest.mark.filterwarnings("ignore:::lifelines")]

COLUMNS = ["age", "months", "male", "female", "years", "hospice"]
TERMS = " + ".join(COLUMNS)


def awkward_sites():
    """Return tables with two aliased columns, one that separates, and one per site."""
    sites = [patients(rows, seed) for seed, rows in enumerate((120, 90, 60))]
    for number, site in enumerate(sites):
        rows, is_male = np.arange(len(site["age"])), site["sex"] == "m"
        site |= {"months": site["age"] * 12 + 3, "male": is_male * 1, "female": ~is_male * 1}
        site |= {"hospice": site["died"] * (rows % 4 == 0), "beds": np.full(len(rows), number + 9)}
    return sites


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    return LocalFleet(tmp_path_factory.mktemp("awkward"), awkward_sites())


@pytest.fixture(scope="module")
def pooled():
    return pd.concat([pd.DataFrame(site) for site in awkward_sites()], ignore_index=True)


def estimates(result, key="coef"):
    return [row[key] for row in result.rows()]


def standardize(table, columns):
    return (table[columns] - table[columns].mean()) / table[columns].std(ddof=0)


def test_the_refusal_names_every_aliased_term_and_both_remedies(fleet):
    """STAT-082."""
    with pytest.raises(FitError) as failure:
        fleet.cox(DATA, "Surv(days, died) ~ age + months + male + female + beds + years")
    message = str(failure.value)
    assert "Remove the aliased terms months, female, beds from" in message
    assert "beds is constant within each device" in message
    assert "--drop-aliased" in message
    assert "--ridge auto" in message


def test_dropping_aliased_terms_equals_the_fit_without_them(fleet, pooled):
    """STAT-082: later terms are dropped, and no longer count as degrees of freedom."""
    result = fleet.glm(DATA, "years ~ age + months + male + female + ward", drop_aliased=True)
    reference = smf.ols("years ~ age + male + ward", pooled).fit()
    names = estimates(result, "term")
    assert result.rows("aliased") == [{"term": "months"}, {"term": "female"}]
    assert "earlier terms): months, female." in " ".join(result.notes)
    assert estimates(result) == pytest.approx([*reference.params[names]], abs=1e-6)
    assert estimates(result, "p") == pytest.approx([*reference.pvalues[names]], abs=1e-6)
    assert result.rows("fit")[0]["df_resid"] == reference.df_resid


def test_a_cox_model_with_dropped_terms_has_the_tests_of_the_smaller_model(fleet):
    options = {"standard_errors": "robust", "test_hazards": True}
    full = "Surv(days, died) ~ age + months + beds + male + ward + sex"
    dropped = fleet.cox(DATA, full, drop_aliased=True, **options)
    smaller = fleet.cox(DATA, "Surv(days, died) ~ age + male + ward", **options)
    for name, rows in smaller.tables.items():
        pd.testing.assert_frame_equal(dropped.frame(name), pd.DataFrame(rows), rtol=1e-6)


@pytest.mark.parametrize(
    ("family", "response", "reference"),
    [
        ("gaussian", "visits", linear_model.Ridge(alpha=3)),
        ("binomial", "died", linear_model.LogisticRegression(alpha=3, solver="newton-cholesky")),
        (
            "poisson",
            "visits",
            linear_model.PoissonRegressor(alpha=3 / 270, solver="newton-cholesky"),
        ),
    ],
)
def test_a_ridge_glm_equals_scikit_learn(fleet, pooled, family, response, reference):
    """STAT-083, despite aliased terms and separation."""
    result = fleet.glm(DATA, f"{response} ~ {TERMS}", family=family, ridge=3)
    reference.set_params(tol=1e-12).fit(standardize(pooled, COLUMNS), pooled[response])
    slopes = np.ravel(reference.coef_) / pooled[COLUMNS].std(ddof=0)
    intercept = np.ravel(reference.intercept_)[0] - slopes @ pooled[COLUMNS].mean()
    assert estimates(result) == pytest.approx([intercept, *slopes], rel=1e-5)


def test_a_ridge_cox_model_equals_lifelines_with_the_sites_as_strata(fleet, pooled):
    """STAT-083. lifelines multiplies its penalty by n, and divides variances by n - 1."""
    result = fleet.cox(DATA, f"Surv(days, died) ~ {TERMS} + beds", ridge=3)
    rows = len(pooled)
    reference = CoxPHFitter(penalizer=3 * (rows - 1) / rows**2).fit(
        pooled[[*COLUMNS, "days", "died", "beds"]],
        "days",
        "died",
        strata="beds",
        fit_options={"precision": 1e-12, "r_precision": 1e-16},
    )
    assert estimates(result) == pytest.approx([*reference.params_], rel=1e-5)
    assert result.rows("aliased") == [{"term": "beds"}]


def test_the_advice_for_separation_gives_a_fit_without_tests(fleet, tmp_path):
    """STAT-083: the printed penalty reproduces the fit, and nothing looks like inference."""
    formula = "died ~ age + ward + hospice"
    with pytest.raises(FitError, match=r"separation.*--ridge auto"):
        fleet.glm(DATA, formula, family="binomial")
    result = fleet.glm(DATA, formula, family="binomial", ridge="auto")
    (fit,) = result.rows("fit")
    again = fleet.glm(DATA, formula, family="binomial", ridge=fit["ridge"])
    assert estimates(again) == pytest.approx(estimates(result), rel=1e-6)
    assert set(result.rows()[0]) == {"term", "coef", "odds_ratio"}
    assert set(fit) == {"n", "deviance", "null_deviance", "ridge", "effective_df", "iterations"}
    assert result.rows("tests") == []
    assert "Significance" not in str(result)
    result.plot(tmp_path / "forest.svg")
    assert "nan" not in " ".join(text.get_text() for text in result.plot().axes[0].texts)


def test_the_automatic_penalty_is_that_of_bayesian_ridge_regression(fleet, pooled):
    """STAT-083: the candidates are a factor of 1.33 apart."""
    (fit,) = fleet.glm(DATA, f"visits ~ {TERMS}", ridge="auto").rows("fit")
    reference = linear_model.BayesianRidge(tol=1e-9)
    reference.fit(standardize(pooled, COLUMNS), pooled["visits"])
    assert fit["ridge"] == pytest.approx(reference.lambda_ / reference.alpha_, rel=0.17)


def test_a_penalized_group_is_standardized_by_its_own_rows(fleet):
    grouped = fleet.glm(DATA, "visits ~ age + male + years", ridge=20, by="sex")
    alone = fleet.glm(DATA, "visits ~ age + years", ridge=20, where="sex == m")
    men = [row["coef"] for row in grouped.rows() if row["group"] == "m"]
    assert men == pytest.approx(estimates(alone), rel=1e-6)


def test_site_intercepts_are_not_penalized(fleet, pooled):
    result = fleet.glm(DATA, f"visits ~ {TERMS}", ridge=20, adjust_for_site=True)
    scaled = standardize(pooled, COLUMNS)
    within = scaled - scaled.groupby(pooled["beds"]).transform("mean")
    reference = linear_model.Ridge(alpha=20).fit(within, pooled["visits"])
    slopes = reference.coef_ / pooled[COLUMNS].std(ddof=0)
    assert estimates(result) == pytest.approx([*slopes], rel=1e-5)


def test_a_penalty_fits_more_columns_than_rows(tmp_path):
    names = [f"x{number}" for number in range(20)]
    table = pd.DataFrame(np.random.default_rng(0).normal(size=(18, 21)), columns=[*names, "y"])
    wide = LocalFleet(tmp_path, [dict(table[start::3].items()) for start in range(3)])
    with pytest.raises(FitError, match=r"too few rows.*--ridge auto"):
        wide.glm(DATA, "y ~ .")
    reference = linear_model.Ridge(alpha=2).fit(standardize(table, names), table["y"])
    slopes = reference.coef_ / table[names].std(ddof=0)
    assert estimates(wide.glm(DATA, "y ~ .", ridge=2))[1:] == pytest.approx([*slopes], abs=1e-5)
    assert wide.glm(DATA, "y ~ .", ridge="auto").rows("fit")[0]["effective_df"] < 18


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"ridge": 0}, "positive number"),
        ({"ridge": float("nan")}, "positive number"),
        ({"ridge": "cv"}, "'auto'"),
        ({"ridge": 1, "test_hazards": True}, "remove --test-hazards or --ridge"),
        ({"ridge": 1, "standard_errors": "robust"}, "remove --standard-errors robust or --ridge"),
    ],
)
def test_invalid_penalties_and_tests_of_penalized_fits_are_rejected(fleet, options, message):
    with pytest.raises(UsageError, match=message):
        fleet.cox(DATA, "Surv(days, died) ~ age", **options)


@pytest.mark.parametrize("options", [{"drop_aliased": True}, {"ridge": 2}])
def test_a_text_column_with_one_category_is_dropped(fleet, options):
    """STAT-082."""
    options = {**options, "where": "sex == m"}
    for fit, outcome in ((fleet.glm, "days"), (fleet.cox, "Surv(days, died)")):
        result = fit(DATA, f"{outcome} ~ age * sex", **options)
        assert [row["term"] for row in result.rows("aliased")] == ["sex", "age:sex"]
        plain = fit(DATA, f"{outcome} ~ age", **options)
        assert estimates(result) == pytest.approx(estimates(plain))


def test_only_the_remaining_terms_need_rows(tmp_path):
    """STAT-082: 12 rows have 14 terms, of which two remain."""
    random = np.random.default_rng(0)
    sites = [{f"x{n}": random.normal(size=4).round(2) for n in range(14)} for _ in range(3)]
    small = LocalFleet(tmp_path, sites)
    copies = " + ".join(f"I({n} * x1)" for n in range(2, 14))
    result = small.glm(DATA, f"x0 ~ x1 + {copies}", drop_aliased=True)
    assert estimates(result, "p") == pytest.approx(estimates(small.glm(DATA, "x0 ~ x1"), "p"))
    with pytest.raises(FitError, match="too few rows"):
        small.glm(DATA, "x0 ~ .", drop_aliased=True)


def test_the_forest_plot_omits_a_factor_whose_terms_are_all_dropped(fleet, tmp_path):
    result = fleet.glm(DATA, "days ~ male + sex", drop_aliased=True)
    result.plot(tmp_path / "forest.svg")
    assert "reference" not in (tmp_path / "forest.svg").read_text()


def test_several_constant_terms_take_a_plural_verb(fleet):
    with pytest.raises(FitError, match="male, female are constant"):
        fleet.glm(DATA, "days ~ age + male + female", where="sex == m")
