"""Experiments and rollbacks, on the coordinator's core."""

from collections import Counter
from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.core import TimerFired
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import FetchModel, PublishModel
from roost.coordinator.core.events import (
    BaseModelRead,
    BaseModelUnavailable,
    ExperimentRequested,
    ExperimentStopRequested,
    RequestRejected,
    RollbackRequested,
    TelemetryReceived,
)
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.planning.client_sampling import PowerState, sample_uniformly
from roost.protocol.round.messages import (
    ExperimentStart,
    ExperimentStatus,
    Rollback,
    RoundStart,
    RoundStatus,
)
from roost.wire.refusal import RETAINED_REQUEST

from tests.coordinator.world import BASE, IMAGE, World, sha, version

START_TOPIC = "fl/rounds/start"


def experiment_request(**more: Any) -> ExperimentStart:
    """Return a request for an experiment of three rounds."""
    fields: dict[str, Any] = {
        "experiment_id": "e",
        "rounds": 3,
        "model_uri": BASE,
        "task_wasm_image": IMAGE,
        "participants": ("a", "b"),
        "k_of_n": 1,
        "hyperparams": {"lr": 0.1},
        "timeout_s": 30.0,
        **more,
    }
    return ExperimentStart(**fields)


def start_experiment(world: World, **more: Any) -> list[Any]:
    """Request an experiment."""
    ordered = experiment_request(**more)
    payload = ordered.encode().decode()
    return world.handle(ExperimentRequested(world.now, ordered, payload, sha(payload)))


def connected_world(keep: RetentionLimits | None = None) -> World:
    """Return a world that is connected and knows a, b and version 0."""
    world = World(keep=keep or RetentionLimits())
    world.connect()
    world.announce("a", "b")
    world.index()
    return world


def deliver_starts(world: World, effects: list[Any]) -> list[RoundStart]:
    """Deliver the published start requests back to the coordinator."""
    starts = [
        effect for effect in effects if isinstance(effect, Publish) and effect.topic == START_TOPIC
    ]
    ordered = [RoundStart.decode(each.payload) for each in starts]
    for start in ordered:
        world.submit_start(start)
    return ordered


def test_each_round_trains_on_the_previous_version() -> None:
    """Numbered rounds chain their versions until the experiment completes (EXP-001)."""
    world = connected_world()
    effects = start_experiment(world)
    for number in (1, 2, 3):
        (start,) = deliver_starts(world, effects)
        assert start.round_id == f"e:{number:04d}"
        assert start.model_uri == f"fl/models/global_model_v{number - 1}"
        assert (start.participants, start.k_of_n, start.hyperparams) == (("a", "b"), 1, {"lr": 0.1})
        assert world.experiment("e").current_round == start.round_id
        assert world.status().running_experiments == ("e",)
        assert world.status().active_models == ("global_model",)
        update = world.make_update("a", start.round_id)
        effects = world.deliver_update(replace(update, base_model_uri=start.model_uri))
        assert world.experiment("e").rounds_completed == number
    assert not deliver_starts(world, effects)
    state = world.experiment("e")
    assert (state.state, state.model_topic) == (
        ExperimentStatus.COMPLETED,
        "fl/models/global_model_v3",
    )
    assert world.status().running_experiments == world.status().active_models == ()
    assert "experiment/e" not in world.timers


def test_remaining_time_estimate_uses_recent_rounds_and_ignores_outliers() -> None:
    """The estimate follows the typical recent round, so one slow round is ignored (EXP-016)."""
    world, left = connected_world(), []
    effects = start_experiment(world, rounds=10)
    assert world.experiment("e").time_left_s is None
    for took in (25.0, 10.0, 12.0, 28.0, 10.0, 10.0, 10.0, 10.0, 10.0, 10.0):
        (start,) = deliver_starts(world, effects)
        world.now += took
        update = world.make_update("a", start.round_id)
        effects = world.deliver_update(replace(update, base_model_uri=start.model_uri))
        left.append(world.experiment("e").time_left_s)
    assert left == [225.0, 80.0, 84.0, 72.0, 60.0, 40.0, 30.0, 20.0, 10.0, None]


