"""Deeply nested hyperparameters are refused before a round."""

from functools import reduce
from typing import Any

import pytest
from roost.client.errors import UsageError
from roost.client.requests.defaults import build_request
from roost.protocol.round.messages import ExperimentStart

from tests.coordinator.core.test_experiments import order
from tests.coordinator.world import World


def nested(depth: int) -> Any:
    """Return an object with this many levels of objects and lists."""
    return {"a": reduce(lambda inner, n: [inner] if n % 2 else {"a": inner}, range(depth - 1), 0)}


@pytest.mark.parametrize("depth", [60, 61, 63])
def test_the_outcome_is_readable_at_any_depth(depth: int) -> None:
    """The outcome nests the request one level deeper."""
    world = World()
    world.open(k=1, hyperparams=nested(depth))
    world.arrive("a")
    assert ("at most 60 levels" in (world.outcome().message or "")) == (depth > 60)


def test_client_rejects_deeply_nested_hyperparameters() -> None:
    """The command, the SDK and the REST API all build requests here."""
    with pytest.raises(UsageError, match="at most 60 levels"):
        build_request(ExperimentStart, order(hyperparams=nested(61)).model_dump(mode="json"))
