"""Which updates count; on the coordinator's core."""

from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.effects import Note, Publish
from roost.coordinator.core.effects import DropSpools, FetchUpdate, PublishModel
from roost.coordinator.core.events import UpdateManifestArrived, UpdateUnreadable
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.refusals import BAD_UPDATE, BLOB_UNAVAILABLE, NOT_FINITE
from roost.protocol.task.state import TaskStatus
from roost.wire.blob import Manifest

from tests.coordinator.world import DIGEST, World

REFUSALS = [
    ({"num_samples": 0}, "bad_samples"),
    ({"num_samples": -1}, "bad_samples"),
    ({"num_samples": 1001}, "bad_samples"),
    ({"round_id": "s"}, "wrong_round"),
    ({"base_model_uri": "fl/models/global_model_v1"}, "wrong_base"),
    ({"shapes": "x"}, "wrong_shape"),
]


@pytest.mark.parametrize(("fault", "reason"), REFUSALS)
def test_invalid_update_is_rejected_with_its_reason(fault: dict[str, Any], reason: str) -> None:
    """A rejected update is counted and deleted, and the round stays open (ROUND-012)."""
    world = World()
    world.open(k=1, max_samples=1000)
    made = world.send_update("a", **fault)
    assert world.state().refusals == {reason: 1}
    assert (world.state().last_refusal or "").startswith(f"a: {reason} (")
    assert [each for each in made if isinstance(each, DropSpools)]
    assert world.round().status is RoundStatus.OPEN
    world.send_update("b")
    assert world.outcome().verdicts == {"a": reason, "b": "accepted", "c": "missing"}


def test_update_with_reordered_columns_is_rejected() -> None:
    """The first update fixes column order; different names are accepted (UPDATE-011)."""
    world = World()
    world.open(k=3)
    world.deliver_update(replace(world.make_update("a"), columns="weight, redness"))
    world.send_update("b", columns="redness, weight")
    told = world.state().last_refusal or ""
    assert told.startswith("b: other_columns (335)")
    assert "its columns are redness, weight; other updates have weight, redness" in told
    world.deliver_update(replace(world.make_update("b"), columns="weight, redness"))
    world.deliver_update(replace(world.make_update("c"), columns="weight, colour"))
    assert world.outcome().verdicts == dict.fromkeys("abc", "accepted")


def test_update_from_a_model_with_another_digest_is_rejected() -> None:
    world = World()
    world.open(k=1)
    world.deliver_update(replace(world.make_update("a"), base_digest="1234" * 16))
    assert "loaded a model with digest 123412341234, but" in world.state().last_refusal
    world.deliver_update(replace(world.make_update("b"), base_digest=DIGEST))
    assert world.outcome().verdicts == {"a": "wrong_base", "b": "accepted", "c": "missing"}


def test_the_cap_on_samples_is_inclusive() -> None:
    for samples in (1, 1000):
        world = World()
        world.open(k=1, max_samples=1000)
        world.deliver_update(replace(world.make_update("a"), num_samples=samples))
        assert world.outcome().samples == samples


def test_shape_mismatch_error_names_up_to_three_tensors() -> None:
    """The error describes the first three differences and counts the rest (ROUND-062)."""
    world = World()
    world.open(k=1)
    other = (("w", (3, 2)), ("x", ()), ("y", ()), ("z", (1,)))
    world.send_update("a", shapes="others", tensors=other)
    said = "tensor 'w' has shape (3, 2), expected (2); unexpected tensor 'x'; unexpected"
    assert said in (world.state().last_refusal or "")
    assert (world.state().last_refusal or "").endswith("'y'; and 1 more")
    world.send_update("b", shapes="others", tensors=(("v", (2,)),))
    said = "missing tensor 'w'; unexpected tensor 'v'"
    assert (world.state().last_refusal or "").endswith(said)
    world.advance_time(60.0)
    assert not world.states.all("shapes"), "forgotten with the round"


