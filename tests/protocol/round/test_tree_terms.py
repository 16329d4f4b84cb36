"""A device's presence shows why it would refuse boosted trees (STAT-096)."""

import json

import pytest
from roost.protocol.round.model_types.tree_terms import (
    extract_owner_terms,
    find_tree_refusal,
    only_allows_trees,
)
from roost.protocol.task.presence import Presence

STATISTICS, TRAINING = "a" * 64, "b" * 64
TREES = {"images": [f"sha256:{STATISTICS}"], "settings": {"analyses": ["trees"]}}
READERS = {f"sha256:{STATISTICS}": 3, f"sha256:{TRAINING}": 3}
COMMAND = "`roost data allow --dataset t --trees`"


def terms(*policies, readers=READERS):
    return {"guarded": ["t"], "readers": {"t": readers}, "policies": {"t": policies}}


def entry(**keys):
    return {"images": TREES["images"], **keys}


@pytest.mark.parametrize(
    ("fields", "sum_of", "reason"),
    [
        ({}, 1, None),
        (terms(TREES, entry(settings={"analyses": ["km"], "min_cell": 1})), 3, None),
        (terms(), 3, None),
        ({"runtimes": ["sums"]}, 3, "a phone, or announces no secure sums"),
        ({"budgets": {"t": {"epsilon": 1, "delta": 1e-5}}}, 3, "privacy budget"),
        ({"guarded": ["t"], "readers": {"t": {"*": 0}}}, 3, COMMAND),
        (terms(entry(settings={})), 3, COMMAND),
        (terms(TREES, readers={f"sha256:{STATISTICS}": 3}), 3, COMMAND),
        (terms(TREES, entry(settings={"min_cell": 5})), 3, "--min-cell 1"),
        (terms(TREES, entry(settings={"columns": ["x"]})), 3, "the column 'y'"),
        (terms(TREES, entry(numbers=7)), 3, "exactly 7 values"),
        (terms(TREES), 2, "at least 3 devices; use --sum-of 3"),
        (terms(TREES, readers=READERS | {f"sha256:{TRAINING}": 4}), 3, "4 devices; add devices"),
        (terms(TREES, entry(partners=[f"{n}:{'0' * 32}" for n in "bz"])), 3, "requires z in"),
    ],
)
def test_a_refusal_names_the_device_and_the_fix(fields, sum_of, reason):
    usual = {"proplet_id": "a", "status": "online", "boot_id": "b", "runtimes": ["sums-int32"]}
    refusal = find_tree_refusal(
        extract_owner_terms(Presence.decode(json.dumps(usual | fields).encode())),
        "t",
        statistics_image=f"blob:operator/{STATISTICS}",
        training_image=f"blob:operator/{TRAINING}",
        devices=["a", "b", "c"],
        sum_of=sum_of,
        columns=["x", "y"],
    )
    assert refusal is None if reason is None else refusal.startswith("a ") and reason in refusal


def test_an_entry_with_other_analyses_is_not_only_for_trees():
    entries = (TREES["settings"], {"analyses": ["trees", "km"]}, None)
    assert [*map(only_allows_trees, entries)] == [True, False, False]
