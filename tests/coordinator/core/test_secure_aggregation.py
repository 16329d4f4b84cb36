"""Rounds with secure aggregation, whose updates arrive as a single sum."""

from typing import Any

import pytest
from roost.coordinator.core.effects import Average, DropSpools, FetchTotal
from roost.coordinator.core.events import (
    PropletPresenceReceived,
    SecureSumFinished,
    SecureTotalArrived,
    SecureTotalManifestArrived,
)
from roost.coordinator.core.external_state import PropletCapabilities
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.protocol.round.formats.secure_aggregation_extension import (
    FixedPointOverflow,
    SecureTotalExtension,
)
from roost.protocol.round.messages import OnTimeout, RoundStatus, UpdateType
from roost.protocol.task.state import TaskStatus
from roost.wire.blob import Manifest

from tests.coordinator.world import World, version

PARTICIPANTS = ("a", "b", "c", "d")


def world_with_open_round(**more: Any) -> World:
    """Return a world with an open round of four participants."""
    world = World()
    world.open(
        who=PARTICIPANTS, **{"k": 4, "update_type": UpdateType.SUM, "max_samples": 100, **more}
    )
    return world


def total(world: World, parameters: int = 2) -> None:
    """Let the total arrive."""
    evaluation = {"accuracy": 0.5}
    world.spools["r/total.1"] = "all"
    told = SecureSum("r/total.1", 2.0, 0.2, parameters, {"loss": 1.0}, evaluation, 48)
    world.handle(SecureTotalArrived(world.now, "r", told))


def end(world: World, missing: tuple[str, ...] = (), problem: str | None = None) -> None:
    """Let the sum server say how it went."""
    world.handle(SecureSumFinished(world.now, "r", missing, problem))


@pytest.mark.parametrize("first", [total, end])
def test_secure_total_is_aggregated_as_a_single_update(first: Any) -> None:
    """The total and the sum's completion event may arrive in either order (UPDATE-017)."""
    world = world_with_open_round()
    (second,) = {total, end} - {first}
    first(world)
    assert world.round().status is RoundStatus.OPEN
    second(world)
    done = world.outcome()
    assert (done.outcome, done.updates, done.samples) == (RoundStatus.COMPLETED, 4, 200)
    assert done.metrics == {"loss": 1.0}
    assert done.base_evaluation == {"accuracy": 0.5, "num_samples": 20}
    assert set(done.verdicts.values()) == {"accepted"}
    (average,) = world.effects_of(Average)
    assert [(each.spool, each.share) for each in average.updates] == [("r/total.1", 2.0)]


def test_sum_with_k_of_n_devices_completes_and_names_the_missing_device() -> None:
    """A total that meets the quorum completes the round without the fourth device (UPDATE-017)."""
    world = world_with_open_round(k=3)
    total(world)
    end(world, ("d",))
    assert world.outcome().outcome is RoundStatus.COMPLETED
    assert world.outcome().verdicts["d"].startswith("missing")


def test_sum_with_fewer_than_k_devices_fails_the_round() -> None:
    world = world_with_open_round()
    total(world)
    end(world, ("d",))
    assert (world.outcome().reason, world.outcome().updates) == ("quorum_unreachable", 3)
    assert "3 of 4 updates are in the sum" in str(world.outcome().message)


@pytest.mark.parametrize("is_asleep", [False, True])
def test_state_names_a_device_that_left_before_the_unmasking(is_asleep: bool) -> None:
    world = world_with_open_round()
    for who in PARTICIPANTS:
        world.task(who, TaskStatus.SUCCEEDED)
    world.advance_time(5)
    assert b"await unmasking: 4" in world.published_on("fl/rounds/r/state")[-1]
    presence = {"offline": not is_asleep, "capabilities": PropletCapabilities(asleep=is_asleep)}
    world.handle(PropletPresenceReceived(world.now, "d", **presence))
    world.advance_time(5)
    assert b"may need d (offline or asleep)" in world.published_on("fl/rounds/r/state")[-1]


def test_sum_server_error_appears_in_the_outcome() -> None:
    world = world_with_open_round()
    end(world, problem="d did not help to open it in 60 s")
    assert world.outcome().reason == "no_sum"
    assert "d did not help" in str(world.outcome().message)


def test_total_with_the_wrong_parameter_count_fails_the_round() -> None:
    world = world_with_open_round()
    total(world, parameters=3)
    end(world)
    assert world.outcome().reason == "wrong_shape"


def test_lost_total_is_requested_again_and_discarded_on_arrival() -> None:
    """The total is sent before the sum's completion event (SUM-051)."""
    world = world_with_open_round()
    for who in PARTICIPANTS:
        world.task(who, TaskStatus.SUCCEEDED)
    end(world)
    asked, done = "tasks/sums/r/resend", "tasks/sums/r/discard"
    assert not world.published_on(asked)
    world.advance_time(4)
    assert world.published_on(asked)
    assert not world.published_on(done)
    total(world)
    assert world.published_on(done)
    assert world.outcome().outcome is RoundStatus.COMPLETED


