"""The compatibility table agrees with the strategies and with the binding that launches rounds."""

import json
from itertools import combinations
from pathlib import Path

import pytest
from roost.coordinator.core import strategy_loader
from roost.manager.core.bindings.launch_expansion import expand_launch_message, read_launch_message
from roost.manager.core.bindings.parser import read_binding
from roost.protocol.round.feature_compatibility import (
    CONFLICTS,
    STRATEGIES,
    Feature,
    find_conflict,
    request_features,
)
from roost.protocol.round.strategy_specs import strategy_features
from roost.wire.refusal import RejectedError

from specs.generate.compatibility import find_conflict_between

F = Feature
BINDING = Path(__file__).parents[3] / "workloads" / "federated-learning.toml"
START = {
    "round_id": "r",
    "model_uri": "fl/models/m_v0",
    "task_wasm_image": "program:fit",
    "participants": ["a", "b", "c"],
    "k_of_n": 3,
}
SETTINGS = [
    *({"update_type": name} for name in ("sum", "F16", "I8", "topk:0.1")),
    *({"strategy": name} for name in strategy_loader.strategy_names()),
    {"hyperparams": {"dp_sgd": {"input": "private_model"}}},
    {"hyperparams": {"scaffold": 1}},
    {"hyperparams": {"scaffold": 0}},
    {"work_s": 5},
    {"steps": {"a": 5}},
    {"reserve": ["d"]},
    {"reserve": []},
]


@pytest.mark.parametrize("topic", ["fl/rounds/start", "fl/rounds/evaluate"])
def test_the_binding_rejects_the_same_pairs_as_the_table(topic):
    """An invalid round published directly must not start tasks that charge a budget.

    COMPAT-005.
    """
    launches = read_binding(BINDING.name, BINDING.read_bytes()).launches
    (rule,) = (launch for launch in launches if launch.topic == topic)
    base = {**START, "measure_on": "all"} if topic.endswith("evaluate") else START
    for first, second in combinations(SETTINGS, 2):
        hyperparams = first.get("hyperparams", {}) | second.get("hyperparams", {})
        start = {**base, **first, **second, "hyperparams": hyperparams}
        tasks = expand_launch_message(rule, read_launch_message(rule, json.dumps(start).encode()))
        if (conflict := find_conflict(request_features(start))) is None:
            assert len(list(tasks)) == 3
        else:
            with pytest.raises(RejectedError, match=f"cannot combine {conflict.first.title}"):
                list(tasks)


@pytest.mark.parametrize("name", strategy_loader.strategy_names())
def test_the_table_classifies_built_in_strategies_by_their_traits(name):
    """Clients use the names, and the coordinator uses the traits (COMPAT-001)."""
    listed = {feature for feature, names in STRATEGIES.items() if name in names}
    assert len(listed) == (name != "fedavg")
    for other in (F.SECURE_AGGREGATION, F.TOP_K):
        by_traits = find_conflict({other, *strategy_features(name, strategy_loader.strategy_class)})
        assert (by_traits is None) == (find_conflict({other, *listed}) is None)


def test_a_policy_inherits_the_conflicts_of_the_feature_that_it_requires():
    assert find_conflict_between(F.BUDGET, F.TUNING).pair == {F.DP, F.TUNING}
    assert find_conflict_between(F.SUM_POLICY, F.ASYNC).pair == {F.SECURE_AGGREGATION, F.ASYNC}
    assert find_conflict_between(F.BUDGET, F.SUM_POLICY) is None


def test_every_conflict_is_listed_once_and_has_advice():
    assert len({conflict.pair for conflict in CONFLICTS}) == len(CONFLICTS)
    for conflict in (item for item in CONFLICTS if item.second.option):
        assert "--" in str(conflict) or "fedavg" in str(conflict)
