"""Devices that disagree on a column's codes, unit, magnitude or name (STAT-039, STAT-069)."""

import numpy as np
import pytest
from roost.client.errors import UsageError
from roost.client.tabular.model_builder import model_from_schema
from roost.client_wasm.images import PREVIOUS_STATISTICS_DIGEST
from roost.tables import InputColumn, OutputColumn, Schema

from scripts.stats_driver import run_query
from tests.client_wasm.stats.tables import counts, moments, policy_env
from tests.stats.fleet import DATA, LocalFleet

pytestmark = pytest.mark.extra


def site(seed, *, differs):
    random, rows = np.random.default_rng(seed), 90
    died, weight = (random.random(rows) < 0.4) * 1, random.normal(77, 14, rows).round(1)
    return {
        "days": random.integers(1, 365, rows),
        "died": died,
        "outcome": np.where(died, "deceased" if differs else "dead", "alive"),
        "status": died + (not differs),
        "grade": random.integers(0, 4, rows) + differs,
        "creatinine": random.lognormal(0, 0.4, rows).round(2) * (88 if differs else 1),
        "mass": weight * (2.2 if differs else 1),
        "stay": random.exponential(300, rows).round() / (30 if differs else 1),
        "change": random.normal(0, 2, rows).round(2) * (1000 if differs else 1),
        "weight": weight if differs else [f"{value} kg" for value in weight],
        "height": [f"{value + 90:.1f} cm" for value in weight] if differs else weight + 90,
        "crp": [""] * rows if differs else weight / 10,
        "ward": ["NA"] * rows if differs else random.choice(["east", "west"], rows),
        "Age" if differs else "age": random.integers(30, 90, rows),
        "Heart Rate" if differs else "heart_rate": random.integers(50, 99, rows),
    }


@pytest.fixture(scope="module")
def imported(tmp_path_factory):
    return LocalFleet(tmp_path_factory.mktemp("sites"), [site(n, differs=n == 2) for n in range(3)])


@pytest.mark.parametrize(
    ("column", "expected"),
    [
        ("outcome", "alive (3), dead (2), deceased (1)"),
        ("status", "0 (1), 1 (3), 2 (2)"),
        ("grade", "may code 'grade' differently"),
        ("creatinine", "much larger on 1 of 3"),
        ("mass", "much larger on 1 of 3"),
        ("stay", "much smaller on 1 of 3"),
        ("change", "much smaller on 2 of 3"),
        ("weight", "no unit on 1 of 3 devices, and is in kg"),
        ("height", "no unit on 2 of 3 devices, and is in cm"),
        ("crp", "empty on 1 of 3 devices"),
        ("ward", "empty on 1 of 3 devices"),
    ],
)
def test_a_disagreement_is_the_first_note(fleet, column, expected):
    result = fleet.describe(DATA, [column], quantiles=())
    assert expected in result.notes[0]
    assert not any(row["unit"] for row in result.rows())


def test_events_terms_groups_and_filters_are_compared(fleet):
    results = {
        "outcome": fleet.km(DATA, time="days", event="outcome == dead"),
        "status": fleet.cox(DATA, "days", time="weight", event="status == 2"),
        "creatinine": fleet.glm(DATA, "died ~ creatinine", family="binomial"),
        "crp": fleet.glm(DATA, "days ~ crp"),
        "grade": fleet.histogram(DATA, "days", by="grade"),
        "mass": fleet.describe(DATA, ["days"], where="mass < 90"),
    }
    for column, result in results.items():
        assert any(note.startswith("Warning") and repr(column) in note for note in result.notes)


def test_disagreement_between_equally_many_devices_is_reported(tmp_path):
    fleet = LocalFleet(tmp_path, [site(n, differs=n % 2) for n in range(4)])
    notes = fleet.describe(DATA, ["outcome", "status", "mass"], quantiles=()).notes
    assert [note.split("'")[1] for note in notes] == ["outcome", "status", "mass"]


@pytest.mark.parametrize("seed", range(3))
def test_ordinary_differences_between_sites_cause_no_warning(tmp_path, seed):
    random = np.random.default_rng(seed)
    sites = [
        {
            "age": random.normal(50 + 5 * index, 10, rows).round(),
            "cost": random.lognormal(5, 1.5, rows).round(2),
            "children": random.poisson(2, rows),
            "beds": [10.5 * rows] * rows,
            "clinic": [index] * rows,
        }
        for index, rows in enumerate([400, 90, 40, 12])
    ]
    assert "Warning" not in str(LocalFleet(tmp_path, sites).describe(DATA, quantiles=()))


