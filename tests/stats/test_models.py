"""R's formulas, Cox extensions, weights and robust errors, compared with pooled references."""

import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
import statsmodels.formula.api as smf
from lifelines import CoxPHFitter
from roost.client.errors import RoostError

from tests.stats.fleet import DATA, LocalFleet, clinics
from tests.support.r_datasets import r_dataset

pytestmark = [pytest.mark.extra, pytest.mark.filterwarnings("ignore:::lifelines|statsmodels")]

PRECISE = {"precision": 1e-13, "r_precision": 1e-20}
SPLINE = "ns(age, knots=c(50, 65), Boundary.knots=c(35, 85))"
THRESHOLDS = {"min_subset": 5, "min_cell": 3}


@pytest.fixture(scope="module")
def table():
    frames = [pd.DataFrame(site).assign(site=n) for n, site in enumerate(clinics())]
    frame, random = pd.concat(frames, ignore_index=True), np.random.default_rng(7)
    size = len(frame)
    enrolled = np.datetime64("2020-01-01") + random.integers(0, 700, size).astype("timedelta64[D]")
    return frame.assign(
        person=frame.index // 2,
        height=random.normal(170, 9, size).round(),
        stage=random.integers(1, 4, size),
        w=random.integers(2, 20, size) / 4,
        trials=frame.visits + random.integers(1, 20, size),
        entry=(frame.days * random.uniform(0, 0.6, size)).astype(int),
        untied=frame.days + frame.index / 1024,
        enrolled=enrolled.astype(str),
        left=(enrolled + frame.days.to_numpy().astype("timedelta64[D]")).astype(str),
        unit=np.where(random.random(size) < 0.05, np.nan, random.integers(0, 2, size)),
        **{"follow-up": frame.days},
    )


@pytest.fixture(scope="module")
def imported(tmp_path_factory, table):
    sites = [dict(rows.items()) for _, rows in table.groupby("site")]
    return LocalFleet(tmp_path_factory.mktemp("models"), sites, id="person")


@pytest.fixture
def guarded(fleet):
    fleet.settings = dict.fromkeys(fleet.names, THRESHOLDS)
    return fleet


def assert_estimates(result, coefficients, errors):
    frame = result.frame().sort_values("coef")
    order = np.argsort(np.asarray(coefficients))
    np.testing.assert_allclose(frame["coef"], np.asarray(coefficients)[order], rtol=1e-6)
    np.testing.assert_allclose(frame["std_err"], np.asarray(errors)[order], rtol=1e-6)


@pytest.mark.parametrize(
    ("formula", "reference"),
    [
        (
            "as.factor(stage) + relevel(factor(ward), ref = 'west')",
            "C(stage) + C(ward, Treatment('west'))",
        ),
        ("ward %in% c('east') + I(stage %in% c(1, 3))", "I(ward == 'east') + I(stage != 2)"),
        ("I(weight / (height / 100)^2) * sex", "I(weight / (height / 100)**2) * sex"),
        (
            "as.numeric(left - enrolled) + log(age / 10) + I(w^-0.5)",
            "days + np.log(age / 10) + I(w**-0.5)",
        ),
        ("relevel(cut(age, c(0, 50, 99)), ref='(50,99]')", "I(age <= 50)"),
        ("I(days / age > 3) + I(age >= entry)", "I(days / age > 3) + I(age >= entry)"),
        ("cut(age, c(30, 50, 65, Inf), include.lowest=TRUE)", "pd.cut(age, [0, 50, 65, 99])"),
        (
            "relevel(cut(age, breaks=c(-Inf, 50, 99), right=F, labels=c('young', 'old')), 'old')",
            "I(age < 50)",
        ),
    ],
)
def test_r_formulas_match_statsmodels(guarded, table, formula, reference):
    """STAT-014."""
    fit = smf.ols(f"visits ~ {reference}", table).fit()
    assert_estimates(guarded.glm(DATA, f"visits ~ {formula}"), fit.params, fit.bse)