def test_uniform_sampling_is_balanced_and_preserves_participant_order() -> None:
    """Over 1,000 rounds, devices are sampled about equally and in varied groups (EXP-007)."""
    everybody = tuple(f"p{number}" for number in range(10))
    rounds = [sample_uniformly(everybody, 3, f"e:{number:04d}") for number in range(1000)]
    assert all(len(each) == 3 and each == tuple(sorted(each)) for each in rounds)
    turns = Counter(who for invited in rounds for who in invited)
    assert set(turns) == set(everybody)
    # 300 each are expected, with a standard deviation of 14.5.
    assert max(abs(count - 300) for count in turns.values()) < 60
    pairs = Counter(invited[:2] for invited in rounds)
    assert len(pairs) > 30, "who is drawn says nothing of who else is"


def test_resent_start_has_the_same_sampled_participants() -> None:
    """A request with different bytes would count as a different round (EXP-002, EXP-007)."""
    world = connected_world()
    world.announce("c")
    start_experiment(world, participants=("a", "b", "c"), participants_per_round=2)
    again = [each for each in world.advance_time(5.0) if isinstance(each, Publish)]
    starts = {effect.payload for effect in world.effects_of(Publish) if effect.topic == START_TOPIC}
    assert len(starts) == 1
    (invited,) = [
        RoundStart.decode(effect.payload).participants
        for effect in again
        if effect.topic == START_TOPIC
    ]
    assert len(invited) == 2


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ({"participants_per_round": 3}, "there are only 2 participants"),
        ({"participants_per_round": 1, "k_of_n": 2}, "each round invites only 1"),
    ],
)
def test_impossible_sample_size_fails_the_experiment(more: dict[str, Any], said: str) -> None:
    """A sample above the fleet's size or below the quorum is rejected (EXP-005, EXP-007)."""
    world = connected_world()
    start_experiment(world, **more)
    assert world.experiment("e").state is ExperimentStatus.FAILED
    assert said in (world.experiment("e").message or "")


@pytest.mark.parametrize(
    ("until", "measured", "after", "said"),
    [
        (
            {"accuracy": 0.9},
            [{"accuracy": 0.5}, {"accuracy": 0.92}],
            2,
            "accuracy 0.92 reached the target of 0.9",
        ),
        ({"loss": 0.5}, [{"loss": 0.8}, {"loss": 0.4}], 2, "0.4 reached the target of 0.5"),
        ({"patience": 2}, [{"loss": 0.8}, {"loss": 0.9}, {"loss": 0.8}], 3, "2 consecutive rounds"),
        ({"patience": 2}, [{"accuracy": n / 9, "loss": n} for n in range(5)], 5, None),
        ({"seconds": 25}, [{}] * 5, 3, "time limit of 25 s"),
        ({"megabytes": 0.006}, [{}] * 5, 3, "traffic limit of 0.006 MB"),
        ({"accuracy": 0.9}, [{}] * 5, 5, "no participant reported"),
    ],
)
def test_experiment_completes_when_the_stopping_criterion_is_met(
    until: dict[str, Any], measured: list[dict[str, float]], after: int, said: str | None
) -> None:
    """A target, patience, time or traffic limit ends it early and is reported (EXP-008)."""
    world = connected_world()
    effects = start_experiment(world, rounds=5, k_of_n=2, until=until)
    for numbers in measured:
        (start,) = deliver_starts(world, effects)
        world.advance_time(10.0)
        evaluation = {**numbers, "num_samples": 9} if numbers else {}
        for who in ("a", "b"):
            update = world.make_update(who, start.round_id)
            update = replace(
                update,
                base_model_uri=start.model_uri,
                evaluation=evaluation,
                metrics={},
                size=250,  # its model has 1,000
            )
            effects = world.deliver_update(update)
        if not deliver_is_next(effects):
            break
    state = world.experiment("e")
    assert (state.state, state.rounds_completed) == (ExperimentStatus.COMPLETED, after)
    assert said in (state.message or "") if said else state.message is None


