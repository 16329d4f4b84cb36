"""Survival curves and the approximate test when an owner refuses fine time bins."""

import numpy as np
import pandas as pd
import pytest
from lifelines import KaplanMeierFitter
from lifelines.statistics import multivariate_logrank_test

from tests.stats.fleet import DATA, LocalFleet

pytestmark = [pytest.mark.extra, pytest.mark.filterwarnings("ignore:::lifelines")]

MEAN_MONTHS = {"I": 70, "II": 50, "III": 35, "IV": 25}
ARGUMENTS = {"time": "months", "event": "died", "by": "stage"}


def study(folder, sizes):
    """Return three devices and their pooled rows. Follow-up lasts from 12 to 60 months."""
    random, stage = np.random.default_rng(4), np.repeat([*MEAN_MONTHS], sizes)
    death = random.exponential([MEAN_MONTHS[name] for name in stage])
    leaving = random.uniform(12, 60, len(stage))
    months = np.ceil(np.minimum(death, leaving))
    frame = pd.DataFrame({"stage": stage, "months": months, "died": (death <= leaving) * 1})
    fleet = LocalFleet(folder, [dict(frame[n::3].items()) for n in range(3)])
    return fleet.with_coarse_curves(), frame


@pytest.fixture(scope="module")
def staged(tmp_path_factory):
    fleet, frame = study(tmp_path_factory.mktemp("staged"), [370, 400, 390, 290])
    return fleet.km(DATA, **ARGUMENTS), frame


def test_default_medians_are_narrow_ranges_around_the_exact_ones(staged):
    """STAT-064."""
    result, frame = staged
    for row in result.rows("summary"):
        rows = frame[frame["stage"] == row["group"]]
        exact = KaplanMeierFitter().fit(rows["months"], rows["died"]).median_survival_time_
        assert exact - 12 < row["median_after"] < exact <= (row["median"] or np.inf)
        assert all((row[key] or 0) <= 60 for key in ("median", "ci_low", "ci_high"))
    assert result.frame().groupby("group").size().min() >= 12
    assert " 84 " not in str(result).partition("log-rank")[0]


def test_the_intervals_of_a_group_subdivide_the_shared_ones(staged):
    """Overlapping intervals would reveal small counts by subtraction (STAT-068)."""
    result, frame = staged
    curve, (test,) = result.frame(), result.rows("tests")
    assert not curve[["events", "censored"]].isin(range(1, 5)).any(axis=None)
    assert not any(((curve["start"] < t) & (t < curve["time"])).any() for t in test["times"])
    exact = multivariate_logrank_test(frame["months"], frame["stage"], frame["died"])
    assert test["statistic"] == pytest.approx(exact.test_statistic, rel=0.1)
    assert "The log-rank test is approximate" in str(result)


def test_sparse_group_omits_the_log_rank_test_but_keeps_other_curves(tmp_path):
    """STAT-068."""
    result = study(tmp_path, [370, 400, 390, 30])[0].km(DATA, **ARGUMENTS)
    sizes = result.frame().groupby("group").size()
    assert sizes["IV"] <= 3
    assert sizes.drop("IV").min() >= 12
    assert result.rows("tests") == []
    assert "There is no log-rank test" in str(result)
