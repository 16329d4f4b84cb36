"""A whole sum without processes: exact, whoever is missing, and nothing else is told."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.protocol.task.secure_sum.sums import SumPlan
from roost.sums import keys, masks
from roost.sums.fixed_point import (
    InvalidNumbersError,
    decode_total,
    encode_text_numbers,
    fixed_point_scale,
)
from roost.sums.plan import PublishedSumPlan, find_plan_error, make_plan, unmask_threshold
from roost.sums.secret_sharing import recover_secret, split_secret

from tests.sums.devices import Device, add_masks, cached_keys, device_name, plan_for, to_words
from tests.support.hypothesis_settings import examples

NUMBERS = 5


def open_sum(
    plan: PublishedSumPlan, devices: dict[int, Device], present: list[int], answering: list[int]
) -> tuple[masks.Mask, ...]:
    """What the server learns: masks that take the cover off the total."""
    members = {n: place for n, place in enumerate(plan.content.members, 1) if n in answering}
    signatures = {n: devices[place].agree(present) for n, place in members.items()}
    answers = {
        n: masks.reveal_shares(
            plan,
            place,
            devices[place].own,
            present,
            signatures,
            [devices[each].cover.boxes[n - 1] for each in present],
        )
        for n, place in members.items()
    }
    checks = {each: devices[each].cover.checks for each in present}
    return masks.recover_masks(plan, present, checks, answers)


@given(st.data())
@examples(30)
def test_total_is_exact_despite_device_and_committee_dropouts(data: st.DataObject) -> None:
    """SUM-010, SUM-013."""
    size = data.draw(st.integers(3, 9))
    plan, draw = plan_for(size), Random(data.draw(st.integers(0, 9)))
    inputs = {n: to_words([draw.getrandbits(32) for _ in range(NUMBERS)]) for n in range(size)}
    devices = {n: Device(plan, n, inputs[n], draw) for n in range(size)}
    present = sorted(data.draw(st.sets(st.integers(0, size - 1), min_size=3)))
    members = range(1, len(plan.content.members) + 1)
    answering = data.draw(st.sets(st.sampled_from(members), min_size=plan.content.need))
    left = open_sum(plan, devices, present, sorted(answering))
    total = to_words([0] * NUMBERS)
    plain = total
    for each in present:
        total, plain = plus(total, devices[each].part), plus(plain, inputs[each])
    assert add_masks(total, left) == plain


def plus(a: bytes, b: bytes) -> bytes:
    """Add numbers."""
    return to_words([x + y for x, y in zip(numbers(a), numbers(b), strict=True)])


def numbers(text: bytes) -> list[int]:
    """Numbers of a part."""
    return [int.from_bytes(text[at : at + 4], "little") for at in range(0, len(text), 4)]


def test_unmasking_requires_enough_devices_and_signatures_on_the_same_list() -> None:
    """SUM-012."""
    plan, draw = plan_for(5), Random(1)
    devices = {n: Device(plan, n, to_words([n]), draw) for n in range(5)}
    everybody = [0, 1, 2, 3, 4]
    with pytest.raises(
        masks.UnmaskError, match="3 committee members signed this device list, 4 are required"
    ):
        open_sum(plan, devices, everybody, [1, 2, 3])
    with pytest.raises(masks.UnmaskError, match="too few devices: 2 of the required 3"):
        open_sum(plan, devices, [0, 1], [1, 2, 3, 4])
    signatures = {n: devices[n - 1].agree([0, 1, 2]) for n in (1, 2, 3, 4)}
    boxes = [devices[each].cover.boxes[0] for each in everybody]
    with pytest.raises(masks.UnmaskError, match="0 committee members signed"):
        masks.reveal_shares(plan, 0, devices[0].own, everybody, signatures, boxes)


def test_signatures_are_needed_unless_the_plan_requires_all_devices() -> None:
    """SUM-019: without signatures, no other list than that of all devices is unmasked."""

    def reveal(at_least: int, present: list[int]) -> bytes:
        plan = plan_for(4, at_least)
        boxes = [Device(plan, n, to_words([n]), Random(n)).cover.boxes[0] for n in present]
        return masks.reveal_shares(plan, 0, cached_keys(0)[0], present, {}, boxes)

    assert len(reveal(4, [0, 1, 2, 3])) == 4 * masks.SEED_BYTES
    with pytest.raises(masks.UnmaskError, match="too few devices: 3 of the required 4"):
        reveal(4, [0, 1, 2])
    with pytest.raises(masks.UnmaskError, match="0 committee members signed"):
        reveal(3, [0, 1, 2, 3])


def test_cache_of_shared_secrets_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keys, "_MAX_CACHED_SECRETS", 2)
    own = keys.generate()
    for number in (0, 1, 2, 2):
        other, public = cached_keys(number)
        expected = keys.shared_secret(other.agree, keys.public_key_bytes(own.agree))
        assert own.secret_with(public.agree) == expected
    assert len(own._secrets) == 1


def test_wrong_share_is_detected_and_excluded() -> None:
    """SUM-013."""
    plan, draw = plan_for(6), Random(2)
    devices = {n: Device(plan, n, to_words([n]), draw) for n in range(6)}
    present = list(range(6))
    signatures = {n: devices[n - 1].agree(present) for n in range(1, 7)}
    answers = {
        n: masks.reveal_shares(
            plan, n - 1, devices[n - 1].own, present, signatures,
            [devices[each].cover.boxes[n - 1] for each in present],
        )
        for n in range(1, 7)
    }  # fmt: skip
    checks = {n: devices[n].cover.checks for n in present}
    right = masks.recover_masks(plan, present, checks, answers)
    assert (
        masks.recover_masks(plan, present, checks, {**answers, 2: bytes(len(answers[2]))}) == right
    )
    few = {n: answers[n] for n in range(1, plan.content.need + 1)}
    with pytest.raises(masks.UnmaskError, match="shares are inconsistent"):
        masks.recover_masks(plan, present, checks, {**few, 2: bytes(len(answers[2]))})


def test_tampered_plan_is_rejected() -> None:
    """SUM-011."""
    plan, own = plan_for(5), cached_keys(2)[1]
    assert find_plan_error(plan, "sum-1", device_name(2), own) is None
    assert "correct keys" in str(find_plan_error(plan, "sum-1", device_name(2), cached_keys(3)[1]))
    assert "correct keys" in str(find_plan_error(plan, "sum-1", "stranger", own))
    says = plan.content
    devices = list(says.devices)
    devices[0] = devices[0].model_copy(update={"agree": cached_keys(4)[1].agree})
    for change, why in (
        ({"need": 1}, "tampered with"),
        ({"members": (0, 1, 2)}, "tampered with"),
        ({"pair_chance": 0.1}, "tampered with"),
        ({"devices": tuple(devices)}, "the keys of device-0 have an invalid signature"),
    ):
        bent = SumPlan.model_validate({**says.model_dump(), **change})
        assert why in str(
            find_plan_error(PublishedSumPlan(bent.encode()), "sum-1", device_name(2), own)
        ), change


def test_phones_join_the_committee_only_with_fewer_than_four_other_devices() -> None:
    """A phone may go offline after submitting its input (SUM-013)."""
    says = plan_for(6).content
    phones = [each.model_copy(update={"leaves": n < 2}) for n, each in enumerate(says.devices)]
    assert make_plan("sum-1", phones, 3, None).members == (2, 3, 4, 5)
    assert make_plan("sum-1", phones[:5], 3, None).members == (0, 1, 2, 3, 4)


@given(st.binary(min_size=1, max_size=40), st.integers(3, 20), st.randoms(use_true_random=False))
def test_any_threshold_of_shares_recovers_the_secret(
    secret: bytes, members: int, draw: Random
) -> None:
    need = unmask_threshold(members)
    dealt = split_secret(secret, need, members, draw.randbytes((need - 1) * len(secret)))
    chosen = draw.sample(range(members), need)
    assert recover_secret({n + 1: dealt[n] for n in chosen}) == secret


decimals = st.decimals(-(10**11), 10**11, allow_nan=False, places=6)


@given(st.lists(decimals, min_size=1, max_size=4), st.integers(1, 4))
def test_text_numbers_sum_exactly_to_six_decimal_places(found: list[object], devices: int) -> None:
    """SUM-020."""
    text = "\n".join(f"{each:f}" for each in found).encode()
    total = to_words([0] * 3 * len(found))
    for _ in range(devices):
        total = plus(total, encode_text_numbers(text))
    expected = [each * devices for each in found]  # type: ignore[operator]
    assert [
        type(each)(line) for each, line in zip(found, decode_total(total).split(), strict=True)
    ] == expected


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (b"", "output is empty"), (b"21,5", "value 1"), (b"1 secret", "value 2"),
        (b"nan", "out of range"), (b"1e30", "out of range"),
        (b"1 " * 600_000, "exceeds 1000000 bytes"),
    ],
)  # fmt: skip
def test_invalid_text_is_rejected_without_revealing_its_content(text: bytes, why: str) -> None:
    """SUM-021."""
    with pytest.raises(InvalidNumbersError, match=why) as refused:
        encode_text_numbers(text)
    assert "secret" not in str(refused.value)


@pytest.mark.parametrize("devices", [3, 5, 1000, 2000])
def test_fixed_point_scale_is_the_finest_that_cannot_overflow(devices: int) -> None:
    """SUM-022."""
    per_one = fixed_point_scale(2.0, devices)
    assert devices * (2.0 * per_one + 1) < 2**31 <= devices * (4.0 * per_one + 1) + devices