@pytest.mark.parametrize(("name", "other"), [("age", "Age"), ("heart_rate", "Heart Rate")])
def test_another_spelling_of_a_column_is_named(fleet, name, other):
    with pytest.raises(UsageError, match=f"also spelled '{other}'"):
        fleet.glm(DATA, f"days ~ {name}")
    assert f"also spelled '{other}'" in fleet.describe(DATA, [name]).notes[0]


def test_a_forbidden_check_is_reported_as_skipped(fleet):
    noisy = fleet.describe(DATA, epsilon=1, bounds={"mass": (0, 300)})
    assert "agree was skipped" in noisy.notes[-1]
    assert all("privacy" in query for query in fleet.queries)
    fleet.settings = {"site-2": {"analyses": ["km"]}}
    notes = fleet.km(DATA, time="stay", event="outcome == dead", where="days > 100").notes
    assert "the magnitude of 'stay'" in notes[0]
    assert "skipped for 'outcome': the policy of site-2" in notes[-1]
    assert "deceased (1)" in notes[-1]
    fleet.settings = {"site-2": {"min_cell": 28}}
    notes = fleet.describe(DATA, ["days"], where="grade >= 0", quantiles=()).notes
    assert "skipped for 'grade': an owner's policy refused it" in notes[-1]


def test_a_device_of_the_previous_release_sums_with_its_own_guest(fleet):
    """STAT-076."""
    expected = fleet.describe(DATA, ["mass"]).tables
    fleet.settings = {"site-1": {"min_subset": 5}, "site-2": {"min_subset": 5}}
    readers = {DATA: {f"sha256:{PREVIOUS_STATISTICS_DIGEST}": 3}}
    terms = {"digests": [PREVIOUS_STATISTICS_DIGEST], "guarded": (DATA,), "readers": readers}
    fleet.fields = {"site-1": terms}
    assert fleet.describe(DATA, ["mass"]).tables == expected


def test_devices_receive_rounded_values_and_return_only_flags(fleet):
    fleet.histogram(DATA, "mass")
    assert fleet.queries[-1]["compare"] == [[270, 110, pytest.approx(48, abs=3)]]
    assert fleet.totals[-1].split()[6:] == ["2", "1"]


def published_sizes(fleet, op):
    """Return the rows in the first cell of each total of an operation, except for flags."""
    sums = zip(fleet.queries, fleet.totals, strict=True)
    return {total.split()[7] for q, total in sums if q["op"] == op and "compare" not in q}


@pytest.fixture(scope="module")
def incomplete(tmp_path_factory):
    """Three sites in which one person lacks `change`, and the first ten have one `mass`."""
    sites = [site(n, differs=n == 2) | {"early": np.zeros(90, int)} for n in range(3)]
    sites[0]["change"][0] = sites[0]["mass"][1:10] = np.nan
    sites[0]["early"][:10] = 1
    return LocalFleet(tmp_path_factory.mktemp("incomplete"), sites)


@pytest.mark.parametrize("selection", [{"where": "early == 0"}, {"by": "early"}])
def test_comparison_total_excludes_the_value_that_the_selection_omits(incomplete, selection):
    result = incomplete.describe(DATA, ["mass"], quantiles=(), **selection)
    assert published_sizes(incomplete, "moments") == {"260"}
    assert "the magnitude of 'mass'" in str(result.notes)


def test_comparison_total_excludes_the_row_that_the_model_drops(incomplete):
    result = incomplete.glm(DATA, "creatinine ~ change + I(outcome == 'dead') + grade")
    assert published_sizes(incomplete, "moments") == {"269"}
    assert not published_sizes(incomplete, "counts")
    for expected in ("magnitude of 'creatinine'", "may code 'outcome'", "skipped for 'grade'"):
        assert expected in " ".join(result.notes)


def test_categories_that_a_model_counts_anyway_are_compared_in_full(incomplete):
    assert "may code 'grade'" in incomplete.glm(DATA, "change ~ C(grade)").notes[0]


