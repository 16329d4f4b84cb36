"""Newton steps that an owner's thresholds refuse."""

import numpy as np
import pytest
from roost.stats.errors import AnalysisRefusedError

from tests.stats.fleet import DATA, LocalFleet

FORMULA = "Surv(days, died) ~ marker"


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """Three sites with a right-skewed laboratory value."""
    random, sites = np.random.default_rng(1), []
    for _ in range(3):
        marker = random.lognormal(0, 0.25, 600)
        marker[:6] = (3, 3, 4, 4, 5, 10)
        days = random.exponential(2000 / np.exp(np.minimum(marker, 4))).round() + 1
        sites.append({"marker": marker, "days": np.minimum(days, 900), "died": (days < 900) * 1})
    sites[0]["marker"][6] = 0
    return LocalFleet(tmp_path_factory.mktemp("steps"), sites)


def test_a_step_that_overshoots_is_halved(fleet):
    """A fit has the same estimate with and without thresholds, despite a refusal (STAT-046)."""
    fleet.settings = {}
    (expected,) = fleet.cox(DATA, FORMULA).rows()
    fleet.settings = {name: {"min_subset": 3} for name in fleet.names}
    (row,) = fleet.cox(DATA, FORMULA).rows()
    assert len(fleet.queries) > len(fleet.totals)
    assert row["estimate"] == pytest.approx(expected["estimate"], rel=1e-6)


def test_a_refusal_names_values_outside_a_functions_domain(fleet):
    fleet.settings = {name: {"min_subset": 3} for name in fleet.names}
    with pytest.raises(AnalysisRefusedError, match=r"such as log\(0\)"):
        fleet.cox(DATA, "Surv(days, died) ~ log(marker)")
