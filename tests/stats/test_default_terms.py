"""Analyses on devices with the default terms."""

import numpy as np
import pytest
from roost.client.errors import RoostError
from roost.stats.errors import AnalysisRefusedError, FitError
from roost.stats.options import Options
from roost.stats.policies import Policies

from tests.stats.fleet import DATA, LocalFleet, patients, presence

pytestmark = pytest.mark.extra

INCOME = 8_341_793


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """Return three clinics. One patient is over 96, and the only one with `flag` or a load."""
    sites = [patients(120, seed) for seed in range(3)]
    for site in sites:
        site["income"], site["flag"] = site["weight"] * 1e5, np.zeros(120, int)
        site["viral_load"] = np.full(120, np.nan)
    sites[0]["viral_load"][0] = INCOME
    sites[0]["age"][0], sites[0]["income"][0], sites[0]["flag"][0] = 97, INCOME, 1
    fleet = LocalFleet(tmp_path_factory.mktemp("defaults"), sites)
    fleet.settings = {name: {"min_subset": 5} for name in fleet.names}
    return fleet


@pytest.mark.parametrize(
    "formula",
    ["income ~ I(age > 96)", "income ~ flag", "days ~ income:I(age > 96)", "I(age > 96) ~ income"],
)
def test_a_condition_on_one_person_publishes_nothing_about_that_person(fleet, formula):
    """STAT-087. Regression: the first sum held the count, and a product's term the value."""
    with pytest.raises(FitError, match="singles out fewer than 5"):
        fleet.glm(DATA, formula)
    pairs = zip(fleet.queries, fleet.totals, strict=True)
    assert not {"1", str(INCOME)} & {w for q, t in pairs if q["op"] == "moments" for w in t.split()}


def test_a_filter_or_a_hinge_on_one_person_is_refused_by_the_device(fleet):
    """STAT-043, STAT-049."""
    with pytest.raises(AnalysisRefusedError):
        fleet.describe(DATA, ["income"], where="age > 96")
    with pytest.raises(RoostError):
        fleet.glm(DATA, "income ~ age + I((age - 96.5) * (age > 96.5))")
    assert not any(str(INCOME) in total.split() for total in fleet.totals)


def test_a_description_of_all_columns_omits_one_that_a_device_refuses(fleet):
    """Regression: one device's lone value made the whole description fail, without a name."""
    result = fleet.describe(DATA)
    described = {row["column"] for row in (*result.rows("numeric"), *result.rows("categories"))}
    assert {"age", "sex"} <= described - {"viral_load"} == described
    assert any("'viral_load' is omitted: a device refused" in note for note in result.notes)
    with pytest.raises(AnalysisRefusedError):
        fleet.describe(DATA, ["age", "viral_load"])
    with pytest.raises(AnalysisRefusedError):
        fleet.describe(DATA, where="age > 96")


def test_the_first_sum_of_a_holdout_has_the_omitted_cells_of_an_interaction(fleet):
    """The devices apply their thresholds to the held-out rows of these terms (STAT-084)."""
    fleet.cox(DATA, "Surv(days, died) ~ sex * ward", holdout=0.3)
    first = next(query for query in fleet.queries if "holdout" in query)
    omitted = [
        {"column": "sex", "op": "!=", "value": "m"},
        {"column": "ward", "op": "not in", "values": ["north", "west"]},
    ]
    assert omitted in [term["factors"] for term in first["terms"]]


def test_the_pooled_threshold_rises_to_an_owners_and_cannot_be_lowered():
    """STAT-088."""
    devices = [presence(name, {"min_count": 5 + 5 * (name == "b")}) for name in "abc"]
    policies = Policies.select(devices, Options(DATA))
    assert policies.apply_min_count(Options(DATA)).min_count == 10
    policies.check("describe", [], Options(DATA))
    for options in (Options(DATA, min_count=7), Options(DATA, epsilon=100)):
        with pytest.raises(AnalysisRefusedError, match="a published count must cover 10 people"):
            policies.check("describe", [], options)


@pytest.mark.parametrize(
    ("options", "settings"),
    [
        ({}, None),
        ({"min_count": 20}, None),
        ({"min_count": 2, "per_device": True}, {"min_count": 2, "per_device": True}),
        ({"epsilon": 1}, {"min_count": 1}),
    ],
)
def test_only_options_beyond_the_default_terms_loosen_them(options, settings):
    """STAT-088."""
    policies = Policies.select(map(presence, "abc"), Options(DATA))
    (need,) = policies.list_needs(Options(DATA, **options))
    assert need.request.settings == settings