def test_a_filter_on_an_analysed_column_applies_to_every_sum_and_is_noted(fleet):
    result = fleet.histogram(DATA, "mass", where="mass < 90")
    assert all("where" in query for query in fleet.queries[1:])
    assert "could hide a device that has another unit for 'mass'" in result.notes[-1]


def test_withheld_rare_categories_cause_no_coding_warning(tmp_path):
    names = ["adeno", "large", "smallcell", "squamous"]
    sizes = [(8, 3, 9, 4), (3, 8, 4, 9), (4, 4, 9, 9)]
    sites = [{"cell": np.repeat(names, size), "x": np.arange(sum(size)) / 3} for size in sizes]
    fleet = LocalFleet(tmp_path, sites)
    assert "Warning" not in str(fleet.describe(DATA, ["cell"]))
    fleet.import_table("site-3", sites[2] | {"cell": ["SCLC", "SCC"] * 13})
    assert "may code 'cell'" in fleet.describe(DATA, ["cell"]).notes[0]


def test_a_site_with_only_t_among_boolean_sites_is_reported(tmp_path):
    sites = [{"flag": [*letters] * 10, "x": np.arange(20) / 3} for letters in ("tf", "tf", "tt")]
    assert "may code 'flag'" in LocalFleet(tmp_path, sites).describe(DATA, ["flag"]).notes[0]


MEANS = moments("died", compare=[[270, 0.4, 0.5]])
CODES = counts({"column": "died", "levels": ["0", "1"]}, compare=[[270, 160, 110]])


@pytest.mark.parametrize("query", [MEANS, CODES])
def test_a_comparison_obeys_every_rule_of_its_query(fleet, query):
    folder = fleet.root / "site-1"
    assert run_query(folder, query, policy_env({"min_cell": 5})).code == 0
    for rule in ({"min_cell": 50}, {"min_subset": 91}, {"columns": []}, {"analyses": ["roc"]}):
        outcome = run_query(folder, query, policy_env(rule))
        assert (outcome.code, outcome.outputs) == (77, {})
    assert run_query(folder, query, {"ROOST_COST": "ask"}).code == 77
    for invalid in (
        *({"compare": lists} for lists in ([], [[1]], [[1] * 4], [[1] * 3] * 2)),
        {"by": [{"column": "died", "levels": ["0"]}]},
        {"privacy": {"noise": 1}},
        {"devices": ["a"]},
    ):
        assert run_query(folder, query | invalid, {"PROPLET_ID": "a"}).code == 2


@pytest.mark.parametrize("letters", [("N", "S", "E"), ("xyz", "xyz", "y")])
def test_a_lone_letter_that_was_read_as_boolean_is_reported_with_the_fix(tmp_path, letters):
    sites = [{"zone": np.resize([*own], 30), "x": np.arange(30) / 3} for own in letters]
    warning = LocalFleet(tmp_path, sites).describe(DATA, ["zone"]).notes[0]
    assert "'zone' is yes/no on 1 of 3 devices" in warning
    assert "--words 'zone'" in warning


@pytest.mark.parametrize("others", [["Y", "N"], ["yes", "no", "unsure"]])
def test_a_lone_n_among_answers_is_pooled_as_no(tmp_path, others):
    sites = [{"a": np.resize(own, 30), "x": np.arange(30) / 3} for own in (others, others, ["N"])]
    result = LocalFleet(tmp_path, sites).describe(DATA, ["a"])
    assert result.tables["categories"][0]["count"] == 30 + 60 / len(others)
    assert "Warning" not in str(result)


def test_a_count_that_is_withheld_with_custom_levels_is_in_no_other_total(tmp_path):
    sizes = [(20, 5, 9, 0, 1), (20, 6, 0, 10, 1), (20, 6, 0, 0, 0)]
    sites = [{"k": np.repeat([*"abcdr"], size), "x": np.arange(sum(size)) / 3} for size in sizes]
    fleet = LocalFleet(tmp_path, sites)
    rows = fleet.histogram(DATA, "k", levels={"k": ["a", "b", "r"]}).rows()
    assert [row["count"] for row in rows] == [60, None, None, 19]
    assert not any("17" in total.split() for total in fleet.totals[1:])