def test_a_spline_is_linear_beyond_its_boundary_and_has_a_joint_test(guarded, table):
    spline = "cr(age, knots=(50, 65), lower_bound=35, upper_bound=85, constraints='center')"
    fit = smf.ols(f"visits ~ ward + {spline}", table).fit()
    result = guarded.glm(DATA, f"visits ~ ward + {SPLINE}")
    expected = sm.stats.anova_lm(fit, typ=2)[["F", "df", "PR(>F)"]][:2]
    np.testing.assert_allclose(result.frame("tests")[["F", "df", "p"]], expected, rtol=1e-6)
    assert "Joint Wald tests" in str(result)


def split(folder, frame):
    return LocalFleet(folder, [dict(frame[n::3].items()) for n in range(3)])


def test_spline_coefficients_match_the_example_of_r(tmp_path):
    formula = "weight ~ ns(height, knots=c(60.8, 63.6, 66.4, 69.2), Boundary.knots=c(58, 72))"
    result = split(tmp_path, r_dataset("datasets", "women")).glm(DATA, formula, min_count=1)
    published = [114.7447, 15.9474, 25.1695, 33.2582, 50.7894, 45.0363]
    assert result.frame()["coef"].round(4).tolist() == published


@pytest.mark.parametrize("errors", ["model", "robust", "cluster"])
@pytest.mark.parametrize(
    ("family", "response"), [("gaussian", "days"), ("binomial", "died"), ("poisson", "visits")]
)
def test_weights_and_standard_errors_match_statsmodels(guarded, table, family, response, errors):
    """STAT-075."""
    formula = f"{response} ~ ward + age"
    clusters = {"groups": table.person, "use_correction": False}
    options = {
        "model": {},
        "robust": {"cov_type": "HC0"},
        "cluster": {"cov_type": "cluster", "cov_kwds": clusters},
    }
    model = smf.glm(
        formula, table, family=getattr(sm.families, family.title())(), var_weights=table.w
    )
    fit = model.fit(tol=1e-13, **options[errors])
    result = guarded.glm(DATA, formula, family=family, weights="w", standard_errors=errors)
    assert_estimates(result, fit.params, fit.bse)
    (row,), (test,) = result.rows("fit"), result.rows("tests")
    measured = [row["deviance"], row["null_deviance"], row["log_likelihood"]]
    assert measured == pytest.approx([fit.deviance, fit.null_deviance, fit.llf])
    wald = fit.wald_test(np.eye(4)[1:3], scalar=True, use_f="F" in test)
    assert test["p"] == pytest.approx(wald.pvalue)


def test_grouped_binomial_outcomes_match_statsmodels(guarded, table):
    fit = smf.glm("visits + I(trials - visits) ~ age + sex", table, family=sm.families.Binomial())
    fit = fit.fit(tol=1e-13)
    result = guarded.glm(DATA, "cbind(visits, trials - visits) ~ age + sex", family="binomial")
    assert_estimates(result, fit.params, fit.bse)
    measured = result.frame("fit").loc[0, ["deviance", "null_deviance", "pearson_chi2", "aic"]]
    assert [*measured] == pytest.approx(
        [fit.deviance, fit.null_deviance, fit.pearson_chi2, fit.aic]
    )


def test_strata_entry_and_weights_match_lifelines(guarded, table):
    """STAT-074."""
    rows = table[["entry", "days", "died", "age", "stage", "unit", "site", "w"]].dropna()
    fit = CoxPHFitter().fit(
        rows.assign(entry=rows.entry + 0.5),
        "days",
        "died",
        entry_col="entry",
        strata=["site", "unit"],
        weights_col="w",
        fit_options=PRECISE,
    )
    formula = "Surv(entry, left - enrolled, died == 1) ~ age + stage + strata(unit)"
    result = guarded.cox(DATA, formula, weights="w")
    assert_estimates(result, fit.params_, fit.standard_errors_)
    assert result.cohort.dropped == len(table) - len(rows)


def test_clustered_cox_errors_match_lifelines(guarded, table):
    rows = table[["untied", "died", "age", "stage", "site", "w", "person"]]
    fit = CoxPHFitter().fit(
        rows,
        "untied",
        "died",
        strata=["site"],
        weights_col="w",
        cluster_col="person",
        fit_options=PRECISE,
    )
    result = guarded.cox(
        DATA, "Surv(untied, died) ~ age + stage", weights="w", standard_errors="cluster"
    )
    assert_estimates(result, fit.params_, fit.standard_errors_)


