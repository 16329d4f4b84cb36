"""Rounds that only evaluate a model, alone and in experiments, on the coordinator's core."""

from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import Average, FetchModel
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentRequested,
    ExperimentStopRequested,
    PropletPresenceReceived,
    UpdateManifestArrived,
)
from roost.coordinator.core.round.state import UsedRoundIdRecord
from roost.protocol.round.messages import (
    EvaluationStart,
    ExperimentStart,
    ExperimentState,
    ExperimentStatus,
    MeasureOn,
    RoundStart,
    RoundStatus,
)
from roost.protocol.task.state import TaskStatus
from roost.wire.blob import Manifest

from tests.coordinator.world import BASE, IMAGE, World, sha

GOOD_METRICS = {"accuracy": 0.9, "num_samples": 30}
BAD_METRICS = {"accuracy": 0.5, "num_samples": 10}


def opened(**more: Any) -> World:
    """Return a world in which a and b are asked to measure version 0."""
    world = World()
    world.connect()
    world.announce("a", "b", "lab")
    world.index()
    fields: dict[str, Any] = {"participants": ("a", "b"), "k_of_n": 2, **more}
    world.submit_start(
        EvaluationStart(round_id="r", model_uri=BASE, task_wasm_image=IMAGE, **fields)
    )
    return world


def measure(world: World, who: str, evaluation: dict[str, float], round_id: str = "r") -> list[Any]:
    """Let a participant say how good it finds the model."""
    return world.handle(EvaluationArrived(world.now, round_id, who, evaluation))


def test_evaluation_round_records_metrics_without_creating_a_version() -> None:
    """The sample-weighted metrics label the base version, and nothing is averaged (ROUND-066)."""
    world = opened()
    measure(world, "a", GOOD_METRICS)
    assert world.state().evaluation == {}
    measure(world, "b", BAD_METRICS)
    outcome = world.outcome()
    assert (outcome.outcome, outcome.model_topic) == (RoundStatus.COMPLETED, None)
    assert outcome.measure_on is MeasureOn.HELD_OUT
    assert outcome.base_evaluation == pytest.approx(
        {"accuracy": 0.8, "accuracy_worst_tenth": 0.5, "accuracy_spread": 0.2, "num_samples": 40}
    )
    assert world.versions[0].evaluation == outcome.base_evaluation
    assert len(world.versions) == 1
    assert not world.effects_of(Average)
    assert not world.effects_of(FetchModel)


def test_evaluation_round_waits_for_the_index_unless_the_version_is_gone() -> None:
    """The round completes without its metrics in the index if its version is gone (ROUND-066)."""
    world = opened(k_of_n=1)
    world.server_away = True
    measure(world, "a", GOOD_METRICS)
    assert world.state().state is RoundStatus.PUBLISHING
    world.index()
    assert world.state().state is RoundStatus.PUBLISHING
    world.versions[0] = world.versions[0].model_copy(update={"topic": "fl/models/other_v0"})
    world.index()
    assert world.state().state is RoundStatus.COMPLETED


def test_empty_holdout_fails_the_round_only_if_all_devices_lack_samples() -> None:
    """Empty devices are ignored; if all are empty, the error names `holdout` (ROUND-066)."""
    world = opened()
    measure(world, "a", {"num_samples": 0})
    measure(world, "b", GOOD_METRICS)
    assert world.outcome().base_evaluation == GOOD_METRICS
    world = opened()
    measure(world, "a", {"num_samples": 0})
    measure(world, "b", {"num_samples": 0})
    outcome = world.outcome()
    assert (outcome.outcome, outcome.reason) == (RoundStatus.FAILED, "not_measured")
    assert "`holdout`" in (outcome.message or "")


def test_result_of_the_wrong_kind_for_the_round_is_rejected() -> None:
    """Evaluation rounds reject updates, and training rounds reject evaluations (ROUND-066)."""
    world = opened()
    world.send_update("a")
    assert "argument `evaluate`" in (world.state().last_refusal or "")
    manifest = Manifest(owner="b", sha256="0" * 64, size=9, chunk_size=9, count=1)
    world.handle(UpdateManifestArrived(world.now, "r", "b", manifest))
    assert world.state().refusals == {"bad_update": 2}
    training = World()
    training.open()
    measure(training, "a", GOOD_METRICS)
    assert "no parameters" in (training.state().last_refusal or "")


def test_lost_evaluation_request_is_resent_on_the_evaluate_topic() -> None:
    """The manager launches a different program for the start topic (ROUND-066)."""
    world = opened()
    again = [each.topic for each in world.advance_time(4.0) if isinstance(each, Publish)]
    assert "fl/rounds/evaluate" in again
    assert "fl/rounds/start" not in again