def test_a_total_is_fetched_once() -> None:
    """A resent total may be offered after the original has arrived (SUM-051)."""
    world = world_with_open_round()
    offer = SecureTotalManifestArrived(
        world.now, "r", Manifest(owner="sum-server", sha256="ab" * 32, size=1_050_000)
    )
    world.handle(offer)
    assert len(world.effects_of(FetchTotal)) == 1
    total(world)
    world.handle(offer)
    assert len(world.effects_of(FetchTotal)) == 1


def test_round_fails_after_a_grace_period_without_a_sum_server() -> None:
    """A round without a total outlives its timeout, then suspects the sum server (UPDATE-017)."""
    world = world_with_open_round()
    world.task("a", TaskStatus.SUCCEEDED)
    world.advance_time(61)
    assert world.round().status is RoundStatus.OPEN
    world.advance_time(70)
    assert "is the sum server running?" in str(world.outcome().message)


def test_received_total_survives_a_restart() -> None:
    """The total is stored when its message is acknowledged."""
    world = world_with_open_round()
    total(world)
    world.restart()
    world.connect()
    world.announce(*PARTICIPANTS)
    world.index()
    end(world)
    assert world.outcome().outcome is RoundStatus.COMPLETED


@pytest.mark.parametrize(
    ("more", "why"),
    [
        ({"k": 2}, "at least 3 with secure aggregation"),
        ({"k": 3, "sum_of": 4}, "at least 4 with secure aggregation"),
        ({"strategy": "median"}, "individual updates, which the sum hides; use fed"),
        ({"strategy": "fednova"}, "use fed"),
    ],
)
def test_incompatible_options_are_rejected_as_bad_policy(more: dict[str, Any], why: str) -> None:
    """A secure sum needs a large enough quorum and a strategy that works on totals (UPDATE-018)."""
    world = world_with_open_round(**more)
    assert world.outcome().reason == "bad_policy"
    assert why in str(world.outcome().message)


def test_on_timeout_aggregate_accepts_a_sum_with_min_updates() -> None:
    world = world_with_open_round(on_timeout=OnTimeout.AGGREGATE, min_updates=3)
    total(world)
    end(world, ("d",))
    assert world.outcome().outcome is RoundStatus.COMPLETED


def extended_outcome(**reported):
    world = world_with_open_round()
    world.spools["r/total.1"] = "all"
    extension = SecureTotalExtension(28, 1_140_000, 7, **reported)
    told = SecureSum("r/total.1", 1_140_000.0, 7.0, 2, {"mae": 3.0}, {}, 48, extension=extension)
    world.handle(SecureTotalArrived(world.now, "r", told))
    world.restart()
    world.connect()
    world.announce(*PARTICIPANTS)
    world.index()
    end(world)
    return world.outcome()


def test_an_extended_total_has_exact_counts_and_no_warning():
    done = extended_outcome()
    assert (done.samples, done.base_evaluation) == (1_140_000, {"num_samples": 7})
    assert (done.metrics, done.message) == ({"mae": 3.0}, None)


@pytest.mark.parametrize(
    ("reported", "warning"),
    [
        ({"capped": 2}, "2 devices had more samples than max_samples"),
        ({"underflow": FixedPointOverflow(1, (0,))}, "on 1 device, 'w' changed so little"),
        ({"excluded": {"loss": 1}}, "too large values of loss on 1 device"),
        ({"has_omitted": True}, "some metrics are missing"),
    ],
)
def test_a_difference_from_the_plain_round_is_reported(reported, warning):
    """The round completes with a warning (UPDATE-023)."""
    done = extended_outcome(**reported)
    assert done.outcome is RoundStatus.COMPLETED
    assert warning in done.message


def test_a_clipped_change_fails_the_round_and_names_the_tensor():
    done = extended_outcome(overflow=FixedPointOverflow(3, (0,)))
    assert done.reason == "not_finite"
    assert "on 3 devices, 'w' changed by more than secure aggregation can hold" in done.message


@pytest.mark.parametrize(("older", "named"), [(("c",), "roost.train on c,"), ((), "every device")])
def test_the_compact_encoding_is_reported_with_its_limits(older, named):
    world = world_with_open_round()
    world.handle(SecureSumFinished(world.now, "r", unextended=older))
    total(world)
    assert named in world.outcome().message
    assert "at most 100 samples" in world.outcome().message


def one_drops_out(**more):
    world = world_with_open_round(**more)
    for who in "abc":
        world.task(who, TaskStatus.SUCCEEDED)
    return world


