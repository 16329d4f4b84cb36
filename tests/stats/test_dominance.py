"""Summaries that one person dominates, and quantiles of columns with extreme values."""

import numpy as np
import pytest

from tests.stats.fleet import DATA, LocalFleet, pool


def incomes(extreme, rows=1, seed=0):
    """Return three tables, in which one retail customer has an extreme income in some rows."""
    random = np.random.default_rng(seed)
    sites = [
        {
            "person": np.arange(120),
            "segment": np.resize(["business", "retail", "retail", "retail"], 120),
            "income": random.lognormal(10.3, 0.5, 120).round(),
            "age": random.integers(18, 90, 120),
        }
        for _ in range(3)
    ]
    sites[1]["income"][1 : 1 + rows], sites[1]["person"][1 : 1 + rows] = extreme, 1
    return sites


def guarded(folder, sites, **settings):
    fleet = LocalFleet(folder, sites)
    fleet.settings = dict.fromkeys(fleet.names, {"min_subset": 5} | settings)
    return fleet


@pytest.mark.parametrize("extreme", [4e7, 3e6, -4e7])
def test_dominated_moments_are_withheld_and_the_quartiles_stay_accurate(tmp_path, extreme):
    """STAT-078, STAT-064."""
    sites = incomes(extreme)
    result = guarded(tmp_path, sites).describe(DATA, ["income", "age"])
    income, age = result.rows()
    assert (income["mean"], income["std"], income["withheld"]) == (None, None, True)
    exact = np.quantile(pool(sites)["income"], [0.25, 0.5, 0.75])
    assert [income[q] for q in ("25%", "50%", "75%")] == pytest.approx(exact, rel=0.05)
    assert age["mean"] == pytest.approx(pool(sites)["age"].mean())
    assert "one person dominates" in " ".join(result.notes)


@pytest.mark.parametrize("seed", range(4))
def test_a_finer_pass_does_not_lose_a_quartile(tmp_path, seed):
    sites = [{"cost": site["income"][:80] / 33.3} for site in incomes(1.3e9, seed=seed)]
    result = guarded(tmp_path, sites).baseline(DATA, ["cost"], medians=["cost"])
    (row,), (overall,) = result.rows("numeric"), result.rows("overall")
    assert overall.get("error", 0) < 1000
    exact = np.quantile(pool(sites)["cost"], [0.25, 0.5, 0.75])
    assert [row[q] for q in ("25%", "50%", "75%")] == pytest.approx(exact, rel=0.05)


def test_a_person_dominates_through_several_rows(tmp_path):
    fleet = LocalFleet(tmp_path, incomes(4e7, rows=3), id="person")
    fleet.settings = {"site-2": {"min_subset": 5}}
    assert fleet.describe(DATA, ["income"]).rows()[0]["std"] is None


def test_a_value_that_dominates_only_its_own_device_is_published(tmp_path):
    sites = incomes(1.2e6)
    sites[0]["income"] *= 10
    fleet = guarded(tmp_path, sites, per_device=True)
    assert fleet.describe(DATA, ["income"]).rows()[0]["std"] > 0
    rows = fleet.describe(DATA, ["income"], per_device=True).rows()
    assert [row["device"] for row in rows if row["withheld"]] == ["site-2"]
    assert [query["dominance"] for query in fleet.queries if "dominance" in query] == [[]]


def test_only_the_dominated_group_and_the_overall_column_are_withheld(tmp_path):
    fleet = guarded(tmp_path, incomes(4e7))
    (line,) = fleet.baseline(DATA, ["income"], by="segment").rows("baseline")
    assert [cell == "*" for cell in line.values()] == [False, False, True, True, False]


def test_a_quantile_that_would_reveal_the_moments_is_withheld(tmp_path):
    (row,) = guarded(tmp_path, incomes(4e7)).describe(DATA, ["income"], quantiles=[0.999]).rows()
    assert (row["99.9%"], row["error"]) == (None, None)


def test_owners_without_thresholds_keep_their_results(tmp_path):
    sites = incomes(4e7)
    fleet = guarded(tmp_path, sites, min_subset=1)
    assert fleet.describe(DATA, ["income"]).rows()[0]["mean"] == pool(sites)["income"].mean()
    assert not any("dominance" in query for query in fleet.queries)


@pytest.mark.parametrize(("seed", "extreme"), [(0, 4e7), (1, 4e9), (2, 3e5)])
def test_quantiles_stay_in_the_range_of_the_data_and_within_their_error(tmp_path, seed, extreme):
    """STAT-064."""
    sites, quantiles = incomes(extreme, seed=seed), (0.001, 0.01, 0.25, 0.75, 0.99)
    values, fleet = pool(sites)["income"], LocalFleet(tmp_path, sites)
    for chosen in (quantiles, quantiles[2:4], [0.5]):
        (row,) = fleet.describe(DATA, ["income"], quantiles=chosen).rows()
        for q in chosen:
            assert values.min() <= row[f"{100 * q:g}%"] <= values.max()
            assert abs(row[f"{100 * q:g}%"] - np.quantile(values, q)) <= row["error"]


@pytest.mark.parametrize("lowest", [1, -3])
def test_a_small_groups_quartile_is_negative_only_if_a_value_is(tmp_path, lowest):
    costs = ([lowest, 2, 3], [4, 5, 900], [6, 7, 1500])
    fleet = LocalFleet(tmp_path, [{"cost": np.add(site, 0.5)} for site in costs])
    assert (fleet.describe(DATA, ["cost"]).rows()[0]["25%"] < 0) == (lowest < 0)