def start_experiment(world: World, **more: Any) -> list[Any]:
    """Request an experiment of two rounds."""
    fields: dict[str, Any] = {
        "task_wasm_image": IMAGE, "rounds": 2, "participants": ("a", "b"), "k_of_n": 1, **more
    }  # fmt: skip
    order = ExperimentStart(experiment_id="e", model_uri=BASE, **fields)
    payload = order.encode().decode()
    return world.handle(ExperimentRequested(world.now, order, payload, sha(payload)))


def run_rounds(
    world: World,
    effects: list[Any],
    accuracies: dict[str, float | None],
    trainers: dict[str, float] | None = None,
) -> list[str]:
    """Answer all rounds of an experiment; return their ids, with who was invited.

    Who has the accuracy None has no samples to measure on; who has none at all fails. Who trains
    measures only if there are accuracies of trainers.
    """
    played = []
    while starts := [
        e for e in effects if isinstance(e, Publish) and e.topic in START_TYPE_BY_TOPIC
    ]:
        start = START_TYPE_BY_TOPIC[starts[-1].topic].decode(starts[-1].payload)
        played.append(f"{start.round_id} {','.join(start.participants)}")
        effects = world.submit_start(start)
        for who in start.participants:
            if isinstance(start, EvaluationStart):
                if who in accuracies:
                    said = accuracies[who]
                    found = {"num_samples": 0.0}
                    if said is not None:
                        found = {"accuracy": said, "num_samples": 10}
                    effects += measure(world, who, found, start.round_id)
                else:
                    effects += world.task(who, TaskStatus.FAILED, start.round_id, "exit_code")
                    effects += world.advance_time(3.0)
            elif world.round(start.round_id).tally.updates < start.k_of_n:
                update = world.make_update(who, start.round_id)
                found = {"accuracy": trainers[who], "num_samples": 10} if trainers else {}
                update = replace(update, base_model_uri=start.model_uri, evaluation=found)
                effects += world.deliver_update(update)
    return list(dict.fromkeys(played))  # an order that had no answer in time comes again


START_TYPE_BY_TOPIC: dict[str, type[RoundStart]] = {
    "fl/rounds/start": RoundStart,
    "fl/rounds/evaluate": EvaluationStart,
}


def connected_world() -> World:
    """Return a world that is connected and knows some proplets and version 0."""
    world = World()
    world.connect()
    world.announce("a", "b", "c", "lab")
    world.index()
    return world


def test_experiment_evaluates_periodically_and_after_the_last_round() -> None:
    """Evaluation uses all participants and the test device, although training samples (EXP-009)."""
    world = connected_world()
    more = {"rounds": 3, "evaluate_every": 2, "test_on": "lab", "participants": ("a", "b", "c")}
    effects = start_experiment(world, participants_per_round=1, **more)
    played = run_rounds(world, effects, {"a": 0.9, "b": 0.7, "c": 0.8, "lab": 0.6})
    assert [each.partition(" ")[0] for each in played] == [
        "e:0001", "e:0002", "e:0002.evaluation", "e:0002.test",
        "e:0003", "e:0003.evaluation", "e:0003.test",
    ]  # fmt: skip
    assert played[2:4] == ["e:0002.evaluation a,b,c", "e:0002.test lab"]
    assert [bool(each.evaluation) for each in world.versions] == [False, False, True, True]
    assert world.versions[3].test == {"accuracy": 0.6, "num_samples": 10}
    assert world.experiment("e").state is ExperimentStatus.COMPLETED


def test_evaluate_every_with_zero_holdout_requires_a_test_device() -> None:
    """Without held-out data only the test runs; without a test, the request fails (EXP-009)."""
    world = connected_world()
    more = {"evaluate_every": 2, "hyperparams": {"holdout": 0}}
    effects = start_experiment(world, rounds=3, test_on="lab", **more)
    played = run_rounds(world, effects, {"lab": 0.6})
    assert [each.partition(" ")[0] for each in played] == [
        "e:0001", "e:0002", "e:0002.test", "e:0003", "e:0003.test",
    ]  # fmt: skip
    assert world.experiment("e").message is None
    world = connected_world()
    assert run_rounds(world, start_experiment(world, **more), {}) == []
    state = world.experiment("e")
    assert state.state is ExperimentStatus.FAILED
    assert "`holdout`" in (state.message or "")