@pytest.mark.parametrize("how", ["its task expires", "no sum comes", "the sum closes without it"])
def test_only_the_device_that_dropped_out_is_blamed(how):
    """The message gives the option with which the round would have completed (UPDATE-024)."""
    world = one_drops_out()
    if how == "its task expires":
        world.task("d", TaskStatus.EXPIRED)
    elif how == "the sum closes without it":
        total(world)
        end(world, ("d",))
    world.advance_time(200)
    done = world.outcome()
    assert done.message.startswith("3 of 4 ")
    assert "d: " in done.message
    assert "--at-least 3" in done.message
    assert not any(done.verdicts[who].startswith("missing") for who in "abc")


def test_at_least_is_not_suggested_if_the_sum_would_be_too_small():
    world = one_drops_out(sum_of=4)
    world.task("d", TaskStatus.EXPIRED)
    world.advance_time(200)
    assert "--at-least" not in world.outcome().message


@pytest.mark.parametrize(
    ("wait_s", "expected"), [(469, RoundStatus.COMPLETED), (471, RoundStatus.FAILED)]
)
def test_a_large_total_gets_more_time_after_the_sum_closes(
    wait_s: float, expected: RoundStatus
) -> None:
    """A straggler keeps the sum open until the timeout; 100 MB add 400 s to 70 s (UPDATE-017)."""
    world = World(versions=[version(0).model_copy(update={"size": 10**8})])
    options = {"on_timeout": OnTimeout.AGGREGATE, "min_updates": 3}
    world.open(who=PARTICIPANTS, k=4, update_type=UpdateType.SUM, **options)
    for who in PARTICIPANTS[:3]:
        world.task(who, TaskStatus.SUCCEEDED)
    world.task("d", TaskStatus.RUNNING)
    world.advance_time(60 + wait_s)
    end(world, ("d",))
    total(world)
    assert world.outcome().outcome is expected


def test_a_total_that_arrives_before_the_base_model_is_read_waits_for_it() -> None:
    world = World(hold_base=True)
    world.open(who=PARTICIPANTS, k=4, update_type=UpdateType.SUM, max_samples=100)
    total(world)
    end(world)
    assert not world.effects_of(Average)
    world.read_bases()
    assert world.outcome().outcome is RoundStatus.COMPLETED


def test_a_second_total_is_deleted_and_the_first_is_aggregated() -> None:
    world = world_with_open_round()
    total(world)
    second = SecureTotalArrived(world.now, "r", SecureSum("r/total.2", 2.0, 0.2, 2))
    assert DropSpools(("r/total.2",)) in world.handle(second)
    end(world)
    (average,) = world.effects_of(Average)
    assert [update.spool for update in average.updates] == ["r/total.1"]


def test_totals_are_downloaded_concurrently_and_only_for_open_rounds() -> None:
    world = world_with_open_round()
    world.start_round("other", PARTICIPANTS, 4, update_type=UpdateType.SUM, max_samples=100)
    manifest = Manifest(owner="sum-server", sha256="ab" * 32, size=1_050_000)
    for round_id in ("r", "other", "unknown"):
        world.handle(SecureTotalManifestArrived(world.now, round_id, manifest))
    first, second = world.effects_of(FetchTotal)
    assert first.lane != second.lane


@pytest.mark.parametrize(("accuracy", "worse_than"), [(0.1, 0), (0.9, None)])
def test_summed_evaluations_reveal_a_degraded_base_model(accuracy, worse_than) -> None:
    world = world_with_open_round()

    def finish(round_id: str, base_accuracy: float) -> None:
        spool = f"{round_id}/total.1"
        world.spools[spool] = "all"
        summed = SecureSum(spool, 2.0, 1.0, 2, {"loss": 1.0}, {"accuracy": base_accuracy}, 48)
        world.handle(SecureTotalArrived(world.now, round_id, summed))
        world.handle(SecureSumFinished(world.now, round_id, (), None))

    finish("r", 0.9)
    base = world.versions[-1].topic
    world.start_round(
        "next", PARTICIPANTS, 4, update_type=UpdateType.SUM, max_samples=100, model_uri=base
    )
    finish("next", accuracy)
    assert world.outcome("next").worse_than == worse_than


@pytest.mark.parametrize("k", [3, 4])
def test_device_whose_input_was_excluded_is_not_blamed(k: int) -> None:
    """The verdict shows that the update arrived; a failed round cites the cause (SUM-084)."""
    world = world_with_open_round(k=k)
    world.task("d", TaskStatus.SUCCEEDED)
    world.handle(SecureSumFinished(world.now, "r", ("d",), excluded=("d",), exclusion="version 1"))
    total(world)
    assert "its update arrived" in world.outcome().verdicts["d"]
    assert ("version 1" in str(world.outcome().message)) == (k == 4)


def test_quorum_that_the_mask_graph_cannot_support_is_rejected() -> None:
    """A sum over 65 devices rejects a quorum of 22 and names the smallest valid one (SUM-083)."""
    world = World()
    world.open(who=tuple(f"d{n}" for n in range(65)), k=22, update_type=UpdateType.SUM)
    assert "raise k_of_n to 23 or more" in str(world.outcome().message)