@pytest.mark.parametrize(
    ("rare", "min_count"),
    [([7, 7], 5), ([7, 7, 7, 7, 9, 9], 5), ([7] * 6, 10)],
    ids=["withheld", "implied by the other category", "named but withheld"],
)
def test_counts_that_would_let_sums_imply_a_small_count_are_in_no_total(tmp_path, rare, min_count):
    grades = [[0] * 31 + [1] * 17 + rare, [0] * 30 + [2] * 19, [0] * 22 + [3] * 23]
    fleet = LocalFleet(tmp_path, [{"grade": g, "x": np.arange(len(g)) / 3} for g in grades])
    for analyse in (
        lambda: fleet.describe(DATA, ["grade"], quantiles=(), min_count=min_count),
        lambda: fleet.glm(DATA, "x ~ grade", min_count=min_count),
        lambda: fleet.glm(DATA, "x ~ I(grade == 1)", min_count=min_count),
        lambda: fleet.histogram(DATA, "x", bins=[0, 99], where="grade == 1", min_count=min_count),
    ):
        notes = analyse().notes
        assert not any({"83", "19", "23"} <= {*total.split()} for total in fleet.totals[1:])
        assert "skipped for 'grade'" in " ".join(notes)


def test_a_column_with_withheld_levels_gets_no_sum_from_the_comparison(tmp_path):
    doses = [[0.5] * 20 + [1.5] * 10 + [2.5] * rare for rare in (2, 0, 0)]
    fleet = LocalFleet(tmp_path, [{"dose": d, "x": np.arange(len(d)) / 3} for d in doses])
    result = fleet.histogram(DATA, "dose", levels={"dose": [0.5, 1.5, 2.5]})
    assert not published_sizes(fleet, "moments")
    assert "skipped for 'dose'" in " ".join(result.notes)


@pytest.fixture(scope="module")
def unlabeled(tmp_path_factory):
    """Three sites in which one person lacks `died` and another `outcome`, with a classifier."""
    sites = [site(n, differs=n == 2) for n in range(3)]
    sites[0]["died"], sites[0]["outcome"][1] = ["", *sites[0]["died"][1:]], ""
    fleet = LocalFleet(tmp_path_factory.mktemp("unlabeled"), sites)
    schema = Schema((InputColumn("mass", "number", "", 77, 14),), OutputColumn("died", ("0", "1")))
    fleet.model = model_from_schema(schema, [4], 1)
    return fleet


@pytest.mark.parametrize(("by", "used"), [(None, "269"), ("outcome", "268")])
def test_km_compares_only_the_rows_of_its_curves(unlabeled, by, used):
    result = unlabeled.km(DATA, time="mass", event="died", until=400, by=by, min_count=1)
    assert published_sizes(unlabeled, "moments") == {used}
    assert "the magnitude of 'mass'" in " ".join(result.notes)


def test_km_that_chooses_its_range_gets_no_second_sum_of_times(unlabeled):
    result = unlabeled.km(DATA, time="mass", event="died")
    assert len(published_sizes(unlabeled, "moments")) == 1
    assert unlabeled.totals[-1].split()[1] == "269"
    assert "the magnitude of 'mass'" in " ".join(result.notes)


@pytest.mark.parametrize(("by", "used"), [(None, "269"), ("outcome", "268")])
def test_km_without_until_sums_only_the_times_of_its_curves(unlabeled, by, used):
    result = unlabeled.km(DATA, time="mass", event="died", by=by, min_count=1)
    assert published_sizes(unlabeled, "moments") == {used}
    assert result.cohort.rows == 270


def test_km_without_until_runs_if_an_owner_refuses_to_exclude_one_row(unlabeled, monkeypatch):
    expected = unlabeled.km(DATA, time="mass", event="died").tables
    monkeypatch.setattr(unlabeled, "settings", {"site-1": {"min_subset": 10, "analyses": ["km"]}})
    assert unlabeled.km(DATA, time="mass", event="died").tables == expected


@pytest.mark.parametrize(
    ("rows", "sizes", "note"),
    [({"all_rows": True}, {"269"}, "magnitude of"), ({"holdout": 0.3}, set(), "skipped for")],
)
def test_roc_compares_no_rows_that_it_does_not_evaluate(unlabeled, rows, sizes, note):
    result = unlabeled.roc(DATA, **rows)
    assert published_sizes(unlabeled, "moments") == sizes
    assert f"{note} 'mass'" in " ".join(result.notes)
