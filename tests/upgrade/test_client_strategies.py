"""Client histories and round secrets that an earlier release stored stay usable."""

import json

from pydantic import TypeAdapter
from roost.coordinator.core.aggregation.state import StrategyConfig
from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.strategies import Block, Client

from tests.upgrade.test_waiting_states import migrate

# Never change these records.
EXPERIMENT = """{"experiment_id": "e", "order_sha256": "", "order": "{}", "rounds": 3,
"status": "running", "model_uri": "fl/models/m_v1", "client_hyperparams": {"a": {"epochs": 2}},
"clients": {"a": {"id": "a", "rounds": 1, "last_round": 1, "samples": 9, "metrics": {"loss": 0.5},
"evaluation": {"loss": 2.0}}}}"""
STRATEGY = '{"strategy": "mine", "settings": {}, "secret": "00ff"}'


def test_stored_client_history_is_read():
    experiment = TypeAdapter(Experiment).validate_python(
        migrate("experiment", json.loads(EXPERIMENT))
    )
    assert experiment.devices.clients == {"a": Client("a", 1, 1, 9, {"loss": 0.5}, {"loss": 2.0})}
    assert repr(experiment.phase.client_hyperparams) == "{'a': {'epochs': 2}}"


def test_stored_secret_gives_the_same_random_numbers():
    secret = TypeAdapter(StrategyConfig).validate_json(STRATEGY).secret
    assert (
        Block(1, list, list, [1], secret=secret).rng.bit_generator.random_raw()
        == 2476017441856583779
    )
