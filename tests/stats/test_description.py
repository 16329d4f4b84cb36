"""Descriptions and histograms, which need no optional package."""

import json
import subprocess
import sys

import numpy as np
import pytest
from roost.client.errors import RoostError, UsageError
from roost.protocol.task import accounting
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.privacy_budgets import Budget
from roost.stats.columns import merge_columns
from roost.stats.errors import AnalysisRefusedError, CohortChangedError

from tests.stats.fleet import DATA, LocalFleet, clinics, patients, pool, write_csv

POOLED = pool(clinics())
QUARTILES = {"25%": 0.25, "50%": 0.5, "75%": 0.75}


def check_numeric(row, values):
    present = values[~np.isnan(values)]
    assert (row["count"], row["missing"]) == (len(present), len(values) - len(present))
    assert row["mean"] == pytest.approx(present.mean(), rel=1e-12)
    assert row["std"] == pytest.approx(present.std(ddof=1), rel=1e-9)
    for key, probability in QUARTILES.items():
        assert abs(row[key] - np.quantile(present, probability)) <= row["error"] * (1 + 1e-9)


def counts_of(result, column):
    return {r["level"]: r["count"] for r in result.rows("categories") if r["column"] == column}


@pytest.mark.parametrize("min_count", [1, 5])
def test_describe_matches_the_pooled_table(fleet, min_count):
    """STAT-060, STAT-064."""
    result = fleet.describe(DATA, min_count=min_count)
    rows = {row["column"]: row for row in result.rows()}
    assert [*rows] == ["age", "weight", "seen", "years", "visits", "days"]
    for name, row in rows.items():
        check_numeric(row, POOLED[name].astype(float))
        assert row["error"] < 0.1 * row["std"]
    for name in ("sex", "ward", "smoker"):
        assert counts_of(result, name) == dict(zip(*np.unique_counts(POOLED[name]), strict=True))
    assert rows["age"]["50%"] == np.median(POOLED["age"])
    assert "Cohort:  3 devices, 660 people, 660 rows, 0 dropped" in str(result)
    assert json.loads(json.dumps(result.to_dict(), allow_nan=False))["cohort"]["sums"] == 5


def test_describe_applies_filters_and_groups(fleet):
    where = ["age >= 40 and (ward in (east, 'west') or smoker = yes)", "weight is not missing"]
    result = fleet.describe(DATA, ["weight"], where=where, by="sex")
    chosen = np.isin(POOLED["ward"], ["east", "west"]) | (POOLED["smoker"] == "yes")
    chosen &= (POOLED["age"] >= 40) & ~np.isnan(POOLED["weight"])
    assert [row["group"] for row in result.rows()] == ["f", "m"]
    for row in result.rows():
        check_numeric(row, POOLED["weight"][chosen & (POOLED["sex"] == row["group"])])
    assert result.cohort.rows == chosen.sum()


def test_an_outlier_does_not_ruin_the_quantiles(tmp_path):
    sites = [{"x": np.round(np.random.default_rng(n).normal(50, 5, 200), 2)} for n in range(3)]
    sites[0]["x"][:6] = 3e5 + np.arange(6)
    (row,) = LocalFleet(tmp_path, sites).describe(DATA, min_count=1).rows()
    check_numeric(row, pool(sites)["x"])
    assert row["error"] < 0.5


