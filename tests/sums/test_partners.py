"""A server that holds every secret of the committee still cannot separate named partners."""

from itertools import combinations
from random import Random

import pytest
from roost.sums import masks
from roost.sums.partners import Partnership, find_partner_error
from roost.sums.plan import PublishedSumPlan

from tests.sums.devices import (
    Device,
    add_masks,
    cached_keys,
    device_name,
    partnership,
    plan_for,
    to_words,
)

VALUES = {0: [1, 2], 1: [10, 20], 2: [100, 200]}


def strip(plan: PublishedSumPlan, number: int, named: Partnership) -> bytes:
    """Return a device's input without the masks whose seeds the committee holds."""
    device = Device(plan, number, to_words(VALUES[number]), Random(number), named)
    recoverable = masks.generate_masks(plan, number, device.own, Random(number).randbytes)
    assert device.cover.boxes == recoverable.boxes, "the committee receives no partner seed"
    return add_masks(
        device.part, [masks.Mask(mask.key, not mask.added) for mask in recoverable.masks]
    )


def total(*inputs: bytes) -> bytes:
    return to_words([sum(int.from_bytes(x[n : n + 4], "little") for x in inputs) for n in (0, 4)])


def plain_total(*numbers: int) -> bytes:
    return total(*(to_words(VALUES[number]) for number in numbers))


def test_without_partners_the_committee_reveals_a_device() -> None:
    assert strip(plan_for(12), 0, Partnership()) == plain_total(0)


@pytest.mark.parametrize("size", [3, 12, 70])
@pytest.mark.parametrize("named", [[(0, 1, 2)] * 3, [(1,), (0, 2), (1,)]], ids=["all", "chain"])
def test_only_the_whole_group_can_be_unmasked(size: int, named: list[tuple[int, ...]]) -> None:
    """With 70 devices, the mask graph does not join every pair (SUM-072)."""
    plan = plan_for(size)
    inputs = [strip(plan, number, partnership(*named[number])) for number in VALUES]
    assert total(*inputs) == plain_total(*VALUES)
    for subset in (*combinations(VALUES, 1), *combinations(VALUES, 2)):
        assert total(*(inputs[number] for number in subset)) != plain_total(*subset)


def test_masks_do_not_cancel_across_plans_or_tasks() -> None:
    """SUM-072."""
    plan = plan_for(4)
    first = strip(plan, 0, partnership(1))
    assert total(first, strip(plan, 1, partnership(0))) == plain_total(0, 1)
    assert total(first, strip(plan_for(5), 1, partnership(0))) != plain_total(0, 1)
    assert total(first, strip(plan, 1, partnership(0, task="other"))) != plain_total(0, 1)


def test_a_partner_must_be_listed_with_its_key() -> None:
    """SUM-070, SUM-071."""
    named, keys = partnership(0, 1).partners, {device_name(1): cached_keys(1)[1].sign}
    assert find_partner_error(device_name(0), named, keys) is None
    assert "requires the partner device-1" in find_partner_error(device_name(0), named, {})
    changed = find_partner_error(device_name(0), named, {device_name(1): cached_keys(2)[1].sign})
    assert "The owner of device-1 must run `roost data fingerprint`" in changed


def test_an_earlier_server_rejects_an_input_with_partner_masks() -> None:
    """It would otherwise publish a random total when a partner drops out (SUM-073)."""
    plan = plan_for(3)
    for named, version in ((Partnership(), 1), (partnership(0), 1), (partnership(1), 2)):
        assert (
            Device(plan, 0, to_words([1]), Random(0), named).cover.build_header(plan, 1).v
            == version
        )
