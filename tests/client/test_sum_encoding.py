"""A request selects the wide encoding only if no participant would be left out (UPDATE-028)."""

import pytest
from roost.client.mqtt.connection import image_reference
from roost.client.requests.sum_encoding import choose_sum_encoding
from roost.client_wasm import guest_digest
from roost.client_wasm.images import training_images
from roost.protocol.round.feature_compatibility import SITE_IMAGE
from roost.protocol.task.owner_policy import MountPolicy
from roost.protocol.task.presence import Presence, PresenceStatus

from tests.support.partial_requests import partial_request

GUEST = image_reference(guest_digest())
BOTH = " ".join(training_images())
FOREIGN = f"{GUEST} {image_reference('a' * 64)}"
PAGE = {"labels": {"kind": "phone"}, "max_output_mb": 321}
FIXED_LENGTH = {"policies": {"train": (MountPolicy(images=("*",), numbers=660),)}}


@pytest.mark.parametrize(
    ("images", "device", "is_frozen", "expected"),
    [
        (GUEST, {}, False, ("wide", GUEST)),
        ("program:train", {}, False, (None, "program:train")),
        (BOTH, {}, False, ("wide", BOTH)),
        (f"{SITE_IMAGE} {BOTH}", {}, False, (None, f"{SITE_IMAGE} {BOTH}")),
        (f"{SITE_IMAGE} {BOTH}", {}, True, ("wide", BOTH)),
        (GUEST, FIXED_LENGTH, True, ("compatible", GUEST)),
    ],
    ids=["guest", "script", "both guests", "child site", "frozen", "fixed length"],
)
def test_encoding_follows_from_the_images_and_policies(images, device, is_frozen, expected):
    presence = Presence(proplet_id="a", status=PresenceStatus.ONLINE, boot_id="b", **device)
    request = {"update_type": "sum", "participants": ["a"], "task_wasm_image": images}
    chosen = choose_sum_encoding(partial_request(request), [presence], "train", lambda: is_frozen)
    assert (chosen.sum_encoding, chosen.task_wasm_image) == expected


@pytest.mark.parametrize("fields", [{}, {"update_type": "sum", "sum_encoding": "compatible"}])
def test_plain_rounds_and_explicit_choices_are_unchanged(fields):
    request = {"participants": ["a"], "task_wasm_image": GUEST, **fields}
    assert (
        choose_sum_encoding(partial_request(request), [], "train", lambda: True).fields == request
    )


@pytest.mark.parametrize(
    ("guests", "device", "is_frozen", "expected"),
    [
        (GUEST, PAGE, True, "wide"),
        (GUEST, PAGE, False, None),
        (GUEST, {}, True, None),
        (FOREIGN, PAGE, True, None),
        (GUEST, {**PAGE, "max_output_mb": 1024}, True, None),
    ],
    ids=["phone", "nothing frozen", "no phone", "own guest", "small enough"],
)
def test_script_does_not_make_phones_exceed_their_upload_limit(guests, device, is_frozen, expected):
    presence = Presence(proplet_id="a", status=PresenceStatus.ONLINE, boot_id="b", **device)
    images = f"program:train {guests}"
    request = {"update_type": "sum", "participants": ["a"], "task_wasm_image": images}
    chosen = choose_sum_encoding(
        partial_request(request),
        [presence],
        "train",
        lambda: is_frozen,
        is_default_image=False,
        parameters=23_000_000,
    )
    assert (chosen.sum_encoding, chosen.task_wasm_image) == (expected, images)
