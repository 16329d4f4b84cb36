"""Results under a study's dictionary, with visits, and with invalid follow-up."""

from dataclasses import replace

import numpy as np
import pytest
from roost.client.errors import RoostError
from roost.tables.dictionary.table_schema import parse_table_schema

from tests.stats.fleet import DATA, LocalFleet, clinics

pytestmark = pytest.mark.extra
FIELDS = [
    {"name": "ward", "title": "Hospital ward", "categories": ["west", "east", "north"]},
    {"name": "start", "title": "surgery", "type": "date"},
    {"name": "end", "title": "last visit", "type": "date"},
]


def dated_fleet(root, reversed_rows=0):
    sites = clinics()
    sites[0]["days"][:reversed_rows] *= -1
    sites[1]["days"][0] = 0
    for site in sites:
        start = np.datetime64("2020-01-01") + site["age"].astype("timedelta64[D]")
        site |= {"start": start, "end": start + site["days"].astype("timedelta64[D]")}
    return LocalFleet(root, sites)


def test_only_a_newly_published_dictionary_orders_and_titles_results(tmp_path):
    """STAT-077."""
    fleet = dated_fleet(tmp_path)
    fleet.dictionary = parse_table_schema({"fields": FIELDS})
    assert fleet.glm(DATA, "age ~ ward").rows()[1]["term"] == "ward[T.north]"
    assert fleet.baseline(DATA, ["ward"]).rows()[0]["Characteristic"] == "ward, n (%)"

    fleet.dictionary = replace(fleet.dictionary, labels_results=True)
    fit = fleet.cox(DATA, "Surv(end - start, died) ~ ward")
    assert [row["term"] for row in fit.rows()] == ["ward[T.east]", "ward[T.north]"]
    assert fit.plot().axes[0].get_yticklabels()[0].get_text() == "Hospital ward: west"
    lines = [row["Characteristic"] for row in fleet.baseline(DATA, ["ward"]).rows()]
    assert lines == ["Hospital ward, n (%)", "  west", "  east", "  north"]
    curves = fleet.km(DATA, time="(end - start) / 365.25", event="died", by="ward")
    assert curves.rows("summary")[0]["group"] == "west"
    assert curves.plot().axes[0].get_xlabel() == "Years from surgery to last visit"


@pytest.mark.parametrize("rows", [1, 7])
def test_cox_rejects_negative_follow_up(tmp_path, rows):
    """STAT-074."""
    fleet = dated_fleet(tmp_path, rows)
    fleet.settings = {"site-1": {"analyses": ["cox"], "min_subset": 5}}
    with pytest.raises(RoostError, match="is negative for some rows"):
        fleet.cox(DATA, "Surv(end - start, died) ~ sex")


def test_warnings_count_the_visits_in_use(tmp_path):
    site = {"id": np.arange(40) // 2, "arm": ["a", "", "b", ""] * 10, "sbp": np.arange(40) * 7 % 31}
    fleet = LocalFleet(tmp_path, [site] * 3, id="id")
    assert "counts 60 rows" in str(fleet.baseline(DATA, ["sbp"], by="arm"))
    notes = " ".join(fleet.glm(DATA, "sbp ~ arm", standard_errors="cluster").notes)
    assert "only one row per person" in notes
    assert "--id" not in notes
