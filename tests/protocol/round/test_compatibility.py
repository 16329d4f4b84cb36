"""The compatibility table agrees with the strategies."""

import pytest
from roost.coordinator.core.aggregation import strategy_loader
from roost.protocol.round.feature_compatibility import CONFLICTS, STRATEGIES, Feature, find_conflict
from roost.protocol.round.strategy_specs import strategy_features

from specs.generate.compatibility import find_conflict_between

F = Feature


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