def test_clustered_errors_with_ties_and_entry_match_r(tmp_path):
    """Three copies of the Andersen-Gill model of `bladder2` have a third of its variance."""
    fleet = LocalFleet(tmp_path, [dict(r_dataset("survival", "bladder2").items())] * 3, id="id")
    formula = "Surv(start, stop, event) ~ rx + number + size"
    frame = fleet.cox(DATA, formula, standard_errors="cluster").frame()
    assert frame["coef"].round(5).tolist() == [-0.46469, 0.17496, -0.04366]
    assert (frame["std_err"] * 3**0.5).round(5).tolist() == [0.26556, 0.06304, 0.07762]


def test_the_hazards_test_is_the_score_test_of_an_interaction_with_time(guarded, table):
    """STAT-074. The reference splits follow-up into periods, each of which is a stratum."""
    result = guarded.cox(DATA, "Surv(days, died) ~ age + stage", step=50, test_hazards=True)
    last = np.ceil(table.days / 50)
    periods = pd.concat(
        table.assign(t=t, died=table.died * (last == t))[last >= t] for t in set(last)
    )
    x = periods[["age", "stage"]].to_numpy(float)
    x = np.hstack([x, x * periods[["t"]].to_numpy()])
    strata = (periods.t * 3 + periods.site).to_numpy()
    model = sm.PHReg(np.ones(len(x)), x, periods.died.to_numpy(), strata=strata, ties="efron")
    null = np.array([*result.frame()["coef"], 0, 0])
    score, information = model.score(null), -model.hessian(null)
    expected = [
        score[at] @ np.linalg.solve(information[np.ix_(at, at)], score[at])
        for at in ([0, 1, 2], [0, 1, 3], [0, 1, 2, 3])
    ]
    assert [*result.frame("proportional_hazards")["chi2"]] == pytest.approx(expected)
    assert "GLOBAL" in str(result)


def small_sites(root, rows):
    fleet = LocalFleet(root, [dict(rows[n::3].items()) for n in range(3)])
    fleet.settings = {name: {"min_subset": 5} for name in fleet.names}
    return fleet


