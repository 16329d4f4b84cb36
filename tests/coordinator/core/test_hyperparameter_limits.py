"""Deeply nested hyperparameters are refused before a round."""

import json
from functools import reduce
from typing import Any
from unittest.mock import Mock

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import UsageError
from roost.client.requests.defaults import build_request
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.protocol.round.messages import ExperimentStart

from tests.coordinator.core.test_experiments import experiment_request
from tests.coordinator.world import BASE, World


def nested(depth: int) -> Any:
    """Return an object with this many levels of objects and lists."""
    return {"a": reduce(lambda inner, n: [inner] if n % 2 else {"a": inner}, range(depth - 1), 0)}


@pytest.mark.parametrize("depth", [60, 61, 63])
def test_the_outcome_is_readable_at_any_depth(depth: int) -> None:
    """The outcome nests the request one level deeper."""
    world = World()
    world.open(k=1, hyperparams=nested(depth))
    world.send_update("a")
    assert ("at most 60 levels" in (world.outcome().message or "")) == (depth > 60)


def test_client_rejects_deeply_nested_hyperparameters() -> None:
    """The command, the SDK and the REST API all build requests here."""
    with pytest.raises(UsageError, match="at most 60 levels"):
        build_request(
            ExperimentStart, experiment_request(hyperparams=nested(61)).model_dump(mode="json")
        )


@pytest.mark.parametrize("depth", [62, 63])
def test_a_deep_request_that_an_earlier_release_accepted_has_a_readable_outcome(
    depth: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An outcome quotes the payload of its request."""
    monkeypatch.setattr("roost.protocol.round.hyperparameter_limits.MAX_HYPERPARAM_DEPTH", depth)
    world = World()
    world.connect()
    world.announce("a")
    world.index()
    request = {"round_id": "r", "model_uri": BASE, "task_wasm_image": "oci://example/guest:1"}
    fields = {**request, "participants": ["a"], "k_of_n": 1, "hyperparams": nested(depth)}
    message = ReceivedMessage("fl/rounds/start", json.dumps(fields).encode())
    world.handle(MessageDecoder(Mock())(message, world.now))
    world.send_update("a")
    assert world.outcome("r").outcome == "completed"
