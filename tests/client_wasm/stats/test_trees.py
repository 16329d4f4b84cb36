"""The operation `trees` matches its NumPy reference, with and without its cache."""

import json
import os
import random
import subprocess
from itertools import pairwise

import numpy as np
import pytest
from roost.boosting.fit import advance, start_fit
from roost.boosting.settings import BoostingSettings
from roost.boosting.totals import read_header

from scripts.graph_driver import SANITIZER_OPTIONS
from scripts.stats_driver import build_sanitized
from tests.support.boosting import add_answers, run_fit, schema_json

from .tables import REFUSED, policy_env
from .test_untrusted_input import mutated
from .tree_sites import CATEGORIES, GuestSite, reference_for, sample

IDENTITY = 2
"""The fingerprint and the locator, which the reference does not compute."""
SCHEMA = json.loads(schema_json(CATEGORIES, 2))
BINS = {"fit": "f", "schema": SCHEMA, "edges": [[-1, 0, 1], [], [0.5], []]}
UNITS = {"margin_unit": 2**-8, "gradient_unit": 1024, "hessian_unit": 1024, "loss_unit": 2**20}
SETUP = {**BINS, "base": [10], **UNITS}
FIRST, SECOND = "0 1 1 1 2 -1 -90 -1 70", "1 1 0 2 1 4 -1 33 -1 -21"


def counts(**setup):
    return {"op": "trees", "step": "counts", "setup": json.dumps(BINS | setup)}


def gradients(*trees, setup=SETUP, **more):
    nodes = {"growing": [FIRST], "nodes": [[0, 2], [0, 1]], "columns": [3, 0], "loss": True}
    full = {"op": "trees", "step": "gradients", "setup": json.dumps(setup), "trees": trees}
    return full | nodes | more


def after(site, known, *trees):
    """Return a query without its setup, for a cache that holds the trees `known`."""
    site.reference.answer(json.dumps(gradients(*known)))
    query = gradients(*trees, after=site.reference.digest)
    del query["setup"]
    return query


@pytest.fixture
def site(tmp_path):
    x, y = sample(1500, 2)
    site = GuestSite(tmp_path, x, y, 2)
    site.reference = reference_for(x, y)
    return site


def assert_matches(site, query, *trees):
    expected = site.reference.answer(json.dumps(gradients(*trees)))
    np.testing.assert_array_equal(site.answer(query)[IDENTITY:], expected[IDENTITY:])


@pytest.mark.parametrize("classes", [0, 1, 2, 3])
def test_every_total_of_a_fit_equals_the_reference(tmp_path, classes):
    """The sites are uneven, and one is too small to hold out rows (STAT-090 to STAT-094)."""
    x, y = sample(2600, classes)
    parts = [(x[start:end], y[start:end]) for start, end in pairwise((0, 2300, 2597, 2600))]
    guests = [GuestSite(tmp_path / str(n), *part, classes) for n, part in enumerate(parts)]
    references = [reference_for(*part) for part in parts]
    settings = BoostingSettings.from_hyperparams({"trees": 3, "depth": 3})
    fit = start_fit("f", schema_json(CATEGORIES, classes), settings)
    while not fit.is_done:
        total, expected = (add_answers(sites, fit.query()) for sites in (guests, references))
        np.testing.assert_array_equal(total[IDENTITY:], expected[IDENTITY:])
        fit = advance(fit, total)
    assert fit.progress.held_out_rows == 259


@pytest.mark.parametrize("objective", ["poisson", "tweedie"])
def test_every_total_of_a_fit_of_rates_equals_the_reference(tmp_path, objective):
    """STAT-099. Half of the exposures are negative or missing, and amounts are in the millions."""
    x, y = sample(900, 0)
    amounts, schema = np.maximum(y, 0) * 3000, schema_json(CATEGORIES, 0)
    guest, reference = GuestSite(tmp_path, x, amounts, 0), reference_for(x, amounts)
    hyperparams = {"objective": objective, "exposure": "x2", "trees": 2, "depth": 2}
    fit = first = start_fit("f", schema, BoostingSettings.from_hyperparams(hyperparams))
    while not fit.is_done:
        total, expected = guest.answer(fit.query()), reference.answer(fit.query())
        np.testing.assert_array_equal(total[IDENTITY:], expected[IDENTITY:])
        fit = advance(fit, total)
    assert fit.progress.skipped_rows == (~(x[:, 2] > 0)).sum()
    guest.write(x, y)
    assert read_header(guest.answer(first.query())).negative_labels == (y[x[:, 2] > 0] < 0).sum()