def deliver_is_next(effects: list[Any]) -> bool:
    """Tell whether another round was ordered."""
    return any(isinstance(effect, Publish) and effect.topic == START_TOPIC for effect in effects)


def test_failed_round_fails_the_experiment() -> None:
    """The experiment's message names the failed round and repeats its reason (EXP-003)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world))
    world.advance_time(30.0)
    state = world.experiment("e")
    assert (state.state, state.rounds_completed) == (ExperimentStatus.FAILED, 0)
    assert state.message == f"round e:0001: failed, timed_out: {world.outcome('e:0001').message}"


def test_stop_takes_effect_after_the_running_round() -> None:
    """The open round still counts, and later stop requests change nothing (EXP-004)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world))
    world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    assert world.experiment("e").state is ExperimentStatus.STOPPING
    before = world.experiment("e")
    world.handle(ExperimentStopRequested(world.now, "e", "again"))
    assert world.experiment("e") == before
    effects = world.send_update("a", "e:0001")
    assert not deliver_starts(world, effects)
    state = world.experiment("e")
    assert (state.state, state.rounds_completed, state.message) == (
        ExperimentStatus.STOPPED,
        1,
        "enough",
    )
    world.handle(ExperimentStopRequested(world.now, "e", "too late"))
    assert world.experiment("e") == state


def test_stopping_experiment_ends_as_stopped_if_its_round_fails() -> None:
    world = connected_world()
    deliver_starts(world, start_experiment(world))
    world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    world.advance_time(30.0)
    assert world.experiment("e").state is ExperimentStatus.STOPPED


def test_a_model_is_trained_by_one_experiment_at_a_time() -> None:
    """Regression: two experiments both ran and interleaved their version numbers (EXP-013)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world))
    assert not deliver_starts(world, start_experiment(world, experiment_id="f"))
    state = world.experiment("f")
    assert state.state is ExperimentStatus.FAILED
    assert "experiment e is already training global_model (round 1 of 3)" in (state.message or "")
    assert "roost experiment stop e" in (state.message or "")
    assert deliver_starts(
        world, start_experiment(world, experiment_id="g", model_uri="fl/models/other_v0")
    )
    world.start_round("by-hand", ("a", "b"), 1)
    assert world.state("by-hand").state is RoundStatus.OPEN
    world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    assert deliver_starts(world, start_experiment(world, experiment_id="h")), (
        "its last round is no hindrance"
    )


def test_experiment_reports_the_round_that_produced_its_base_model() -> None:
    """`continues` names the base version's round, and is None for an initial version (EXP-014)."""
    world = connected_world()
    world.versions.append(version(1, publish_id="other:0010"))
    world.index()
    start_experiment(world, model_uri="fl/models/global_model_v1")
    assert world.experiment("e").continues == "other:0010"
    world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    start_experiment(world, experiment_id="f")
    assert world.experiment("f").continues is None


def test_waiting_experiment_stops_immediately() -> None:
    """An experiment that waits for devices has no round to finish before it stops (EXP-004)."""
    world = connected_world()
    for who in ("a", "b"):
        world.handle(TelemetryReceived(world.now, who, PowerState(hot=True)))
    start_experiment(world, choose="fair")
    assert "waiting" in (world.experiment("e").message or "")
    world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    assert world.experiment("e").state is ExperimentStatus.STOPPED
    assert not world.advance_time(60.0)


def test_lost_start_is_resent_unchanged_until_the_round_is_known() -> None:
    """The same request bytes are published again until the round has started (EXP-002)."""
    world = connected_world()
    (first,) = [
        each
        for each in start_experiment(world)
        if isinstance(each, Publish) and each.topic == START_TOPIC
    ]
    again = [each for each in world.advance_time(11.0) if isinstance(each, Publish)]
    assert [effect.payload for effect in again if effect.topic == START_TOPIC] == [
        first.payload
    ] * 2
    world.submit_start(RoundStart.decode(first.payload))
    assert not deliver_starts(world, world.advance_time(2.9))
    world.send_update("a", "e:0001")
    assert world.experiment("e").rounds_completed == 1


