"""Which requests train with the MLP's recipe, and with which parts (RECIPE-001, RECIPE-002)."""

import json
from types import SimpleNamespace

import numpy as np
import pytest
from roost.client.errors import RoostError
from roost.client.requests import model_defaults, recipe
from roost.client.requests.defaults import default_image
from roost.client.requests.idempotency import check_repeated_request
from roost.client.tabular.model_builder import model_from_schema
from roost.client.trees import devices as tree_devices
from roost.modeling.architectures import init_mlp
from roost.protocol.round.messages import ModelIndex, ModelLine, RoundComplete, RoundStatus
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.runtimes import INT32_SUMS, SUMS
from roost.tables import InputColumn, OutputColumn, Schema

from tests.coordinator.world import version
from tests.support.partial_requests import partial_request

SCHEMA = Schema((InputColumn("age"),), OutputColumn("died", ("no", "yes")))
METADATA = model_from_schema(SCHEMA, [16], 0).metadata
BASE = version(0, "0" * 64, "r", "m").model_copy(update={"architecture": "mlp"})
REQUEST = {
    "model_uri": BASE.topic,
    "task_wasm_image": default_image(),
    "participants": ["a", "b"],
    "k_of_n": 2,
}
ALL = ["clipping", "equal_steps", "scaffold"]


def device(name, **fields):
    usual = {"release": "0.6.0", "mounts": ("train",), "runtimes": (SUMS, INT32_SUMS)}
    return Presence(proplet_id=name, status=PresenceStatus.ONLINE, boot_id="b", **usual | fields)


@pytest.fixture
def complete(monkeypatch):
    def run(other=None, metadata=METADATA, notes=None, **fields):
        cards = [device("a"), other or device("b")]
        monkeypatch.setattr(recipe, "list_retained", lambda *_: cards)
        monkeypatch.setattr(recipe, "get_retained", lambda *_, **__: None)
        monkeypatch.setattr(recipe, "fetch_header", lambda *_: SimpleNamespace(metadata=metadata))
        tell = None if notes is None else notes.append
        request = recipe.apply_recipe(
            None, partial_request(REQUEST | fields), BASE, frozenset(), tell
        )
        return request.fields

    return run


def test_an_experiment_leaves_the_settings_to_the_coordinator(complete):
    assert complete(experiment_id="e") == REQUEST | {
        "experiment_id": "e",
        "recipe": ALL,
        "refit": ["scales"],
    }


def test_a_single_round_gets_its_settings(complete):
    request = complete(round_id="r", reserve=["c"], hyperparams={"seed": 1})
    assert request["steps"] == dict.fromkeys("abc", 67)
    assert {"seed": 1, "lr": 0.075, "max_grad_norm": 2}.items() <= request["hyperparams"].items()


def test_a_phone_rules_out_the_optional_parts(complete):
    assert complete(device("b", labels={"kind": "phone"}), experiment_id="e")["recipe"] == []


def test_own_settings_turn_the_recipe_off_and_say_so(complete):
    notes = []
    hyperparams = {"lr": 1, "dataset": "train"}
    request = complete(
        experiment_id="e", hyperparams=hyperparams, recipe=ALL, refit=["scales"], notes=notes
    )
    assert not {"recipe", "refit"} & request.keys()
    assert "your settings (lr) instead of the default recipe" in notes[0]


def test_a_schedule_gets_the_recipe_without_scaffold(complete):
    """RECIPE-001, RECIPE-002."""
    assert complete(experiment_id="e", cron="0 2 * * *")["recipe"] == ALL[:2]


@pytest.mark.parametrize(
    ("fields", "parts"),
    [
        ({"promote": True}, ["scales", "final_fit"]),
        ({}, ["scales"]),
        ({"promote": True, "hyperparams": {"holdout": 0.2}}, ["scales"]),
        ({"promote": True, "epsilon": 3}, None),
    ],
)
def test_a_promoted_series_gets_a_final_fit(complete, fields, parts):
    """SERIES-030."""
    forecast = model_from_schema(Schema(SCHEMA.inputs, OutputColumn("co2:change@+6")), [16], 0)
    assert complete(experiment_id="e", metadata=forecast.metadata, **fields).get("refit") == parts