def test_the_model_does_not_depend_on_how_rows_are_spread(tmp_path):
    x, y = sample(900, 2)
    order, models = np.argsort(x[:, 0]), []
    for name, parts in (("pooled", [np.arange(900)]), ("split", np.split(order, [7, 200]))):
        sites = [GuestSite(tmp_path / f"{name}{len(p)}", x[p], y[p], 2) for p in parts]
        models.append(run_fit(sites, json.dumps(SCHEMA), trees=2, depth=3, holdout=0).model())
    assert len(models[0].nodes) > 6
    np.testing.assert_array_equal(models[0].nodes, models[1].nodes)


def test_a_cached_fit_advances_once_and_misses_other_states(site):
    """STAT-095."""
    miss = site.run(after(site, []))
    assert (miss.code, miss.outputs, "not cached" in miss.stderr) == (2, {}, True)
    assert_matches(site, gradients())
    for _ in range(2):  # A retry must not add the tree again.
        assert_matches(site, after(site, [], FIRST), FIRST)
    assert_matches(site, after(site, [], FIRST, SECOND), FIRST, SECOND)
    assert site.run(after(site, [], SECOND)).code == 2
    assert_matches(site, gradients(SECOND), SECOND)

    files = {path: path.stat().st_mtime_ns for path in site.keep.iterdir()}
    assert_matches(site, after(site, [SECOND]), SECOND)
    assert {path: path.stat().st_mtime_ns for path in site.keep.iterdir()} == files


def test_full_queries_need_no_storage(site):
    site.keep = None
    assert_matches(site, gradients(FIRST, SECOND), FIRST, SECOND)


def test_a_fit_ignores_rows_that_are_appended_meanwhile(site):
    """STAT-095."""
    before = site.answer(gradients(FIRST))
    site.write(*sample(1700, 2, seed=1))
    for query in (after(site, [FIRST]), gradients(FIRST)):
        np.testing.assert_array_equal(site.answer(query), before)
    later = site.answer(gradients(FIRST, setup=SETUP | {"fit": "later"}))
    assert (later[0] != before[0], later[2] + later[3]) == (True, 1700)


@pytest.mark.parametrize("event", ["rows removed", "a day passed", "truncated"])
def test_an_outdated_snapshot_is_deleted(site, event):
    """STAT-095."""
    site.answer(gradients())
    (rows,) = site.keep.glob("*.rows")
    if event == "rows removed":
        site.write(*sample(1499, 2))
    elif event == "truncated":
        os.truncate(rows, 100)
    else:
        os.utime(rows, (0, rows.stat().st_mtime - 90_000))
    assert (site.run(after(site, [])).code, [*site.keep.iterdir()]) == (2, [])


def test_the_cache_holds_the_four_latest_fits(site):
    site.answer(gradients())
    for number in range(4):
        assert site.run(after(site, [])).code == 0
        site.answer(gradients(setup=SETUP | {"fit": str(number)}))
    assert (site.run(after(site, [])).code, len([*site.keep.iterdir()])) == (2, 8)


def test_people_are_held_out_whole_and_unknown_classes_are_skipped(tmp_path):
    """STAT-092."""
    (x, y), people = sample(900, 3), np.arange(900) // 3
    site = GuestSite(tmp_path, x, y, 3, people)
    is_held_out = reference_for(x[:300], y[:300], 0.25).held_out[people]
    expected = [(~is_held_out & (y < 2)).sum(), (is_held_out & (y < 2)).sum(), (y == 2).sum()]
    for query in (counts(holdout=0.25), gradients(setup=SETUP | {"holdout": 0.25})):
        assert site.answer(query)[2:5].tolist() == expected