def test_start_is_not_resent_while_disconnected() -> None:
    """Queued duplicates would fill the memory and then the broker (EXP-002)."""
    world = connected_world()
    start_experiment(world)
    world.disconnect()
    assert not [each for each in world.advance_time(3600.0) if isinstance(each, Publish)]
    world.connect()
    again = [each for each in world.advance_time(5.0) if isinstance(each, Publish)]
    assert [effect.topic for effect in again] == [START_TOPIC]


def test_round_id_used_by_another_request_fails_the_experiment() -> None:
    world = connected_world()
    world.start_round("e:0001", ("a", "b"), 1)
    world.send_update("a", "e:0001")
    start_experiment(world)
    world.advance_time(5.0)
    state = world.experiment("e")
    assert (state.state, state.rounds_completed) == (ExperimentStatus.FAILED, 0)
    assert "used by a different request" in (state.message or "")


@pytest.mark.parametrize("stopped", [False, True])
def test_id_collision_with_an_evicted_round_ends_the_experiment(*, stopped: bool) -> None:
    """The round can never start, so the experiment would otherwise hang (EXP-006)."""
    world = connected_world(RetentionLimits(rounds=1, spools=1))
    for round_id in ("e:0001", "later"):
        world.start_round(round_id, ("a", "b"), 1)
        world.send_update("a", round_id)
    assert "e:0001" not in world.rounds()
    deliver_starts(world, start_experiment(world))
    if stopped:
        world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    assert not deliver_starts(world, world.advance_time(5.0))
    state = world.experiment("e")
    assert state.state is (ExperimentStatus.STOPPED if stopped else ExperimentStatus.FAILED)
    assert "round e:0001: its id is already used by a round that completed" in (state.message or "")
    assert "use a new experiment_id" in (state.message or "")
    assert not deliver_starts(world, world.advance_time(60.0))


def test_repeated_request_republishes_state_and_invalid_requests_are_rejected() -> None:
    """A repeat is harmless; a changed request, bad quorum or unknown id is rejected (EXP-005)."""
    world = connected_world()
    start_experiment(world)
    told = len(world.published_on("fl/experiments/e/state"))
    made = start_experiment(world)
    assert world.notes(made) == ["experiment.repeated"]
    assert len(world.published_on("fl/experiments/e/state")) == told + 1
    start_experiment(world, rounds=4)
    assert world.experiment("e").rounds == 3
    start_experiment(world, experiment_id="f", k_of_n=3)
    assert world.experiment("f").state is ExperimentStatus.FAILED
    assert "k_of_n is 3" in (world.experiment("f").message or "")
    world.handle(ExperimentStopRequested(world.now, "nobody", "x"))
    assert world.status().refusals == {"bad_experiment": 3}


def test_timers_of_ended_experiments_change_nothing() -> None:
    world = connected_world()
    deliver_starts(world, start_experiment(world))
    made = world.advance_time(5.0)
    assert "e:0001" not in [each.round_id for each in deliver_starts(world, made)][1:]
    world.advance_time(30.0)
    state = world.experiment("e")
    world.handle(TimerFired(world.now, "experiment/e"))
    world.handle(TimerFired(world.now, "experiment/nobody"))
    assert world.experiment("e") == state


def test_only_the_latest_100_finished_experiments_are_retained() -> None:
    world = connected_world()
    for number in range(103):
        start_experiment(world, experiment_id=f"e{number}", k_of_n=3)
    kept = world.states.all("experiment")
    assert len(kept) == 100
    assert "e0" not in kept


def roll_back(world: World, number: int, **more: Any) -> list[Any]:
    """Request a rollback."""
    return world.handle(RollbackRequested(world.now, Rollback(version=number, **more)))


