"""Invalid queries and damaged tables are rejected with a reason, and none corrupts memory."""

import json
import os
import random
import shutil
import subprocess
from collections import Counter

import numpy as np
import pytest

from scripts.graph_driver import SANITIZER_OPTIONS
from scripts.stats_driver import build_sanitized, run_query
from tests.client_wasm.runner import random_layers
from tests.client_wasm.test_tables import imported, model_for, schema_for

from .tables import INTERCEPT, SEX, condition, counts, indicator, moments, patients, write_table

FUZZ_CASES = int(os.environ.get("STATS_FUZZ_CASES", "300"))
AGE, DIED = {"column": "age"}, {"column": "died"}
AGES = {"column": "age", "low": 0, "high": 100, "bins": 10}
GLM = {"op": "glm", "family": "binomial", "response": DIED, "terms": [INTERCEPT, AGE]}
PRIVACY = {"noise": 1, "max_rows": 2}


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        (b'{"v":1,"v":1}', 'has "v" twice'),
        (b" " * (2**20 + 1), "larger than 1 MB"),
        (b'{"data":"\xff"}', "not UTF-8"),
        (counts(v=2), "needs a newer statistics guest"),
        (counts(data="../out"), "must be the name of a mount"),
        (counts(data="other"), "no data at /data/other"),
        (counts(analysis="describe"), 'unknown key "analysis"'),
        (counts(family="poisson"), 'cannot have "family"'),
        ({"op": "moments"}, 'needs "terms"'),
        ({"op": "median"}, 'unknown operation "median"'),
        (moments("sex"), "column sex holds words"),
        (moments(*["age"] * 257), "more than 256 terms"),
        (counts(where=[condition("age", ">", 1)] * 65), "more than 64 conditions"),
        (counts(where=[condition("sex", ">", "f")]), "needs a number"),
        (counts({**AGES, "bins": 20_001}), "bins must be from 1 to 20000"),
        (counts({**AGES, "low": 100}), "low must be below high"),
        (counts({"column": "age", "edges": [1, 1]}), "ascending"),
        (counts(*[{**AGES, "bins": 20_000}] * 3), "the limit is 80000"),
        (counts(by=[AGES] * 3), "1728 groups"),
        (counts(SEX, fine=True), "exactly one axis, with bins"),
        (counts(AGES, fine=True, privacy=PRIVACY), 'cannot have "privacy"'),
        (counts(privacy={"noise": 0}), "noise must be from 0.01"),
        (moments("age", privacy=PRIVACY), 'must have "low" and "high"'),
        ({**GLM, "privacy": PRIVACY}, 'cannot have "privacy"'),
        ({**GLM, "terms": [AGE] * 101}, "can have 100 terms"),
        ({**GLM, "terms": [{"factors": [{**AGE, "power": 3}] * 2}]}, "more than 4"),
        ({**GLM, "coefficients": [[1]]}, "each term needs a coefficient"),
        ({**GLM, "coefficients": []}, "expected 1 lists"),
        ({**GLM, "response": {**DIED, "scale": 2}}, "only a Gaussian response"),
        ({"op": "products", "terms": [AGE, INTERCEPT]}, "only plain columns"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_invalid_query_is_rejected(fleet, query, reason):
    """STAT-002, STAT-004."""
    outcome = run_query(fleet.folders[2], query)
    assert (outcome.code, outcome.outputs) == (2, {})
    assert reason in outcome.stderr


@pytest.mark.parametrize(
    ("file", "content", "reason"),
    [
        ("analysis.npy", np.zeros((3, 2)), "does not match"),
        ("analysis.npy", np.array([[0.0], [1], [2]]), "has a category"),
        ("analysis_subjects.npy", np.array([1, 0, 2], "<u4"), "is not sorted"),
        ("analysis_subjects.npy", np.array([0, 1], "<u4"), "does not match"),
        ("analysis_subjects.npy", np.zeros(3), "not of type u4"),
        ("analysis_subjects.npy", None, "cannot open"),
    ],
)
def test_damaged_table_is_rejected(tmp_path, file, content, reason):
    """STAT-002, TABLE-008."""
    write_table(tmp_path, {"sex": ["f", "m", "f"]}, [0, 1, 2])
    (tmp_path / file).unlink()
    if content is not None:
        np.save(tmp_path / file, content)
    outcome = run_query(tmp_path, counts(SEX))
    assert (outcome.code, outcome.outputs) == (2, {})
    assert reason in outcome.stderr


WHERE = [{"any": [condition("age", ">", 40), condition("sex", "in", ["f"])]}]
TERM = {"factors": [{**AGE, "transform": "log", "shift": 1, "power": 2}], "center": 16, "scale": 2}
SEEDS = [
    {"op": "discover", "cells": 40, "where": WHERE},
    {"op": "moments", "terms": [TERM, indicator("sex", "==", "m")], "by": [SEX], "complete": True},
    {"op": "moments", "terms": [{**AGE, "low": 0, "high": 90}], "privacy": PRIVACY},
    counts(AGES, SEX, where=WHERE, devices=["a", "b"]),
    counts({"column": "days", "edges": [0, 1, 50], "closed": "right"}, by=[AGES]),
    {**moments("age", "weight", "died"), "op": "products"},
    {"op": "survival", "time": {**AGES, "column": "days"}, "event": DIED, "curves": SEX},
    {**GLM, "offset": TERM, "coefficients": [[0.1, 0.01]]},
    {**GLM, "family": "poisson", "by": [SEX]},
    {"op": "cox", "time": "days", "event": DIED, "terms": [TERM], "coefficients": [[1]]},
    {"op": "cox", "time": "days", "event": DIED, "terms": [AGE], "time_step": 7, "by": [SEX]},
    {
        "op": "concordance",
        "time": "days",
        "event": DIED,
        "terms": [TERM],
        "coefficients": [[1]],
        "holdout": 0.5,
        "strata": [SEX],
    },
    {"op": "scores", "bins": 10, "holdout": 0.5, "by": [SEX]},
    {"op": "scores", "bins": 10, "rows": "held_out_private", "positive": "0"},
]
NUMBERS = [0, 1, 2, 3, -1, 0.5, 100, 20_000, 2**32, 1e-300, 1e38, 1e300, -1e300]
WORDS = ["age", "sex", "died", "seen", "weight", "", "f", "in", "missing", "sqrt", "cox", "all"]


def mutated(value, r):
    """Return `value` with one randomly chosen part changed."""
    if isinstance(value, dict) and value:
        key = r.choice([key for key in value if key != "op"] * 4 + list(value))
        if r.random() < 0.1:
            return {name: item for name, item in value.items() if name != key}
        return {**value, key: mutated(value[key], r)}
    if isinstance(value, list) and value:
        i = r.randrange(len(value))
        options = [[mutated(value[i], r)]] * 6 + [[], [value[i]] * r.choice([2, 3, 5, 300])]
        return [*value[:i], *r.choice(options), *value[i + 1 :]]
    if isinstance(value, bool):
        return not value
    return r.choice(WORDS if isinstance(value, str) else NUMBERS)


def damage(path, r):
    """Change a description's structure, an array's values, or a few bytes of any file."""
    if path.suffix == ".json" and r.random() < 0.7:
        path.write_text(json.dumps(mutated(json.loads(path.read_text()), r)))
    elif path.suffix == ".npy" and r.random() < 0.7:
        array = np.load(path).astype(r.choice(["<f8", "<f8", "<f4", "<u4"]), casting="unsafe")
        for _ in range(r.choice([1, 50]) if array.dtype.kind == "f" else 0):
            array.flat[r.randrange(array.size)] = r.choice([*NUMBERS, np.inf, -np.inf, np.nan])
        np.save(path, array[: r.choice([None, None, None, 0, 1])])
    else:
        content = bytearray(path.read_bytes())
        content[r.randrange(min(len(content), 600))] = r.choice(b'\0\xff"[{09,')
        path.write_bytes(content[: r.choice([None, None, r.randrange(len(content))])])


@pytest.mark.extra
@pytest.mark.skipif(not shutil.which("gcc"), reason="SKIPPED LOUDLY: the sanitizers need gcc")
@pytest.mark.filterwarnings("ignore::RuntimeWarning")  # NumPy's, about the values cast on purpose
def test_mutated_input_never_corrupts_memory(tmp_path):
    """STAT-002, STAT-004. Set STATS_FUZZ_CASES for a longer run."""
    program, columns = tmp_path / "stats", patients(120, seed=0)
    build_sanitized(program)
    rows = [
        ",".join(map(str, row)).replace("nan", "") for row in zip(*columns.values(), strict=True)
    ]
    files = imported(tmp_path / "old", "\n".join([",".join(columns), *rows]), "died")
    for path in (tmp_path / "old/data").glob("analysis*"):
        path.unlink()
    model = model_for(schema_for(files), random_layers([7, 3, 2], seed=0))
    tables = [tmp_path / "old/data", write_table(tmp_path / "new", columns, np.arange(120) // 2)]
    codes, root = Counter(), tmp_path / "case"
    for seed in range(FUZZ_CASES):
        r = random.Random(seed)
        shutil.rmtree(root, ignore_errors=True)
        shutil.copytree(r.choice(tables), root / "data/table")
        (root / "in").mkdir()
        (root / "out").mkdir()
        query, kind = SEEDS[seed % len(SEEDS)], r.random()
        query = mutated(query, r) if kind < 0.6 else query
        (root / "in/query").write_text(json.dumps({"v": 1, "data": "table", **query}))
        (root / "in/model").write_bytes(model)
        if kind > 0.5:
            damage(r.choice([*sorted(root.glob("data/table/*")), *sorted(root.glob("in/*"))]), r)
        settings = {"per_device": True} | r.choice([{}, {}, {"min_cell": 2}])
        env = {**SANITIZER_OPTIONS, "PROPLET_ID": "b", "ROOST_POLICY": json.dumps([settings])}
        done = subprocess.run([program], cwd=root, env=env, capture_output=True, check=False)
        assert done.returncode in (0, 2, 4, 77), (seed, done.stderr.decode())
        assert (root / "out/result").exists() == (done.returncode == 0), seed
        codes[done.returncode] += 1
    assert codes[0] > FUZZ_CASES / 5, codes
