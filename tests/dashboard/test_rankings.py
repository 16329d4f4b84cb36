"""The dashboard displays the coordinator's verdict, and ranks nothing itself."""

import pytest
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.protocol.round.objective import VersionRank
from roost.protocol.round.topics import MODEL_INDEX

from tests.coordinator.core.test_experiments import connected_world, start_experiment
from tests.coordinator.core.test_objective import NAN, PEAKING_SCORES, run, run_round

from . import messages


def show(harness, world):
    """Give the dashboard the coordinator's retained messages, and return the experiment."""
    retained = {e.topic: e.payload for e in world.effects_of(Publish) if e.retain}
    index = messages.retained_message(MODEL_INDEX, world.current_index())
    harness.publish(index, *(ReceivedMessage(*message) for message in retained.items()))
    return harness.get("experiments/e")


def test_lowest_mean_is_not_best_if_the_coordinator_rejected_it(harness):
    world = connected_world()
    scores = {"a": [4, 3, 2, 1], "b": [9, 8, NAN, 6]}
    best = run(scores, "mse", objective="min:mse", world=world).result.best
    for n, version in enumerate(world.versions):
        rank = VersionRank(
            experiment_id="e", objective="min:mse", population=best.population, is_best=n == 3
        )
        world.versions[n] = version.model_copy(update={"rank": rank})
    shown = show(harness, world)
    assert (shown["best"]["version"], shown["verdict"]["headline"]) == (3, "3.5 mse, from 6.5")
    curve = harness.get("models/global_model/curve")
    assert curve["metrics"] == {"mse": [6.5, 5.5, 2, 3.5]}
    assert curve["verdict"]["detail"].startswith("Best: version 3.")


@pytest.mark.parametrize(
    ("objective", "detail"), [(None, "--objective max:dice"), ("max:dice", "best was 0.8 dice")]
)
def test_running_experiment_shows_its_metric(harness, objective, detail):
    world = connected_world()
    start_experiment(world, rounds=9, k_of_n=2, objective=objective)
    for _ in range(4):
        run_round(world, PEAKING_SCORES)
    shown = show(harness, world)
    assert detail in shown["verdict"]["detail"]
    assert bool(shown["best"]) == bool(objective)
