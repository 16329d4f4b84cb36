"""Requests reach devices whose terms name the guest of an earlier release (RELEASE-008)."""

import hashlib

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import RoostError
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.requests.defaults import default_image
from roost.client.requests.previous_guest import add_previous_guest
from roost.client.requests.validation import check_devices
from roost.client_wasm import guest_path
from roost.client_wasm.images import guest_files, training_images
from roost.coordinator.adapters.message_decoding import _capabilities
from roost.coordinator.core.planning.device_readiness import unmet_requirements
from roost.manager.core.handle import ManagerCore
from roost.protocol.round.messages import ExperimentStart, RoundStart
from roost.protocol.task.owner_policy import MountPolicy
from roost.protocol.task.presence import Presence, PresenceStatus, image_reader_id

from tests.manager.core.test_runtimes import launch, started_images
from tests.manager.world import EACH_BINDING, make_world
from tests.support.partial_requests import partial_request
from tests.support.releases import LAST_RELEASE, TRAINING_GUESTS

RELEASED = {release: f"blob:operator/{digest}" for release, digest in TRAINING_GUESTS.items()}
PREVIOUS, RETIRED = RELEASED[LAST_RELEASE], RELEASED["f58996fd"]
REQUEST = {
    "task_wasm_image": default_image(),
    "model_uri": "fl/models/m_v0",
    "participants": ["a", "b"],
    "k_of_n": 2,
}
DEFAULT_TERMS = {
    "guarded": ("train",),
    "default_terms": ("train",),
    "default_policies": (MountPolicy(images=(image_reader_id(default_image()),)),),
}


def card(name, *allowed, **fields):
    policy = {"guarded": ("train",), "readers": {"train": {image_reader_id(i): 0 for i in allowed}}}
    known = {"status": PresenceStatus.ONLINE, "release": "0.6.0", "mounts": ("train",)}
    return Presence(
        proplet_id=name, boot_id="b", **{**known, **(policy if allowed else {}), **fields}
    )


def images(other, **request):
    completed = add_previous_guest(partial_request({**REQUEST, **request}), [card("a"), other])
    return tuple(completed.task_wasm_image.split(" "))


def obstacles(image, device):
    """Return why the coordinator leaves a device out of a stored experiment of this image."""
    fields = {"experiment_id": "e", "rounds": 1, "task_wasm_image": image}
    request = ExperimentStart.model_validate(REQUEST | fields, strict=False)
    return list(unmet_requirements(request, _capabilities(device)))


def test_the_shipped_guests_are_those_of_this_release_and_the_previous_one():
    files = guest_files()
    assert {hashlib.sha256(path.read_bytes()).hexdigest(): path for path in files.values()} == files
    assert files.keys() == {digest for p in load_purposes() for digest in (p.guest, *p.peers)}
    assert PREVIOUS in training_images()
    for path in guest_path().with_name("released").rglob("*.wasm"):
        assert hashlib.sha256(path.read_bytes()).hexdigest() in files


def test_every_released_training_guest_is_recognized():
    assert is_training_guest(" ".join(RELEASED.values()))
    assert not is_training_guest(f"{PREVIOUS} blob:operator/{'0' * 64}")


@pytest.mark.parametrize("other", [card("b"), card("b", **DEFAULT_TERMS)])
def test_only_the_current_guest_is_listed_if_every_device_allows_it(other):
    assert images(other) == (default_image(),)


@pytest.mark.parametrize(
    ("other", "fields"),
    [
        (card("b", PREVIOUS), {}),
        (card("b", guarded=("train",)), {}),
        (card("b", status=PresenceStatus.OFFLINE), {}),
        (card("c"), {}),
        (card("c", PREVIOUS), {"participants": ["a"], "reserve": ["c"]}),
        (card("b"), {"cron": "0 2 * * *"}),
    ],
)
def test_the_previous_guest_is_listed_if_a_device_may_need_it(other, fields):
    assert images(other, **fields) == training_images()


def test_a_device_whose_terms_name_a_retired_guest_is_refused_with_the_fix():
    """RELEASE-014."""
    pinned = card("b", RETIRED)
    fields = {"round_id": "r", "task_wasm_image": " ".join(images(pinned))}
    request = RoundStart.model_validate(REQUEST | fields, strict=False)
    with pytest.raises(RoostError, match="`roost device update b`"):
        check_devices(request, [card("a"), pinned])
    [reason] = obstacles(f"{PREVIOUS} {RETIRED}", pinned)
    assert "`roost device update`" in reason


@pytest.mark.parametrize("image", RELEASED.values(), ids=RELEASED)
def test_a_request_for_any_released_guest_runs_on_every_device(image):
    """RELEASE-009. Schedules and `mosquitto_pub` scripts name the guest of their release."""
    devices = [card("fresh", **DEFAULT_TERMS), card("behind", PREVIOUS)]
    assert [obstacles(image, device) for device in devices] == [[], []]
    world = make_world(EACH_BINDING.replace("[launch.task]", '[launch.task]\nmounts = ["train?"]'))
    world.core = ManagerCore(purposes=load_purposes())
    for device in devices:
        terms = {"mounts", "guarded", "readers", "default_terms", "default_policies"}
        world.presence(device.proplet_id, **device.model_dump(mode="json", include=terms))
    launch(world, image, "fresh", "behind")
    assert started_images(world) == {"fresh": default_image(), "behind": PREVIOUS}