def test_devices_without_holdout_samples_are_not_asked_to_evaluate_again() -> None:
    """After one empty evaluation, only tests run and the message names `holdout` (EXP-009)."""
    world = connected_world()
    effects = start_experiment(world, rounds=3, evaluate_every=1, test_on="lab")
    played = run_rounds(world, effects, {"a": None, "b": None, "lab": 0.6})
    assert [each.partition(" ")[0] for each in played] == [
        "e:0001", "e:0001.evaluation", "e:0001.test", "e:0002", "e:0002.test", "e:0003",
        "e:0003.test",
    ]  # fmt: skip
    state = world.experiment("e")
    assert state.state is ExperimentStatus.COMPLETED
    assert "`holdout`" in (state.message or "")


def test_script_is_evaluated_despite_zero_holdout() -> None:
    """`holdout` applies only to the training guest (EXP-009)."""
    world = connected_world()
    more = {"evaluate_every": 2, "hyperparams": {"holdout": 0}}
    effects = start_experiment(world, task_wasm_image=f"program:digits {IMAGE}", **more)
    assert len(run_rounds(world, effects, {"a": 0.9})) == 3
    assert world.versions[2].evaluation == {"accuracy": 0.9, "num_samples": 10}


def test_stopping_criterion_uses_test_set_metrics() -> None:
    """An experiment stops once the test device reports the target accuracy (EXP-008, EXP-009)."""
    world = connected_world()
    effects = start_experiment(world, rounds=9, test_on="lab", until={"accuracy": 0.5})
    assert len(run_rounds(world, effects, {"lab": 0.6})) == 2
    assert "accuracy 0.6 reached" in (world.experiment("e").message or "")


def test_failed_evaluation_is_reported_but_the_experiment_completes() -> None:
    """If no device answers an evaluation, the message names the unevaluated version (EXP-009)."""
    world = connected_world()
    assert len(run_rounds(world, start_experiment(world, evaluate_every=1), {})) == 4
    state = world.experiment("e")
    assert state.state is ExperimentStatus.COMPLETED
    assert "global_model_v2 was not evaluated" in (state.message or "")


def test_stop_takes_effect_after_the_running_evaluation() -> None:
    """The experiment stops with the user's reason once the evaluation has reported (EXP-004)."""
    world = connected_world()
    effects = start_experiment(world, rounds=9, evaluate_every=1)
    (start,) = [
        effect
        for effect in effects
        if isinstance(effect, Publish) and effect.topic in START_TYPE_BY_TOPIC
    ]
    world.submit_start(RoundStart.decode(start.payload))
    (start,) = [
        each
        for each in world.send_update("a", "e:0001")
        if isinstance(each, Publish) and each.topic in START_TYPE_BY_TOPIC
    ]
    world.submit_start(EvaluationStart.decode(start.payload))
    world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    measure(world, "a", GOOD_METRICS, "e:0001.evaluation")
    state = world.experiment("e")
    assert (state.state, state.message) == (ExperimentStatus.STOPPED, "enough")


def test_final_version_is_evaluated_after_the_experiment_completes() -> None:
    """The state shows `measuring` until an extra round has scored the last version (EXP-012)."""
    world = connected_world()
    effects = start_experiment(world, participants=("a", "b", "c"), k_of_n=3)
    played = run_rounds(
        world, effects, {"a": 0.9, "b": 0.9, "c": 0.9}, {"a": 0.5, "b": 0.7, "c": 0.6}
    )
    assert played == ["e:0001 a,b,c", "e:0002 a,b,c", "e:0002.last a,b,c"]
    assert world.versions[2].evaluation == {"accuracy": pytest.approx(0.9), "num_samples": 30}
    states = [
        ExperimentState.decode(payload) for payload in world.published_on("fl/experiments/e/state")
    ]
    assert [(state.state.value, state.measuring) for state in states][-2:] == [
        ("completed", True),
        ("completed", False),
    ]
    assert "experiment/e" not in world.timers


def test_final_evaluation_is_skipped_if_no_device_reported_evaluations() -> None:
    """If the updates carry no evaluation, only the training rounds run (EXP-012)."""
    world = connected_world()
    assert len(run_rounds(world, start_experiment(world), {})) == 2
    assert not world.experiment("e").measuring


@pytest.mark.parametrize("accuracies", [{}, {"a": None}])
def test_experiment_stays_completed_if_the_final_evaluation_fails(
    accuracies: dict[str, float | None],
) -> None:
    """A failed or empty last evaluation only adds a message to the experiment (EXP-012)."""
    world = connected_world()
    effects = start_experiment(world, participants=("a",))
    assert len(run_rounds(world, effects, accuracies, {"a": 0.5})) == 3
    state = world.experiment("e")
    assert (state.state, state.measuring) == (ExperimentStatus.COMPLETED, False)
    assert "global_model_v2 was not evaluated" in (state.message or "")


