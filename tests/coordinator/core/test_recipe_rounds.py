"""An experiment with the MLP's recipe, on the coordinator's core (RECIPE-003, RECIPE-004)."""

from dataclasses import replace

import pytest
from roost.coordinator.core.events import PropletPresenceReceived
from roost.coordinator.core.experiment.extension_steps import plan_default_steps
from roost.coordinator.core.experiment.state import Training
from roost.coordinator.core.external_state import PropletCapabilities
from roost.protocol.round.messages import EvaluationStart, RecipePart

from tests.coordinator.core.test_experiments import connected_world
from tests.coordinator.core.test_experiments import start_experiment as request_experiment
from tests.coordinator.core.test_result_table import requests, start_experiment
from tests.coordinator.core.test_resume import resume, time_out

RECIPE = tuple(RecipePart)


def train(world, rounds, absent=()):
    """Answer training rounds from 1,500 rows on each device, and return their requests."""
    starts = []
    for _ in range(rounds):
        starts.append(start := requests(world)[-1])
        world.submit_start(start)
        for device in sorted({*start.participants} - {*absent}):
            metrics = {"loss": 1.0, "mae": 3.0, "steps": (start.steps or {}).get(device, 0)}
            fields = {"base_model_uri": start.model_uri, "num_samples": 1500, "metrics": metrics}
            world.deliver_update(replace(world.make_update(device, start.round_id), **fields))
    return starts


def test_each_round_follows_from_the_previous_one():
    world = start_experiment(rounds=10, recipe=RECIPE, hyperparams={"seed": 1})
    starts = train(world, 10)
    assert [start.steps for start in starts[:2]] == [{"a": 67, "b": 67}, {"a": 100, "b": 100}]
    rates = [start.hyperparams["lr"] for start in starts]
    assert rates == [0.15] * 5 + [0.135, 0.105, 0.075, 0.045, 0.015]
    strengths = [start.hyperparams["scaffold"] for start in starts]
    assert strengths == [1e-6, 1, 1, 1, 1, 0.9, 0.778, 0.714, 0.6, 0.333]
    assert starts[0].hyperparams["seed"] == 1
    assert world.outcome("e:0010").message is None


def test_another_experiment_continues_from_the_round_that_trained_its_base():
    world = start_experiment(rounds=1, recipe=RECIPE)
    train(world, 1)
    fields = {"rounds": 10, "recipe": RECIPE, "hyperparams": {}}
    request_experiment(world, experiment_id="f", model_uri="fl/models/global_model_v1", **fields)
    assert requests(world)[-1].steps == {"a": 100, "b": 100}


def test_scaffold_pauses_after_a_device_missed_a_round():
    world = start_experiment(rounds=10, recipe=RECIPE, k_of_n=1)
    assert [s.hyperparams["scaffold"] for s in train(world, 2, absent="b")] == [1e-6, 1e-6]


def test_scaffold_pauses_after_a_failed_round():
    """A device that trained in the failed round has replaced its drift."""
    world = start_experiment(rounds=10, recipe=RECIPE, timeout_s=30.0)
    train(world, 2)
    train(world, 1, absent="b")
    time_out(world)
    resume(world)
    assert [start.hyperparams["scaffold"] for start in train(world, 2)] == [1e-6, 1]


@pytest.mark.parametrize(("dataset", "has_scaffold"), [("train", False), ("other", True)])
def test_experiments_that_share_a_dataset_have_no_scaffold(dataset, has_scaffold):
    world = start_experiment(rounds=10, recipe=RECIPE)
    fields = {"recipe": RECIPE, "hyperparams": {"dataset": dataset}}
    request_experiment(world, experiment_id="f", model_uri="fl/models/other_v0", **fields)
    start = requests(world)[-1]
    assert (start.round_id, "scaffold" in start.hyperparams) == ("f:0001", has_scaffold)


def test_a_round_with_a_phone_has_no_scaffold():
    world, phone = connected_world(), PropletCapabilities(labels={"kind": "phone"})
    world.handle(PropletPresenceReceived(world.now, "b", capabilities=phone))
    (start,) = train(start_experiment(world, recipe=RECIPE), 1)
    assert ("scaffold" in start.hyperparams, "lr" in start.hyperparams) == (False, True)


def test_a_time_budget_assigns_the_steps():
    (start,) = train(start_experiment(recipe=RECIPE, work_s=5.0), 1)
    assert (start.steps, "scaffold" in start.hyperparams) == ({"a": 10, "b": 10}, False)


def test_a_requests_own_settings_win():
    (start,) = train(start_experiment(recipe=RECIPE, hyperparams={"lr": 0.5}), 1)
    assert (start.steps, start.hyperparams) == (None, {"lr": 0.5})


def test_a_strategy_that_configures_a_device_replaces_the_recipe_there():
    own = {"a": {"momentum": 0.9}, "b": {"seed": 1}}
    training = Training(client_hyperparams=own, default_steps=9, recipe_hyperparams={"lr": 0.15})
    assert [*map(training.own_hyperparams, "ab")] == [own["a"], {"lr": 0.15, "seed": 1}]
    assert plan_default_steps(training, "ab") == {"b": 9}


def test_a_local_baseline_repeats_the_recipe_without_scaffold():
    world = start_experiment(rounds=1, recipe=RECIPE, local_baselines=True)
    (trained,) = train(world, 1)
    (work,) = world.states.all("work").values()
    assert work.devices["a"] == (trained.steps["a"], trained.hyperparams, 1500)
    assert isinstance(requests(world)[-1], EvaluationStart)


@pytest.mark.parametrize(("scale", "rmse"), [(20.0, 20.0), (None, None)])
def test_a_regression_reports_its_rmse_in_the_labels_unit(scale, rmse):
    """A round reports an RMSE only if its base version has a label scale (RECIPE-005)."""
    world = start_experiment()
    current = world.current_index

    def scaled_index():
        index = current()
        models = {
            name: line.model_copy(
                update={"versions": tuple(v.model_copy(update=scaled) for v in line.versions)}
            )
            for name, line in index.models.items()
        }
        return index.model_copy(update={"models": models})

    scaled, world.current_index = {"label_scale": scale}, scaled_index
    world.index()
    train(world, 1)
    assert world.outcome("e:0001").metrics.get("rmse") == rmse
