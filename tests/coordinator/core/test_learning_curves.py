"""The curve of an experiment, on the coordinator's core."""

from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core.events import EvaluationArrived, ExperimentRequested
from roost.coordinator.core.experiment import learning_curves
from roost.coordinator.core.external_state import RetentionLimits
from roost.protocol.round import topics
from roost.protocol.round.messages import (
    CurvePoint,
    EvaluationStart,
    ExperimentCurve,
    ExperimentStart,
    RoundStart,
)

from tests.coordinator.world import BASE, IMAGE, World, sha

START_TYPE_BY_TOPIC: dict[str, type[RoundStart]] = {
    "fl/rounds/start": RoundStart,
    "fl/rounds/evaluate": EvaluationStart,
}


def connected_world(**keep: int) -> World:
    """Return a world that is connected and knows a device and version 0."""
    world = World(keep=RetentionLimits(**keep))
    world.connect()
    world.announce("a")
    world.index()
    return world


def run(world: World, experiment_id: str = "e", **more: Any) -> None:
    """Run an experiment whose participant measures each version better than the one before."""
    fields: dict[str, Any] = {"rounds": 3, "participants": ("a",), "k_of_n": 1, **more}
    order = ExperimentStart(
        experiment_id=experiment_id, model_uri=BASE, task_wasm_image=IMAGE, **fields
    )
    payload = order.encode().decode()
    effects = world.handle(ExperimentRequested(world.now, order, payload, sha(payload)))
    while starts := [
        e for e in effects if isinstance(e, Publish) and e.topic in START_TYPE_BY_TOPIC
    ]:
        start = START_TYPE_BY_TOPIC[starts[-1].topic].decode(starts[-1].payload)
        effects = world.submit_start(start)
        found = {"accuracy": int(start.model_uri.rpartition("_v")[2]) / 100, "num_samples": 9}
        if isinstance(start, EvaluationStart):
            effects += world.handle(EvaluationArrived(world.now, start.round_id, "a", found))
        else:
            arrival = world.make_update("a", start.round_id)
            arrival = replace(arrival, base_model_uri=start.model_uri, evaluation=found)
            effects += world.deliver_update(arrival)


def curve_points(world: World, experiment_id: str = "e") -> list[CurvePoint]:
    """Return the points of the retained learning curve."""
    kept = {
        each.topic: each
        for each in world.effects_of(Publish)
        if each.retain and "/curve/" in each.topic
    }
    mine = [each for topic, each in kept.items() if f"/{experiment_id}/" in topic and each.payload]
    parts = [ExperimentCurve.decode(each.payload) for each in mine]
    return [point for part in parts for point in part.points]


def test_a_curve_outlives_its_rounds() -> None:
    """Regression: only a header remained of the curves of earlier experiments (EXP-015)."""
    world = connected_world(rounds=1, spools=1)
    run(world)
    run(world, "later", rounds=2)
    assert set(world.rounds()) == {"later:0002.last"}
    found = curve_points(world)
    assert [(each.round, each.model_topic, each.updates) for each in found] == [
        (number, f"fl/models/global_model_v{number}", 1) for number in (1, 2, 3)
    ]
    assert [each.base_evaluation["accuracy"] for each in found] == [0.0, 0.01, 0.02]
    assert found[-1].evaluation["accuracy"] == pytest.approx(0.03)


def test_long_curve_is_split_and_its_oldest_parts_are_dropped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Beyond the limit on parts, only the newest parts of a curve are stored (EXP-015)."""
    for module in (topics, learning_curves):
        monkeypatch.setattr(module, "ROUNDS_PER_CURVE_PART", 2)
        monkeypatch.setattr(module, "MAX_CURVE_PARTS", 2)
    world = connected_world()
    run(world, rounds=7)
    assert [each.round for each in curve_points(world)] == [5, 6, 7]
    assert set(world.states.all("curve")) == {f"fl/experiments/e/curve/{n}" for n in (2, 3)}


def test_missing_curve_is_backfilled_before_its_rounds_are_evicted() -> None:
    """Earlier releases stored no curves (EXP-015)."""
    world = connected_world(rounds=4, spools=1)
    run(world)
    for topic in list(world.states.all("curve")):
        world.states.put(("curve", topic), None)
    world.effects.clear()
    run(world, "later", rounds=9)
    assert [each.round for each in curve_points(world)] == [1, 2, 3]
    assert curve_points(world)[-1].evaluation["accuracy"] == pytest.approx(0.03)


def test_round_without_a_valid_number_is_excluded_from_the_curve() -> None:
    """A manual round's id may resemble the id of an experiment's round."""
    world = connected_world(rounds=1, spools=1)
    run(world)
    for name in ("e:best", "e:0000", "r-1", "r-2"):
        world.start_round(name, ("a",), 1)
        world.send_update("a", name)
    assert [each.round for each in curve_points(world)] == [1, 2, 3]