def test_update_overflowing_the_base_dtype_is_rejected_without_failing_the_round() -> None:
    """Regression: the update was accepted, and the mean failed the whole round (ROUND-058)."""
    world = World(f16=("h", "w"))
    world.open(k=1)
    world.deliver_update(replace(world.make_update("a"), beyond_f16=("v", "w")))
    assert world.state().refusals == {"not_finite": 1}
    world.deliver_update(replace(world.make_update("b"), beyond_f16=("v",)))
    assert world.outcome().outcome is RoundStatus.COMPLETED
    assert world.outcome().verdicts["a"] == "not_finite"


def test_uninvited_and_duplicate_updates_do_not_count() -> None:
    """Both are rejected, and uninvited senders share one entry in the verdicts (ROUND-011)."""
    world = World()
    world.open(k=2)
    world.send_update("stranger")
    world.send_update("stranger", num_samples=0)
    world.send_update("a")
    world.send_update("a")
    assert world.state().refusals == {"not_invited": 2, "duplicate": 1}
    assert world.state().updates == 1
    world.send_update("b")
    assert world.outcome().verdicts == {
        "a": "accepted",
        "b": "accepted",
        "c": "missing",
        "(uninvited)": "2 refused",
    }


def test_every_accepted_or_rejected_update_is_logged() -> None:
    """Each update causes one log entry, which gives the reason for a rejection (WIRE-022)."""
    world = World()
    world.open(k=2)
    said = [
        [(each.event, each.reason) for each in made if isinstance(each, Note)]
        for made in (
            world.send_update("a"),
            world.send_update("a"),
            world.send_update("b", shapes="x"),
        )
    ]
    assert said == [
        [("update.accepted", None)],
        [("update.refused", "duplicate")],
        [("update.refused", "wrong_shape")],
    ]


def test_update_after_the_round_closes_is_rejected_as_late() -> None:
    """The published outcome does not change (ROUND-011)."""
    world = World(server_away=True)
    world.open(k=1)
    world.send_update("a")
    world.send_update("b")
    world.server_away = False
    world.serve(world.effects_of(PublishModel)[0])
    assert world.outcome().verdicts["b"] == "late"
    told = world.published_on("fl/rounds/r/complete")
    world.send_update("c")
    world.send_update("a")
    assert world.state().refusals == {"late": 2, "duplicate": 1}
    assert world.published_on("fl/rounds/r/complete") == told
    world.start_round(k=1)
    assert world.published_on("fl/rounds/r/complete") == told * 2, "told again, it is the same"


def test_update_after_the_round_fails_is_rejected_as_late() -> None:
    world = World()
    world.open(k=2, timeout_s=5.0)
    world.advance_time(5.0)
    world.send_update("a")
    assert (world.state().updates, world.state().refusals) == (0, {"late": 1})


def test_update_for_an_unknown_round_is_dropped_and_counted() -> None:
    """Readable or not, the update is counted as `unknown_round` (ROUND-011)."""
    world = World()
    world.connect()
    made = world.send_update("a", "nowhere")
    assert [each for each in made if isinstance(each, DropSpools)]
    world.handle(UpdateUnreadable(world.now, "nowhere", "a", BAD_UPDATE, "x"))
    assert world.status().refusals == {"unknown_round": 2}


def test_updates_are_validated_in_arrival_order_once_the_base_is_loaded() -> None:
    """Updates wait for the base model, but a duplicate is rejected at once (ROUND-013)."""
    world = World(hold_base=True)
    world.open(k=2)
    world.send_update("b", shapes="x")
    world.send_update("c")
    made = world.send_update("c")
    assert world.state().refusals == {"duplicate": 1}
    assert [each for each in made if isinstance(each, DropSpools)]
    world.send_update("stranger")
    world.send_update("a")
    assert world.state().updates == 0
    world.read_bases()
    assert world.outcome().verdicts == {
        "a": "accepted",
        "b": "wrong_shape",
        "c": "accepted",
        "(uninvited)": "1 refused",
    }


