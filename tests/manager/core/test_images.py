"""One digest for each launch, and images for devices that reach only the broker."""

from typing import Any

import pytest
from roost.manager.core.dispatch.images import FRESH_S, OFFER_RETENTION_S
from roost.manager.core.effects import OfferImage, ResolveImage, WithdrawImage
from roost.manager.core.events import ImageNotOffered, ImageOffered, ImageResolved, ImageUnresolved
from roost.manager.core.handle import PRUNE_EVERY_S
from roost.protocol.task.report import FailureReason

from tests.manager.world import EACH_BINDING, IMAGE, World, make_world, starts

TAG = "oci://registry.test/guest:1"
OTHER_IMAGE = f"oci://registry.test/guest:2@sha256:{6:064x}"
BLOBS = ("a" * 64, "b" * 64)


@pytest.fixture
def world() -> World:
    """Return a connected manager with a binding that launches a task on each device."""
    return make_world(EACH_BINDING)


def launch_many(world: World, *devices: str, image: str = TAG, key: str = "j") -> None:
    """Launch a task on each device."""
    body = {"id": key, "image": image, "devices": list(devices), "options": ""}
    world.receive("jobs/start", body)


def asked(world: World) -> list[Any]:
    """Take the core's own effects."""
    found, world.asked = world.asked, []
    return found


def resolve(world: World, effect: ResolveImage) -> None:
    """Let the registry answer."""
    world.handle(ImageResolved(world.at, effect.id, IMAGE))


def test_tag_is_resolved_once_for_all_tasks_of_a_launch(world: World) -> None:
    """All tasks wait for one lookup and get its digest, even on a late proplet (IMAGE-001)."""
    for proplet in ("p", "q"):
        world.presence(proplet)
    launch_many(world, "p", "q", "away")
    (effect,) = asked(world)
    assert effect == ResolveImage(effect.id, TAG, "images of registry.test")
    assert starts(world) == []
    assert world.state("j:p")["state"] == "queued"
    assert "resolving the digest" in world.state("j:p")["message"]
    resolve(world, effect)
    orders = dict(world.bodies("/start"))
    assert {body["task"]["image"] for body in orders.values()} == {IMAGE}
    assert [topic.split("/")[1] for topic in orders] == ["p", "q"]
    assert world.state("j:q")["image"] == IMAGE
    assert world.state("j:away")["message"].startswith("proplet 'away' was never seen")
    world.presence("away")
    assert [body["task"]["image"] for _, body in world.bodies("/start")] == [IMAGE]
    assert asked(world) == []


def test_each_distinct_launch_resolves_the_tag_again(world: World) -> None:
    """The tag may have moved between launches."""
    launch_many(world, "p")
    launch_many(world, "p")
    launch_many(world, "p", key="k")
    first, second = asked(world)
    assert first.id != second.id
    assert first.lane == second.lane


def test_digest_blob_and_file_images_are_not_resolved(world: World) -> None:
    world.presence("p")
    for number, image in enumerate((IMAGE, f"blob:operator/{'0' * 64}", "file:/x.wasm")):
        world.launch(f"t{number}", proplet="p", image=image)
    assert asked(world) == []
    assert len(starts(world)) == 3


def test_task_is_not_dispatched_before_its_tag_is_resolved(world: World) -> None:
    """A proplet that connects during the lookup gets no start until it finishes (IMAGE-001)."""
    world.launch("t", image=TAG)
    (effect,) = asked(world)
    world.presence("p")
    world.telemetry("p")
    assert starts(world) == []
    resolve(world, effect)
    assert starts(world) == [("p", 1)]