def test_final_evaluation_uses_a_short_timeout() -> None:
    """An offline device must not delay a finished experiment (EXP-012)."""
    world = connected_world()
    effects = start_experiment(world, rounds=1, timeout_s=3600.0)
    effects = world.submit_start(start_of(effects))
    for who in ("a",):
        arrival = replace(world.make_update(who, "e:0001"), evaluation=GOOD_METRICS)
        effects = world.deliver_update(arrival)
    world.submit_start(start_of(effects))
    world.advance_time(31.0)
    state = world.experiment("e")
    assert (state.state, state.measuring) == (ExperimentStatus.COMPLETED, False)


def start_of(effects: list[Any]) -> RoundStart:
    """Return the round that was ordered."""
    (start,) = [
        effect
        for effect in effects
        if isinstance(effect, Publish) and effect.topic in START_TYPE_BY_TOPIC
    ]
    return START_TYPE_BY_TOPIC[start.topic].decode(start.payload)


def test_lost_final_evaluation_request_is_resent_unless_its_id_is_taken() -> None:
    """The request repeats after 5 s, but a used round id ends the evaluation (EXP-012)."""
    world = connected_world()
    effects = world.submit_start(start_of(start_experiment(world, rounds=1)))
    effects = world.deliver_update(
        replace(world.make_update("a", "e:0001"), evaluation=GOOD_METRICS)
    )
    ordered = start_of(effects)
    assert start_of(world.advance_time(5.0)) == ordered
    world.states.put(("past", ordered.round_id), UsedRoundIdRecord("x", "completed"))
    world.advance_time(5.0)
    state = world.experiment("e")
    assert (state.state, state.measuring) == (ExperimentStatus.COMPLETED, False)


def test_final_evaluation_can_meet_the_stopping_criterion() -> None:
    """The message reports a target that only the last version has reached (EXP-008, EXP-012)."""
    world = connected_world()
    effects = start_experiment(world, participants=("a",), until={"accuracy": 0.8})
    run_rounds(world, effects, {"a": 0.9}, {"a": 0.5})
    assert "accuracy 0.9 reached" in (world.experiment("e").message or "")


def test_final_evaluation_respects_participants_per_round() -> None:
    """The last evaluation samples as many devices as a training round does (EXP-012)."""
    world = connected_world()
    who = ("a", "b", "c")
    effects = start_experiment(world, rounds=1, participants=who, participants_per_round=1)
    played = run_rounds(world, effects, dict.fromkeys(who, 0.9), dict.fromkeys(who, 0.5))
    assert len(played) == 2
    assert len(played[1].partition(" ")[2]) == 1


@pytest.mark.parametrize("planned", [{}, {"evaluate_every": 5}])
def test_stopped_experiment_gets_a_final_evaluation(planned: dict[str, int]) -> None:
    """The last version is evaluated after a stop, and the stop's reason remains (EXP-012)."""
    world = connected_world()
    effects = world.submit_start(start_of(start_experiment(world, rounds=9, **planned)))
    world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    effects = world.deliver_update(
        replace(world.make_update("a", "e:0001"), evaluation=GOOD_METRICS)
    )
    assert world.experiment("e").state is ExperimentStatus.STOPPED
    kind = "evaluation" if planned else "last"
    assert start_of(effects).round_id == f"e:0001.{kind}"
    run_rounds(world, effects, {"a": 0.9, "b": 0.9})
    state = world.experiment("e")
    assert (state.state, state.measuring, state.message) == (
        ExperimentStatus.STOPPED,
        False,
        "enough",
    )


def test_failed_experiment_gets_a_final_evaluation_on_remaining_devices() -> None:
    """The online devices score the last version, and the failure's message remains (EXP-012)."""
    world = connected_world()
    effects = world.submit_start(start_of(start_experiment(world, k_of_n=2, timeout_s=60.0)))
    for who in ("a", "b"):
        effects = world.deliver_update(
            replace(world.make_update(who, "e:0001"), evaluation=GOOD_METRICS)
        )
    world.submit_start(start_of(effects))
    world.handle(PropletPresenceReceived(world.now, "b", offline=True))
    (measuring,) = [
        EvaluationStart.decode(each.payload)
        for each in world.advance_time(60.0)
        if isinstance(each, Publish) and each.topic == "fl/rounds/evaluate"
    ]
    assert (measuring.round_id, measuring.participants) == ("e:0001.last", ("a",))
    assert world.experiment("e").state is ExperimentStatus.FAILED
    world.submit_start(measuring)
    measure(world, "a", GOOD_METRICS, "e:0001.last")
    state = world.experiment("e")
    assert (state.state, state.measuring) == (ExperimentStatus.FAILED, False)
    assert "e:0002: failed, timed_out" in (state.message or "")
    assert world.versions[1].evaluation == GOOD_METRICS