def test_held_updates_beyond_the_quorum_are_rejected_as_late() -> None:
    """Of the updates that waited for the base model, the earliest fill the quorum (ROUND-013)."""
    world = World(hold_base=True)
    world.open(k=2)
    for each in ("c", "a", "b"):
        world.send_update(each)
    world.read_bases()
    assert world.outcome().updates == 2
    assert world.outcome().verdicts == {"a": "accepted", "b": "late", "c": "accepted"}


def test_updates_still_held_at_timeout_are_rejected_as_late() -> None:
    world = World(hold_base=True)
    world.open(k=1, timeout_s=5.0)
    world.send_update("a")
    world.advance_time(5.0)
    assert world.outcome().reason == "timed_out"
    assert world.outcome().verdicts["a"] == "late"
    assert len(world.effects_of(DropSpools)) == 1
    world.read_bases()
    assert world.round().status is RoundStatus.FAILED


def test_large_update_is_fetched_unless_uninvited_or_oversized() -> None:
    """A manifest's sender and size are checked before its update is downloaded (ROUND-011)."""
    world = World()
    world.open(k=2)
    manifest = Manifest(owner="a", sha256="ab" * 32, size=1_050_000)
    made = world.handle(UpdateManifestArrived(world.now, "r", "a", manifest))
    assert [each.sender for each in made if isinstance(each, FetchUpdate)] == ["a"]
    assert not [
        each
        for each in world.handle(UpdateManifestArrived(world.now, "r", "stranger", manifest))
        if isinstance(each, FetchUpdate)
    ]
    huge = manifest.model_copy(update={"size": 8 * 1000 + 1_048_576 + 1})
    world.handle(UpdateManifestArrived(world.now, "r", "b", huge))
    assert world.state().refusals == {"not_invited": 1, "update_too_large": 1}
    world.handle(UpdateUnreadable(world.now, "r", "a", BLOB_UNAVAILABLE, "chunk 3"))
    assert world.state().refusals["blob_unavailable"] == 1


def test_large_update_offered_before_the_base_is_known_is_requested_again() -> None:
    """The size limit depends on the base model (ROUND-018)."""
    world = World()
    world.connect()
    world.start_round(k=1)
    world.task("a", TaskStatus.SUCCEEDED)
    huge = Manifest(owner="a", sha256="ab" * 32, size=4_000_000_000)
    made = world.handle(UpdateManifestArrived(world.now, "r", "a", huge))
    assert not [each for each in made if isinstance(each, FetchUpdate)]
    world.announce("a", "b", "c")
    world.index()
    assert world.state().refusals == {}
    asked = [each.topic for each in world.advance_time(4.0) if isinstance(each, Publish)]
    assert "tasks/r:a/resend" in asked


def test_not_invited_takes_precedence_over_content_errors() -> None:
    """An uninvited device's unreadable update is rejected for its sender alone (ROUND-011)."""
    world = World()
    world.open(k=2)
    world.handle(UpdateUnreadable(world.now, "r", "stranger", BAD_UPDATE, "x"))
    world.handle(UpdateUnreadable(world.now, "r", "a", NOT_FINITE, "x"))
    assert world.state().refusals == {"not_invited": 1, "not_finite": 1}


def test_resend_requests_continue_throughout_a_day_long_round() -> None:
    """Regression: the backoff delay overflowed after a thousand requests (ROUND-018)."""
    world = World()
    world.open(k=2, timeout_s=86_400.0)
    world.task("a", TaskStatus.SUCCEEDED)
    world.advance_time(80_000.0)
    asked = [each.topic for each in world.advance_time(31.0) if isinstance(each, Publish)]
    assert "tasks/r:a/resend" in asked