def with_input(index, **changes):
    inputs = [{**c, **changes} if n == index else c for n, c in enumerate(SCHEMA["inputs"])]
    return {**SCHEMA, "inputs": inputs}


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        (counts() | {"where": []}, 'unknown key "where"'),
        (counts() | {"loss": True}, 'cannot have "loss"'),
        (counts(base=[0]), 'cannot have "base"'),
        (counts(edges=[[]]), "one list for each input"),
        (counts(edges=[[1, 0], [], [], []]), "ascending float32"),
        (counts(edges=[[1e39], [], [], []]), "ascending float32"),
        (counts(edges=[[0] * 1101, [], [], []]), "more than 1100 edges"),
        (counts(edges=[[], [1], [], []]), "words cannot have edges"),
        (counts(schema=json.loads(schema_json(CATEGORIES, 101))), "1 to 100 classes"),
        (counts(schema=json.loads(schema_json(CATEGORIES, 0))), "the model predicts y (a number)"),
        (counts(schema=with_input(0, name="other")), "has no column other"),
        (counts(schema=with_input(0, words=["a"]), edges=[[]] * 4), "where the model takes words"),
        (gradients(after="0" * 64), 'cannot have "setup"'),
        (gradients(after="0"), "must be a SHA-256 digest"),
        (gradients(setup=BINS), 'needs "base"'),
        (gradients(setup=SETUP | {"base": [0, 0]}), "one value per output"),
        (gradients(setup=SETUP | {"base": [1e300]}), "integers of at most"),
        (gradients(setup=SETUP | {"loss_unit": 3}), "power of two"),
        (gradients(columns=[4]), "no input 4"),
        (gradients(nodes=[[0, 0]]), "not a leaf"),
        (gradients(nodes=[[0, 3]]), "not a leaf"),
        (gradients(nodes=[[1, 1]]), "no tree for output 1"),
        (gradients(nodes=[[0, 1]] * 7000), "the limit is 4000000"),
        (gradients(growing=[FIRST] * 2), "more trees than"),
        (gradients(""), "must be integers"),
        (gradients("-1 " + "9" * 19), "must be integers"),
        (gradients("-1"), "ends within a leaf"),
        (gradients("1 1 0 9 1"), "ends within a split"),
        (gradients("4 1 0 1 1 -1 0 -1 0"), "unknown input"),
        (gradients("0 0 0 1 1 -1 0"), "child before its parent"),
        (gradients("0 1 2 1 1 -1 0 -1 0"), "side 0 or 1"),
        (gradients("0 1 0 2 1 2 -1 0 -1 0"), "at one cell"),
        (gradients("0 1 0 1 5 -1 0 -1 0"), "cell that its input lacks"),
        (gradients("0 1 0 1 1 -1 0"), "lacks a child"),
        (gradients("-1 0 -1 0"), "without a parent"),
        (gradients("0 1 0 1 1 0 2 0 1 1 -1 0 -1 0"), "two parents"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_invalid_query_is_rejected(site, query, reason):
    """STAT-091, STAT-093."""
    outcome = site.run(query)
    assert (outcome.code, outcome.outputs) == (2, {})
    assert reason in outcome.stderr


TREES = {"analyses": ["trees"]}


def guarded(*settings, datasets=1):
    return {"ROOST_GUARDED": str(datasets), **(policy_env(*settings) if settings else {})}


@pytest.mark.parametrize(
    ("env", "reason"),
    [
        (guarded(TREES), None),
        (guarded({"analyses": ["glm"], "min_subset": 150}, TREES), None),
        (guarded(), "needs trees"),
        (guarded({}), "needs trees"),
        (policy_env({}, TREES), "needs trees"),
        (guarded(TREES, datasets=2), "only one guarded dataset"),
        (guarded(TREES, {"min_cell": 2}), "min_cell"),
        (guarded(TREES) | {"ROOST_COST": "ask"}, "privacy budget"),
        (guarded(TREES, {"columns": ["x0", "x1", "x3", "y"]}), "column x2"),
        (guarded(TREES, {"columns": ["x0", "x1", "x2", "x3"]}), "column y"),
        (guarded(TREES, {"min_subset": 1351}), "training rows"),
    ],
)
def test_the_owners_terms_apply_also_to_a_cached_fit(site, env, reason):
    """STAT-096."""
    site.answer(gradients())
    site.env = env
    for query in (counts(), after(site, [])):
        outcome = site.run(query)
        assert outcome.code == (0 if reason is None else REFUSED), outcome.stderr
        assert (reason or "") in outcome.stderr


@pytest.mark.parametrize(("allowed", "code"), [("x2", 0), ("X2", REFUSED)])
def test_the_owners_columns_apply_to_the_tables_own_heading(site, allowed, code):
    """TABLE-091."""
    query = gradients()
    query["setup"] = query["setup"].replace('"x2"', '"X2"')
    site.env = guarded(TREES, {"columns": ["x0", "x1", allowed, "x3", "y"]})
    assert '"X2"' in query["setup"]
    assert site.run(query).code == code


@pytest.mark.parametrize(
    ("env", "code"),
    [
        (guarded(TREES), REFUSED),
        (guarded(TREES, {"per_device": True}), 0),
        (guarded(TREES, {"per_device": True}, datasets=2), REFUSED),
        (guarded(TREES, {"per_device": True, "analyses": ["km"]}), REFUSED),
        (guarded(TREES, {}), REFUSED),
    ],
)
def test_an_entry_for_trees_neither_allows_nor_forbids_other_analyses(site, env, code):
    """STAT-096."""
    site.env = env | {"PROPLET_ID": "a"}
    terms = [{"column": "x0"}, {"column": "x2"}]
    assert site.run({"op": "products", "terms": terms, "devices": ["a"]}).code == code


def test_too_few_held_out_people_are_left_out_of_the_result(site):
    """STAT-096."""
    for query in (counts(), gradients()):
        site.env = guarded(TREES, {"min_subset": 150})
        expected = site.answer(query).copy()
        assert expected[3] == 150
        expected[3] = expected[11:17] = 0
        site.env = guarded(TREES, {"min_subset": 151})
        np.testing.assert_array_equal(site.answer(query), expected)


def test_any_query_deletes_an_expired_snapshot(site):
    """STAT-095."""
    statistics = {"op": "products", "terms": [{"column": "x0"}, {"column": "x2"}]}
    site.answer(gradients())
    assert (site.run(statistics).code, len([*site.keep.iterdir()])) == (0, 2)
    for file in site.keep.iterdir():
        os.utime(file, (1e9, 1e9))
    assert (site.run(statistics).code, [*site.keep.iterdir()]) == (0, [])


def mutated_tree(text, r):
    numbers = text.split()
    numbers[r.randrange(len(numbers))] = r.choice(
        ["", "-1", "0", "1", "2", "3", "5", "301", "9" * 18]
    )
    return " ".join(filter(None, numbers))


@pytest.mark.thorough
def test_mutated_queries_never_corrupt_memory(site, tmp_path):
    """The cache persists between the cases, so that they also meet each other's fits."""
    build_sanitized(program := tmp_path / "stats")
    for name in ("in", "out", "data"):
        (tmp_path / name).mkdir()
    (tmp_path / "data/table").symlink_to(site.table)
    succeeded = 0
    for seed in range(600):
        r = random.Random(seed)
        query = r.choice([
            gradients(FIRST, setup=mutated(SETUP, r)),
            gradients(FIRST, mutated_tree(SECOND, r)),
            gradients(growing=[mutated_tree(FIRST, r)]),
            mutated(gradients() | {"trees": [FIRST]}, r),
            counts() | {"setup": json.dumps(mutated(BINS, r))},
        ])  # fmt: skip
        (tmp_path / "in/query").write_text(json.dumps({"v": 1, "data": "table", **query}))
        done = subprocess.run(
            [program], cwd=tmp_path, env=SANITIZER_OPTIONS, capture_output=True, check=False
        )
        assert done.returncode in (0, 2), (seed, done.stderr.decode())
        succeeded += done.returncode == 0
    assert succeeded > 60
