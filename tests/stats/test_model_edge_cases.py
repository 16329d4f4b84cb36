"""Models at the threshold, with offsets, with dates as times and with site-level covariates."""

import numpy as np
import pytest
import statsmodels.api as sm
from roost.stats.errors import FitError

from tests.stats.fleet import DATA, LocalFleet, clinics, pool

pytestmark = pytest.mark.extra


@pytest.fixture(scope="module")
def imported(tmp_path_factory):
    sites = clinics()
    for index, site in enumerate(sites):
        rows = len(site["age"])
        site["beds"], site["town"] = [100 + 300 * index] * rows, [f"town {'abc'[index]}"] * rows
        site["last_seen"] = np.datetime64("2020-01-01") + site["days"].astype("timedelta64[D]")
        site["dose"] = np.arange(rows) + index / 4
    return LocalFleet(tmp_path_factory.mktemp("sites"), sites)


@pytest.mark.parametrize(("limit", "rows"), [(1.3, 5), (1.6, 6), (2.1, 7), (2.3, 8)])
def test_a_condition_with_exactly_the_minimum_count_is_fitted(fleet, limit, rows):
    for formula, family in (("age ~ I(dose < {})", "gaussian"), ("I(dose > {}) ~ 1", "binomial")):
        result = fleet.glm(DATA, formula.format(limit), family=family, min_count=rows)
        assert result.rows("fit")[0]["n"] == 660
        with pytest.raises(FitError, match=f"fewer than {rows + 1} rows"):
            fleet.glm(DATA, formula.format(limit), family=family, min_count=rows + 1)


@pytest.mark.parametrize("column", ["age", "weight"])
def test_the_poisson_null_deviance_includes_the_offset(fleet, column):
    table = pool(clinics())
    visits, years = (table[name][~np.isnan(table[column])] for name in ("visits", "years"))
    null = sm.GLM(visits, np.ones(len(years)), sm.families.Poisson(), exposure=years).fit()
    result = fleet.glm(DATA, f"visits ~ {column} + offset(log(years))", family="poisson")
    assert result.rows("fit")[0]["null_deviance"] == pytest.approx(null.deviance, rel=1e-6)


def test_a_missing_null_deviance_is_explained(fleet):
    assert "no null deviance" in str(fleet.glm(DATA, "weight ~ 0 + age"))


def test_dates_as_survival_times_cause_a_warning(fleet):
    options = {"time": "last_seen", "event": "died"}
    for result in (fleet.km(DATA, **options), fleet.cox(DATA, "age", **options)):
        assert "'last_seen' holds calendar dates" in result.notes[0]


@pytest.mark.parametrize("formula", ["beds", "age + town"])
def test_a_site_level_covariate_is_explained_by_the_strata(fleet, formula):
    with pytest.raises(FitError, match=r"constant within each device.*strata"):
        fleet.cox(DATA, formula, time="days", event="died")