def test_describe_handles_person_ids_dates_case_variants_and_absent_columns(tmp_path):
    def site(words, **more):
        dates = np.datetime64("2024-01-01") + np.arange(40).astype("timedelta64[D]")
        return {"patient": np.arange(40) // 2, "day": dates.astype(str), "sex": words * 20, **more}

    sites = [
        site(["Female", "Male"]),
        site(["Female", "Male"]),
        site(["female", "MALE"], x=range(40)),
    ]
    fleet = LocalFleet(tmp_path, sites, id="patient")
    result = fleet.describe(DATA, where="day >= 2024-01-11")
    assert (result.cohort.people, result.cohort.rows) == (45, 90)
    assert counts_of(result, "sex") == {"Female": 45, "Male": 45}
    assert [(r["count"], r["missing"]) for r in result.rows()] == [(90, 0), (30, 60)]
    assert "2024-01-25" in str(result)
    assert "'x' is absent on 2 of 3 devices" in str(result)
    with pytest.raises(UsageError, match="2 of 3 devices have no column 'x'"):
        fleet.histogram(DATA, "x")


def test_columns_with_different_units_are_not_pooled(tmp_path):
    sites = [
        {"n": range(30), "w": [f"{n + 50} {unit}" for n in range(30)]}
        for unit in ("kg", "kg", "lb")
    ]
    fleet = LocalFleet(tmp_path, sites)
    assert "'w' is omitted: its unit differs between devices (kg, lb)" in str(fleet.describe(DATA))
    with pytest.raises(UsageError, match="cannot pool the column 'w'"):
        fleet.histogram(DATA, "w")


def test_histogram_equals_numpy(fleet):
    result = fleet.histogram(DATA, "seen", bins=8, bounds={"seen": (1.7e9, 1.7002e9)}, min_count=1)
    expected = np.histogram(POOLED["seen"], 8, (1.7e9, 1.7002e9))[0]
    assert [row["count"] for row in result.rows()] == expected.tolist()


def test_default_bins_are_round_and_cover_only_the_values(fleet):
    result = fleet.histogram(DATA, "age", levels={"agee": ["1"]})
    assert [row["low"] for row in result.rows()] == [30, 40, 50, 60, 70, 80]
    assert "'agee' are unused" in str(result)


def test_small_bins_are_merged_before_they_are_published(fleet):
    """STAT-062."""
    result = fleet.histogram(DATA, "weight", bins=60)
    weights = POOLED["weight"]
    for row in result.rows():
        low, high = row["low"] or -np.inf, row["high"] or np.inf
        assert row["count"] == ((low <= weights) & (weights < high)).sum()
        assert not 0 < row["count"] < 5
    assert "merged" in fleet.totals[[query["op"] for query in fleet.queries].index("counts")]
    assert "were merged with their neighbors" in str(result)
    assert result.cohort.dropped == np.isnan(weights).sum()


@pytest.fixture
def rare(tmp_path):
    sites = clinics()
    sites[0]["ward"][:2] = "icu"
    return LocalFleet(tmp_path, sites)


def test_a_rare_category_is_withheld_with_a_complement(rare):
    """STAT-062."""
    result = rare.describe(DATA, ["ward"])
    withheld = [level for level, count in counts_of(result, "ward").items() if count is None]
    assert withheld == ["west", "(other)"]
    assert "icu" not in str(result)
    assert "are withheld (*)" in str(result)
    exact = rare.describe(DATA, ["ward"], levels={"ward": ["icu", "west"]}, min_count=1)
    assert counts_of(exact, "ward")["icu"] == 2


def test_a_column_of_zeros_and_ones_has_no_mean_that_reveals_a_small_count(tmp_path):
    """STAT-062."""
    sites = [{"age": range(40), "fell": [1] + [0] * 39, "died": [0, 1] * 20}] * 3
    result = LocalFleet(tmp_path, sites).describe(DATA)
    assert [row["column"] for row in result.rows()] == ["age"]
    assert counts_of(result, "fell") == {"0": None, "1": None}
    assert counts_of(result, "died") == {"0": 60, "1": 60}


def test_rare_group_is_merged_into_other(rare):
    """STAT-063."""
    result = rare.describe(DATA, ["age"], by="ward")
    assert [row["group"] for row in result.rows()] == ["east", "north", "(other)"]
    assert sum(row["count"] for row in result.rows()) == 660
    assert "The group (other) includes west" in str(result)


def test_selection_below_the_minimum_count_is_rejected(fleet):
    with pytest.raises(RoostError, match=r"below the minimum of 5.*'est' is not a known category"):
        fleet.describe(DATA, ["age"], where="ward == est")


def test_per_device_results_require_consent_from_every_owner(fleet):
    fleet.settings = {name: {"per_device": True} for name in fleet.names[:2]}
    with pytest.raises(AnalysisRefusedError, match=r"site-3 would refuse.*--per-device"):
        fleet.describe(DATA, ["age"], per_device=True)
    fleet.settings["site-3"] = {"per_device": True}
    rows = fleet.describe(DATA, ["age"], per_device=True).rows()
    assert [row["device"] for row in rows] == fleet.names
    for row, site in zip(rows, clinics(), strict=True):
        check_numeric(row, site["age"].astype(float))


@pytest.mark.parametrize(
    ("settings", "fields", "message"),
    [
        ({"analyses": ["glm"]}, {}, "histogram is not allowed.*--analyses"),
        ({"columns": ["age"]}, {}, "the column 'sex' is not allowed.*--columns"),
        ({}, {"guarded": (DATA,), "readers": {DATA: {}}}, "guest is not allowed.*stats allow"),
        ({}, {"sums_of": {DATA: 4}}, "a sum must have 4 devices"),
        ({}, {"budgets": {DATA: Budget(epsilon=1, delta=1e-5)}}, "add --epsilon"),
    ],
)
def test_published_policies_are_checked_before_any_query(fleet, settings, fields, message):
    """STAT-061."""
    fleet.settings, fleet.fields = {"site-2": settings}, {"site-2": fields}
    with pytest.raises(AnalysisRefusedError, match=f"site-2 would refuse.*{message}") as refused:
        fleet.histogram(DATA, "age", by="sex")
    assert (fleet.queries, refused.value.details["devices"]) == ([], ["site-2"])


def test_misspelled_column_gets_a_suggestion_under_a_column_policy(fleet):
    """STAT-061."""
    fleet.settings = {"site-2": {"columns": ["age", "smoker", "height"]}}
    with pytest.raises(UsageError, match=r"no column 'smokr' \(did you mean 'smoker'\?\)"):
        fleet.histogram(DATA, "smokr")
    with pytest.raises(AnalysisRefusedError, match="'weight' is not allowed"):
        fleet.histogram(DATA, "weight")
    fleet.settings = dict.fromkeys(fleet.names, fleet.settings["site-2"])
    with pytest.raises(AnalysisRefusedError, match=r"did you mean 'smoker'\?"):
        fleet.histogram(DATA, "smokr")


@pytest.mark.parametrize(
    ("levels", "is_suspect"),
    [
        ({"female": 3, "male": 3, "1": 1, "2": 1}, True),
        ({"female": 3, "F": 1, "unknown": 4}, True),
        ({"female": 3, "FEMALE": 1, "male": 3, "Male": 1}, False),
        ({"I": 4, "II": 4, "III": 4, "IV": 3}, False),
        ({"a": 3, "b": 3, "c": 3, "d": 3}, False),
        ({"bonn": 1, "leeds": 1, "lyon": 1, "ohio": 1}, False),
    ],
)
def test_mixed_codings_are_detected_from_category_names(levels, is_suspect):
    items = {("level", "x", name): count for name, count in levels.items()}
    columns = merge_columns({("column", "x", "words", None, 0): 4, **items}, 4)
    assert bool(columns["x"].mixed_codings) == is_suspect


def test_a_refusal_names_the_likely_rule(fleet):
    fleet.settings = {"site-3": {"min_cell": 5, "columns": ["age", "weight"]}}
    with pytest.raises(AnalysisRefusedError, match=r"site-3 refused.*\(min_cell\).*fewer --bins"):
        fleet.histogram(DATA, "weight")
    result = fleet.describe(DATA)
    assert [(row["column"], "50%" in row) for row in result.rows()] == [
        ("age", False),
        ("weight", False),
    ]
    assert "the policy of site-3 does not" in " ".join(result.notes)


def test_offline_devices_are_named(tmp_path):
    fleet = LocalFleet(tmp_path, [patients(40, seed) for seed in range(4)])
    fleet.fields = {"site-2": {"status": PresenceStatus.OFFLINE}}
    assert "not included: site-2" in str(fleet.describe(DATA, ["age"]))
    with pytest.raises(RoostError, match="draining or incompatible: site-2"):
        fleet.describe(DATA, devices=fleet.names)


def test_reimport_during_an_analysis_fails_and_names_the_device(tmp_path):
    """The rows are identical, so only the snapshot differs (STAT-060)."""
    fleet = LocalFleet(tmp_path, clinics())
    fleet.before_sum = lambda q: q["op"] == "counts" and fleet.import_table("site-2", clinics()[1])
    with pytest.raises(CohortChangedError, match="imported again on site-2 during"):
        fleet.describe(DATA, ["age"])


def test_noise_has_the_stated_size_and_cost(fleet, tmp_path):
    """STAT-066.

    The noise is secret, so each bound is 7 standard errors wide. For the standard deviation of 400
    counts, the standard error is 3.5%.
    """
    sample = write_csv(tmp_path / "sample.csv", {"age": [30, 45, 61, 89], "sex": [*"fmfm"]})
    result = fleet.describe(DATA, epsilon=2, sample=sample, where="days > 0")
    noise, std = fleet.queries[0]["privacy"]["noise"], result.details["noise_std"]
    assert 1.97 < accounting.epsilon(accounting.gaussian(noise, 1, 3), 1e-5) <= 2
    assert std == pytest.approx(noise * 3**0.5)
    (row,) = result.rows()
    assert 0 < abs(row["mean"] - POOLED["age"].mean()) < 7 * row["noise"]
    assert abs(counts_of(result, "sex")["f"] - (POOLED["sex"] == "f").sum()) < 7 * std
    assert "3 devices, about" in str(result)

    empty = fleet.histogram(DATA, "age", bins=400, bounds={"age": (100, 200)}, epsilon=1)
    counts = [row["count"] for row in empty.rows() if row["low"]]
    assert np.std(counts) == pytest.approx(empty.details["noise_std"], rel=0.25)


def test_a_budget_is_checked_before_any_of_it_is_spent(fleet):
    fleet.fields = {"site-1": {"budgets": {DATA: Budget(epsilon=1, delta=1e-6)}}}
    with pytest.raises(AnalysisRefusedError, match=r"site-1 would refuse.*smaller --epsilon"):
        fleet.histogram(DATA, "age", bounds={"age": (0, 100)}, epsilon=1.5)
    assert fleet.queries == []


@pytest.mark.parametrize(
    ("column", "options", "message"),
    [
        ("agee", {}, r"no column 'agee' \(did you mean 'age'\?\)"),
        ("age", {"where": "age >"}, "expected a value, got the end"),
        ("age", {"where": "age > 3 sex == f"}, "expected `and` or `or`"),
        ("age", {"where": "(" * 30 + "age > 3"}, "nested"),
        ("age", {"where": " or ".join(["age > 1 and age < 9"] * 9)}, "more than 64"),
        ("age", {"where": "age > weight"}, "must be compared with a number, got 'weight'"),
        ("age", {"where": "sex > 3"}, "'sex' is categorical"),
        ("age", {"by": "weight"}, "categories of 'weight' are unknown"),
        ("age", {"bins": [3, 1]}, "ascending"),
        ("age", {"bins": 0}, "bins must be an integer from 1"),
        ("age", {"epsilon": 1}, "needs public bounds"),
        ("age", {"epsilon": float("nan")}, "epsilon must be from"),
        ("age", {"bounds": {"age": (5, 5)}}, "finite and ascending"),
    ],
)
def test_invalid_histogram_arguments_are_rejected(fleet, column, options, message):
    with pytest.raises(UsageError, match=message):
        fleet.histogram(DATA, column, **options)


def test_category_names_cannot_control_the_terminal(tmp_path):
    name = "\x1b[31mred\u202e"
    sites = [{"n": range(20), "kind": [name, "plain"] * 10}] * 3
    report = str(LocalFleet(tmp_path, sites).describe(DATA))
    assert all(line.isprintable() for line in report.split("\n"))
    assert r"\x1b[31mred" in report


def test_describe_needs_no_stats_extra_but_glm_plot_and_frame_do(fleet, monkeypatch):
    for name in ("scipy", "formulaic", "matplotlib", "pandas"):
        monkeypatch.setitem(sys.modules, name, None)
    result = fleet.describe(DATA, ["age"])
    assert "age" in str(result)
    for call in (lambda: fleet.glm(DATA, "age ~ sex"), result.plot, result.frame):
        with pytest.raises(UsageError, match="install Roost with the extra `stats`"):
            call()


def test_the_command_group_loads_without_numpy():
    """Owners run `roost stats allow` on devices that lack NumPy."""
    code = "import sys, roost.cli.commands.stats; sys.exit('numpy' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