def test_retry_of_a_lost_attempt_uses_the_same_digest(world: World) -> None:
    """The second attempt runs the first attempt's image without another lookup (IMAGE-001)."""
    world.presence("p")
    world.launch("t", image=TAG)
    resolve(world, asked(world)[0])
    world.report("p", "t", 1, "accepted")
    world.take()
    world.presence("p", boot_id="b2")
    world.wait(6)
    (order,) = [body for _, body in world.bodies("/start")]
    assert (order["attempt"], order["task"]["image"]) == (2, IMAGE)
    assert asked(world) == []


@pytest.mark.parametrize("reason", [FailureReason.IMAGE_REFUSED, FailureReason.IMAGE_UNAVAILABLE])
def test_unresolvable_image_fails_all_tasks_of_the_launch(
    world: World, reason: FailureReason
) -> None:
    """Every task fails with the lookup's reason and message, and none starts (IMAGE-002)."""
    world.presence("p")
    launch_many(world, "p", "q")
    (effect,) = asked(world)
    world.handle(ImageUnresolved(world.at, effect.id, reason, "no such image; push it"))
    for device in ("p", "q"):
        state = world.state(f"j:{device}")
        assert (state["state"], state["reason"]) == ("failed", reason.value)
        assert state["message"] == "no such image; push it"
    assert starts(world) == []


def test_late_or_duplicate_resolution_changes_nothing(world: World) -> None:
    world.presence("p")
    launch_many(world, "p", "q")
    (effect,) = asked(world)
    world.receive("tasks/j:p/cancel")
    resolve(world, effect)
    assert starts(world) == []
    assert world.state("j:p")["state"] == "cancelled"
    before = dict(world.retained)
    resolve(world, effect)
    world.handle(ImageUnresolved(world.at, effect.id, FailureReason.IMAGE_REFUSED, "no"))
    assert world.retained == before


def test_task_expires_if_the_registry_never_responds(world: World) -> None:
    world.presence("p")
    world.launch("t", image=TAG, deadline_s=5)
    world.wait(6)
    state = world.state("t")
    assert state["state"] == "expired"
    assert "resolving the digest" in state["message"]


def test_pending_resolution_survives_a_restart(world: World) -> None:
    """After a restart, a task still waits for its lookup and then starts (IMAGE-003)."""
    launch_many(world, "p")
    (effect,) = asked(world)
    world.restart()
    world.connect()
    world.presence("p")
    assert starts(world) == []
    resolve(world, effect)
    assert starts(world) == [("p", 1)]


def announce_broker_only(world: World, proplet: str) -> None:
    """Announce a proplet that can reach only the broker."""
    world.presence(proplet, image_source="broker")


def test_only_broker_only_devices_wait_for_the_image_offer(world: World) -> None:
    """A broker-only device starts once the image is on the broker.

    Other devices start immediately, and a later launch reuses the offer (IMAGE-020, IMAGE-021).
    """
    announce_broker_only(world, "far")
    world.presence("near")
    launch_many(world, "far", "near", image=IMAGE)
    assert asked(world) == [OfferImage(IMAGE)]
    assert starts(world) == [("near", 1)]
    assert "to the broker for its proplet" in world.state("j:far")["message"]
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    ((topic, order),) = world.bodies("/start")
    assert topic.split("/")[1] == "far"
    assert order["task"]["image"] == IMAGE
    launch_many(world, "far", image=IMAGE, key="k")
    assert starts(world) == [("far", 1)]
    assert asked(world) == []


def test_blob_image_needs_no_offer(world: World) -> None:
    announce_broker_only(world, "far")
    world.launch("t", proplet="far", image=f"blob:operator/{'0' * 64}")
    assert starts(world) == [("far", 1)]
    assert asked(world) == []


def test_proplet_without_presence_is_assumed_to_reach_the_registry(world: World) -> None:
    world.wait(3)  # else its presence may still come
    world.telemetry("p")
    world.launch("t", proplet="p")
    assert starts(world) == [("p", 1)]


