"""A request that names a released guest runs a shipped one (RELEASE-009)."""

import pytest
from roost.protocol.task.guest_upgrades import (
    lacks_built_in_image,
    names_retired_guest,
    upgrade_images,
    upgrade_readers,
)
from roost.protocol.task.owner_policy import MountPolicy
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.wire.purposes import Purpose, PurposeCatalog

CURRENT, PREVIOUS, RETIRED, FOREIGN = (digit * 64 for digit in "abcd")
CATALOG = PurposeCatalog(
    (Purpose("work", "", "", CURRENT, 2, {RETIRED: 1, PREVIOUS: 2}, peers=(PREVIOUS,)),)
)


def blobs(*digests):
    return tuple(f"blob:operator/{digest}" for digest in digests)


def device(**fields):
    return Presence(proplet_id="p", status=PresenceStatus.ONLINE, boot_id="b", **fields)


def allowing(sizes, **fields):
    readers = {"data": {f"sha256:{digest}": size for digest, size in sizes.items()}}
    return device(guarded=("data",), readers=readers, **fields)


def policy(digest, **fields):
    return MountPolicy(images=(f"sha256:{digest}",), **fields)


@pytest.mark.parametrize(
    ("named", "expected"),
    [
        ([CURRENT], [CURRENT]),
        ([CURRENT, PREVIOUS], [CURRENT, PREVIOUS]),
        ([PREVIOUS], [PREVIOUS, CURRENT]),
        ([PREVIOUS, RETIRED], [PREVIOUS, CURRENT]),
        ([RETIRED], [CURRENT, PREVIOUS]),
        ([FOREIGN], [FOREIGN]),
    ],
)
def test_released_guests_become_the_shipped_ones(named, expected):
    upgraded = upgrade_images(("program:mine", *blobs(*named)), CATALOG)
    assert upgraded == ("program:mine", *blobs(*expected))
    assert upgrade_images(upgraded, CATALOG) == upgraded


def test_a_released_guest_has_the_terms_of_the_guest_that_runs_in_its_place():
    terms = (policy(CURRENT, requesters=("ada",)), policy(PREVIOUS, requesters=("bob",)))
    own = allowing({CURRENT: 3, PREVIOUS: 5, FOREIGN: 0}, policies={"data": terms})
    upgraded = upgrade_readers(own, CATALOG)
    images = blobs(CURRENT, PREVIOUS, RETIRED, FOREIGN)
    assert [upgraded.min_sum_size("data", image) for image in images] == [3, 5, 3, 0]
    assert [[p.requesters for p in upgraded.policies_for("data", i)] for i in images] == [
        [("ada",)],
        [("bob",)],
        [("ada",)],
        [],
    ]


def test_the_default_terms_cover_a_request_for_a_released_guest():
    defaults = (policy(CURRENT, purposes={"work": 2}),)
    fresh = device(guarded=("data",), default_terms=("data",), default_policies=defaults)
    upgraded = upgrade_readers(fresh, CATALOG)
    allowed = [upgraded.may_read("data", image) for image in blobs(PREVIOUS, RETIRED, FOREIGN)]
    assert allowed == [True, True, False]


def test_terms_that_name_only_a_retired_guest_admit_nothing():
    pinned = allowing({RETIRED: 0})
    assert upgrade_readers(pinned, CATALOG).may_read("data", *blobs(RETIRED)) is False
    assert names_retired_guest(pinned, "data", CATALOG)
    for other in (device(), allowing({RETIRED: 0, PREVIOUS: 0}), allowing({FOREIGN: 0})):
        assert not names_retired_guest(other, "data", CATALOG)


def test_an_app_runs_only_the_images_that_it_announces():
    app = device(built_in_images=(PREVIOUS,))
    assert [lacks_built_in_image(app, image) for image in blobs(PREVIOUS, CURRENT)] == [False, True]
    assert not lacks_built_in_image(device(), *blobs(CURRENT))