def test_a_rollback_makes_a_new_version_with_the_old_content() -> None:
    """The restored version becomes the parent (MODEL-040)."""
    world = connected_world()
    world.versions += [version(1, "aa" * 32, "r1"), version(2, "bb" * 32, "r2")]
    world.index()
    roll_back(world, 1)
    (sent,) = world.effects_of(PublishModel)
    assert (sent.version, sent.parent, sent.digest) == (3, 1, "aa" * 32)
    assert sent.publish_id == "rollback:v1-after-v2"
    assert world.versions[-1].digest == "aa" * 32
    assert "rollback.completed" in world.notes()
    assert not world.states.all("rollback")
    assert not world.timers
    assert world.notes(roll_back(world, 1)) == ["rollback.unneeded"], "it is the latest already"
    roll_back(world, 0, rollback_id="mine")
    assert world.versions[-1].publish_id == "rollback:mine"
    world.versions.append(version(5, "cc" * 32, "r5"))
    world.index()
    assert world.notes(roll_back(world, 0, rollback_id="mine")) == ["rollback.unneeded"]


def test_the_same_rollback_never_makes_two_versions() -> None:
    """Regression (seed 2865): a rollback ran again after its version left the index (MODEL-040)."""
    world = connected_world()
    world.versions.append(version(1, "aa" * 32, "r1"))
    world.index()
    roll_back(world, 0, rollback_id="mine")
    assert len(world.effects_of(PublishModel)) == 1
    world.versions = [version(number, f"{number:02d}" * 32, f"r{number}") for number in (8, 9)]
    world.index()
    assert world.notes(roll_back(world, 8, rollback_id="mine")) == ["rollback.unneeded"]
    assert world.notes(roll_back(world, 0, rollback_id="mine")) == ["rollback.unneeded"]
    assert len(world.effects_of(PublishModel)) == 1


def test_rollback_id_found_only_in_the_index_is_remembered() -> None:
    """This happens after the coordinator loses its state (MODEL-040)."""
    world = connected_world()
    world.versions += [version(1, "aa" * 32, "r1"), version(2, "bb" * 32, "rollback:mine")]
    world.index()
    assert world.notes(roll_back(world, 1, rollback_id="mine")) == ["rollback.unneeded"]
    world.versions = [version(number, f"{number:02d}" * 32, f"r{number}") for number in (8, 9)]
    world.index()
    assert world.notes(roll_back(world, 8, rollback_id="mine")) == ["rollback.unneeded"]
    assert not world.effects_of(PublishModel)


def test_no_op_rollback_can_be_requested_again() -> None:
    """Regression (seed 33): a no-op caused by a stale index blocked every retry (MODEL-040)."""
    world = connected_world()
    assert world.notes(roll_back(world, 0, rollback_id="mine")) == ["rollback.unneeded"]
    world.versions.append(version(1, "aa" * 32, "r1"))
    world.index()
    roll_back(world, 0, rollback_id="mine")
    (sent,) = world.effects_of(PublishModel)
    assert sent.publish_id == "rollback:mine"


@pytest.mark.parametrize("number", [7, 1])
def test_rollback_to_an_unknown_version_is_rejected_with_available_versions(number: int) -> None:
    """The rejection lists the model's versions, or none for an unknown model (MODEL-040)."""
    world = connected_world()
    roll_back(world, number)
    assert world.status().refusals == {"unknown_version": 1}
    assert "available versions: 0" in (world.status().last_refusal or "")
    roll_back(world, number, name="other")
    assert "available versions: none" in (world.status().last_refusal or "")


