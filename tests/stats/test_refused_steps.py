"""Newton steps that an owner's thresholds refuse."""

import numpy as np
import pytest
from roost.stats.errors import AnalysisRefusedError

from tests.stats.fleet import DATA, LocalFleet

FORMULA = "Surv(days, died) ~ marker"


@pytest.fixture(scope="module")
def imported(tmp_path_factory):
    """Three sites with a right-skewed laboratory value, which is 0 for one person."""
    random, sites = np.random.default_rng(1), []
    for _ in range(3):
        marker = random.lognormal(0, 0.25, 200)
        marker[:6] = (3, 3, 4, 4, 5, 10)
        days = random.exponential(2000 / np.exp(np.minimum(marker, 4))).round() + 1
        sites.append({"marker": marker, "days": np.minimum(days, 900), "died": (days < 900) * 1})
    sites[0]["marker"][6] = 0
    return LocalFleet(tmp_path_factory.mktemp("steps"), sites)


def refuse_coefficients_above(fleet, limit):
    """Make the devices refuse large standardized coefficients, and return the refused ones."""
    refused = []

    def check(query):
        if query["op"] == "cox" and (coefficient := query["coefficients"][0][0]) > limit:
            refused.append(coefficient)
            raise AnalysisRefusedError("site-1 refused", devices=["site-1"])

    fleet.before_sum = check
    return refused


def test_a_step_that_overshoots_is_halved(fleet):
    """A refused first step does not change the estimate (STAT-046)."""
    (expected,) = fleet.cox(DATA, FORMULA).rows()
    estimate = [query for query in fleet.queries if query["op"] == "cox"][-1]["coefficients"][0][0]
    refused = refuse_coefficients_above(fleet, 1.5 * estimate)
    (row,) = fleet.cox(DATA, FORMULA).rows()
    assert refused
    assert row["coef"] == pytest.approx(expected["coef"], rel=1e-6)


def test_a_fit_ends_after_four_halved_steps(fleet):
    """An owner's refusal stands if smaller steps are refused too (STAT-046)."""
    refused = refuse_coefficients_above(fleet, 0)
    with pytest.raises(AnalysisRefusedError):
        fleet.cox(DATA, FORMULA)
    assert refused == pytest.approx([refused[0] / 2**halvings for halvings in range(5)])


def test_a_refusal_names_values_outside_a_functions_domain(fleet):
    fleet.settings = {name: {"min_subset": 3} for name in fleet.names}
    with pytest.raises(AnalysisRefusedError, match=r"such as log\(0\)"):
        fleet.cox(DATA, "Surv(days, died) ~ log(marker)")