def test_forecasts_and_other_guests_keep_their_defaults(complete):
    forecast = Schema(SCHEMA.inputs, OutputColumn("co2:change@+6"))
    assert "recipe" not in complete(experiment_id="e", task_wasm_image="blob:operator/" + "1" * 64)
    assert "recipe" not in complete(metadata=model_from_schema(forecast, [16], 0).metadata)


def test_only_a_model_for_the_recipe_has_other_initial_weights():
    released = init_mlp([1, 16, 2], 0)
    np.testing.assert_equal(dict(model_from_schema(SCHEMA, [16], 0).tensors), released)
    tensors = model_from_schema(SCHEMA, [16], 0, is_for_recipe=True).tensors
    assert {n: t.shape for n, t in tensors.items()} == {n: t.shape for n, t in released.items()}
    assert tensors["layers.0.bias"].any()
    visits = Schema((InputColumn("sex", "words", words=("f", "m")),), OutputColumn("visits"))
    one_hot = model_from_schema(visits, [16], 0, is_for_recipe=True).tensors["layers.0.weight"]
    np.testing.assert_allclose(one_hot.sum(axis=1), 0, atol=1e-6)


@pytest.mark.parametrize(
    ("first", "stored", "is_repeat"),
    [
        ({"hyperparams": {"seed": 1, "epochs": 10}}, {"epochs": 10}, True),
        ({"hyperparams": {"seed": 1, "epochs": 10}}, {}, False),
        ({"hyperparams": {"seed": 1, "lr": 0.075}, "recipe": ALL}, {}, True),
    ],
)
def test_a_repeated_request_may_omit_only_what_roost_added(monkeypatch, first, stored, is_repeat):
    index = ModelIndex(models={"m": ModelLine(latest=0, versions=(BASE,))})
    header = SimpleNamespace(metadata={"hyperparams": json.dumps(stored)})
    monkeypatch.setattr(model_defaults, "model_index", lambda _: index)
    monkeypatch.setattr(model_defaults, "fetch_header", lambda *_: header)
    earlier = RoundComplete(round_id="r", outcome=RoundStatus.COMPLETED, order=REQUEST | first)
    again = {"round_id": "r", "hyperparams": {"seed": 1}}
    if is_repeat:
        check_repeated_request(again, earlier, object())
        again["hyperparams"]["epochs"] = 2
    with pytest.raises(RoostError, match="hyperparams was"):
        check_repeated_request(again, earlier, object())


def test_an_identical_request_is_recognized_without_its_model(monkeypatch):
    monkeypatch.setattr(model_defaults, "model_index", lambda _: pytest.fail("asked for the model"))
    order = REQUEST | {"hyperparams": {"dataset": "d", "lr": 0.5}}
    earlier = RoundComplete(round_id="r", outcome=RoundStatus.COMPLETED, order=order)
    again = {"round_id": "r", "data": "d", "hyperparams": {"lr": 0.5}}
    check_repeated_request(again, earlier, object())


@pytest.mark.parametrize(
    ("third", "is_suggested"),
    [
        (device("c"), True),
        (device("c", mounts=()), False),
        (device("c", guarded=("train",), readers={"train": {}}), False),
        (device("c", labels={"kind": "phone"}), False),
    ],
)
def test_trees_are_suggested_only_if_three_holders_can_fit_them(monkeypatch, third, is_suggested):
    monkeypatch.setattr(tree_devices, "list_retained", lambda *_: [device("a"), device("b"), third])
    command = "roost experiment start --dataset train --arch trees"
    assert tree_devices.suggest_trees(None, "train") == (command if is_suggested else None)