def test_rollback_is_resent_until_listed_in_the_index() -> None:
    world = connected_world()
    world.versions.append(version(1, "aa" * 32, "r1"))
    world.index()
    world.server_away = True
    roll_back(world, 0)
    assert world.notes(roll_back(world, 0)) == ["rollback.unneeded"]
    world.advance_time(10.0)
    assert len(world.effects_of(PublishModel)) == 3
    world.start_round("r", ("a", "b"), 1)
    world.send_update("a")
    assert world.effects_of(PublishModel)[-1].version == 3, "2 is the rollback's"
    world.server_away = False
    world.serve(world.effects_of(PublishModel)[0])
    world.serve(world.effects_of(PublishModel)[-1])
    assert [each.version for each in world.versions] == [0, 1, 2, 3]
    assert world.outcome().outcome is RoundStatus.COMPLETED


def test_a_rollback_whose_content_is_gone_is_refused() -> None:
    world = connected_world()
    world.versions.append(version(1, "aa" * 32, "r1"))
    world.index()
    world.hold_base = True
    roll_back(world, 0)
    world.index()
    world.advance_time(40.0)
    assert not world.effects_of(PublishModel), "it is not fetched yet"
    (fetch,) = world.effects_of(FetchModel)
    world.handle(BaseModelUnavailable(world.now, fetch.for_id, "nothing there"))
    assert world.status().refusals == {"unknown_version": 1}
    assert not world.states.all("rollback")
    world.handle(BaseModelRead(world.now, fetch.for_id, "s", ()))
    assert not world.effects_of(PublishModel)


def test_state_publishing_is_throttled_for_a_burst_of_rejected_requests() -> None:
    """The first rejection is published immediately, the rest together within a second.

    ROUND-057.
    """
    world = connected_world()
    before = len(world.published_on("fl/coordinator/state"))
    for _ in range(100):
        world.handle(RequestRejected(world.now, RETAINED_REQUEST, "fl/rounds/start is retained"))
    assert len(world.published_on("fl/coordinator/state")) == before + 1
    assert world.status().refusals == {"retained_order": 100}
    assert len(world.published_on("fl/coordinator/state")) == before + 2
    assert not world.timers


def test_rejected_requests_are_counted_in_the_coordinator_state() -> None:
    world = connected_world()
    world.handle(RequestRejected(world.now, RETAINED_REQUEST, "fl/rounds/start is retained"))
    world.handle(RequestRejected(world.now, RETAINED_REQUEST, "fl/rounds/start is retained"))
    assert world.status().refusals == {"retained_order": 2}
    assert "fl/rounds/start is retained" in (world.status().last_refusal or "")
    assert world.notes().count("order.refused") == 2


QUANTIZED_TOPIC_PREFIX = "fl/models/I8/global_model_v"


def test_participants_can_fetch_a_quantized_model_in_every_round() -> None:
    """Their deltas are applied to the unquantized model (MODEL-005, EXP-001)."""
    world = connected_world()
    effects = start_experiment(
        world, model_uri=f"{QUANTIZED_TOPIC_PREFIX}0", update_type="I8", rounds=2
    )
    for number in (1, 2):
        (start,) = [
            effect
            for effect in effects
            if isinstance(effect, Publish) and effect.topic == START_TOPIC
        ]
        ordered = RoundStart.decode(start.payload)
        assert ordered.model_uri == f"{QUANTIZED_TOPIC_PREFIX}{number - 1}"
        world.submit_start(ordered)
        round_id = f"e:000{number}"
        assert world.state(round_id).model_uri == f"fl/models/global_model_v{number - 1}"
        effects = world.deliver_update(
            replace(world.make_update("a", round_id), base_model_uri=ordered.model_uri)
        )
        assert world.outcome(round_id).base_model == f"fl/models/global_model_v{number - 1}"
    assert world.experiment("e").state is ExperimentStatus.COMPLETED


def test_quantized_model_requires_a_delta_update_type() -> None:
    """Otherwise the quantization error would accumulate with each round (MODEL-005)."""
    world = connected_world()
    start_experiment(world, model_uri=f"{QUANTIZED_TOPIC_PREFIX}0")
    assert "update_type" in (world.experiment("e").message or "")
    world.start_round("r", ("a", "b"), 1, model_uri=f"{QUANTIZED_TOPIC_PREFIX}0")
    assert "update_type" in (world.outcome("r").message or "")