@pytest.mark.parametrize("times", ["time", "entry, time"])
def test_the_hazards_test_uses_log_time_if_long_survivors_dominate(tmp_path, times):
    """STAT-074. The reference is the linear test, on logarithms that the table already holds."""
    rows = r_dataset("survival", "veteran").assign(entry=lambda rows: rows.time // 10)
    formula = f"Surv({times}, status) ~ trt + celltype + karno + age"
    result = small_sites(tmp_path, rows).cox(DATA, formula, test_hazards=True)
    logarithms = rows.assign(time=np.log1p(rows.time), entry=np.log1p(rows.entry))
    expected = small_sites(tmp_path, logarithms).cox(DATA, formula, test_hazards=True)
    tests = (fit.frame("proportional_hazards")["chi2"] for fit in (result, expected))
    np.testing.assert_allclose(*tests, rtol=1e-6)
    assert "linear trend in log(time + 1):" in str(result)
    assert "linear trend in time:" in str(expected)


def test_a_refused_hazards_test_keeps_the_estimates(tmp_path):
    """Logarithms would change the ties of rounded times."""
    rows = r_dataset("survival", "veteran")
    formula = "Surv(time, status) ~ trt + celltype + karno + age"
    result = small_sites(tmp_path, rows).cox(DATA, formula, step=10, test_hazards=True)
    assert (len(result.rows()), result.rows("proportional_hazards")) == (6, [])
    assert "Warning: proportional hazards were not tested" in str(result)


def test_a_unit_conflict_names_each_devices_dictionary(tmp_path):
    fleet = LocalFleet(
        tmp_path, [{"w": [f"{n}{unit}" for n in range(50, 80)]} for unit in ("kg", "kg", "lb")]
    )
    fleet.fields = {"site-3": {"mount_tags": {DATA: "trial@1 (b)"}}}
    with pytest.raises(RoostError, match=r"cannot pool.*trial@1 \(b\) on site-3"):
        fleet.glm(DATA, "w ~ 1")


def test_surv_reads_the_codes_1_and_2_as_r_does(tmp_path):
    fleet = LocalFleet(tmp_path, [dict(r_dataset("survival", "cancer").items())] * 3)
    result = fleet.cox(DATA, "Surv(time, event=status) ~ age + sex + ph.ecog")
    assert result.frame()["coef"].round(6).tolist() == [0.011067, -0.552612, 0.463728]


@pytest.mark.parametrize("time", ["left - enrolled", "follow-up"])
def test_km_takes_a_derived_time_unless_a_column_has_that_name(fleet, time):
    fleet.settings = {"site-1": {"analyses": ["km"], "min_subset": 5}}
    results = [fleet.km(DATA, time=name, event="died", by="sex") for name in (time, "days")]
    assert results[0].tables == results[1].tables


def test_a_forest_plot_prints_estimates_and_reference_rows(fleet):
    result = fleet.glm(DATA, "died ~ ward", family="binomial")
    axes = result.plot().axes[0]
    labels = [label.get_text() for label in axes.get_yticklabels()]
    assert labels == ["ward[east]", "ward[T.north]", "ward[T.west]"]
    printed = {text.get_position()[1]: text.get_text() for text in axes.texts}
    assert printed[0] == "reference"
    assert printed[2] == "{odds_ratio:.2f} ({ratio_low:.2f} to {ratio_high:.2f})".format(
        **result.rows()[2]
    )


@pytest.mark.parametrize(
    ("formula", "message"),
    [
        ("poly(age, 2)", r"x \+ I\(x\^2\)"),
        ("ns(age, df=3)", r"Boundary\.knots=c"),
        ("cut(age, 3)", "list the breaks"),
        ("as.numeric(ward)", "'ward' is categorical"),
        ("(age > 60)", r"in I\(\)"),
        ("scale(age)", "roost stats describe"),
        ("age + cluster(person)", "--standard-errors cluster"),
        ("age + (1 | ward)", "--standard-errors cluster"),
        ("factor(stage, levels=c(3, 2, 1))", "--levels"),
        ("relevel(factor(stage), ref=2)", "ref='2'"),
        ("I(age > 50 & stage == 1)", r"I\(a > 1\):I"),
        ("I(stage %in% 1:2)", r"%in% c\("),
        ("I(stage == unit)", r"must be compared with a number"),
        ("age + strata(sex)", "roost stats cox"),
        ("I(age^4 * w^3)", "degree above 6"),
        ("I(age^3 * w):I(days^3)", "degree above 6"),
        ("I(age / sex)", "'sex' is categorical"),
        ("I(age / died)", r"I\(age / died\) is undefined"),
        ("I(age / died > 50)", "is undefined"),
        ("cut(age, c(40, 60, 90))", "-Inf and Inf"),
        ("ns(seen, knots=1700000700, Boundary.knots=c(1.6e9, 1.8e9))", "fewer than 5 people"),
    ],
)
def test_an_unusable_term_names_its_fix(fleet, formula, message):
    with pytest.raises(RoostError, match=message):
        fleet.glm(DATA, f"visits ~ {formula}")


@pytest.mark.parametrize(
    ("formula", "options", "message"),
    [
        ("age", {}, "either 'Surv"),
        ("Surv(days, died) ~ age", {"time": "years"}, "either 'Surv"),
        ("Surv(days) ~ age", {}, r"Surv\(time, event\)"),
        ("Surv(age, days, died) ~ sex", {}, "age must be less than days"),
        ("Surv(entry, left, died) ~ sex", {}, "both be dates"),
        ("Surv(days, died) ~ age", {"weights": "unit"}, "unit must be positive"),
    ],
)
def test_an_invalid_cox_outcome_names_its_fix(fleet, formula, options, message):
    with pytest.raises(RoostError, match=message):
        fleet.cox(DATA, formula, **options)