def test_stale_offer_is_refreshed_before_dispatch(world: World) -> None:
    """The image may have been signed since, or the broker may have lost it."""
    announce_broker_only(world, "far")
    launch_many(world, "far", image=IMAGE)
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    world.report("far", "j:far", 1, "succeeded")
    asked(world), starts(world)
    world.at += FRESH_S
    announce_broker_only(world, "far")
    launch_many(world, "far", image=IMAGE, key="k")
    assert asked(world) == [OfferImage(IMAGE)]
    assert starts(world) == []
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    assert starts(world) == [("far", 1)]


@pytest.mark.parametrize("reason", ["image_refused", "image_unavailable", "exit_code"])
def test_image_failure_forces_an_offer_refresh_on_the_next_launch(
    world: World, reason: str
) -> None:
    """Regression: a newly added signature went unnoticed for a minute (IMAGE-022)."""
    announce_broker_only(world, "far")
    launch_many(world, "far", image=IMAGE)
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    world.report("far", "j:far", 1, "failed", reason=reason)
    asked(world), starts(world)
    launch_many(world, "far", image=IMAGE, key="k")
    if reason == "exit_code":
        assert starts(world) == [("far", 1)]
        return
    assert asked(world) == [OfferImage(IMAGE)]
    assert starts(world) == []
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    assert starts(world) == [("far", 1)]


def test_failed_offer_fails_only_dependent_tasks_and_is_not_cached(world: World) -> None:
    """Only the broker-only device's task fails, and the next launch offers again (IMAGE-023)."""
    announce_broker_only(world, "far")
    launch_many(world, "far", "near", image=IMAGE)
    world.launch("any", selector={"room": "attic"})
    why = "no such image"
    world.handle(ImageNotOffered(world.at, IMAGE, FailureReason.IMAGE_UNAVAILABLE, why))
    state = world.state("j:far")
    assert (state["state"], state["reason"]) == ("failed", "image_unavailable")
    assert state["message"] == why
    assert world.state("j:near")["state"] == "queued"
    asked(world)
    launch_many(world, "far", image=IMAGE, key="k")
    assert asked(world) == [OfferImage(IMAGE)]


def test_reconnect_repeats_offers_unless_already_in_progress(world: World) -> None:
    """A reconnect publishes a finished offer again, but not a pending offer (IMAGE-022)."""
    announce_broker_only(world, "far")
    launch_many(world, "far", image=IMAGE)
    asked(world)
    world.disconnect()
    world.connect()
    assert asked(world) == []
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    world.disconnect()
    world.connect()
    assert asked(world) == [OfferImage(IMAGE)]
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    assert world.states["offer"][IMAGE].ready


def test_unused_image_is_withdrawn_except_for_shared_blobs(world: World) -> None:
    """Pruning withdraws only the blobs that no image in use needs (IMAGE-022)."""
    announce_broker_only(world, "far")
    launch_many(world, "far", image=IMAGE)
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    world.report("far", "j:far", 1, "succeeded")
    world.wait(PRUNE_EVERY_S - 10)
    announce_broker_only(world, "far")
    world.receive("tasks/launch", {"task_id": "t", "image": OTHER_IMAGE, "proplet": "far",
                                   "deadline_s": 100_000})  # fmt: skip
    world.handle(ImageOffered(world.at, OTHER_IMAGE, ("c" * 64, BLOBS[1])))
    asked(world)
    world.wait(20)
    assert asked(world) == [WithdrawImage(IMAGE, (BLOBS[0],))]
    assert list(world.states["offer"]) == [OTHER_IMAGE]
    world.handle(ImageOffered(world.at, IMAGE, BLOBS))
    assert list(world.states["offer"]) == [OTHER_IMAGE]
    world.wait(3 * OFFER_RETENTION_S)
    assert asked(world) == []
    world.receive("tasks/t/cancel")
    world.wait(PRUNE_EVERY_S)
    assert asked(world) == [WithdrawImage(OTHER_IMAGE, ("c" * 64, BLOBS[1]))]
