"""Masking a device's values, and unmasking the total.

A masked input (part) is values + stream(own seed) ± stream(seed shared with each neighbor). The
pairwise masks cancel in the total. Shares of all seeds go to the committee members, each in an
encrypted box that only that member can open.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from operator import xor
from typing import Final, TypeAlias

from roost.protocol.task.secure_sum.sums import PartHead
from roost.sums import keys, secret_sharing
from roost.sums.keys import LABEL, PrivateKeys
from roost.sums.plan import PublishedSumPlan, derive_keystream_key

SEED_BYTES: Final = 16
CHECK_BYTES: Final = 8
PAGE_SEEDS: Final = 16_384
"""The seeds per response of a committee member under a version 2 plan: 512 KiB in hex."""
_BOX_KEY_BYTES: Final = 32
RandomBytes: TypeAlias = Callable[[int], bytes]
"""The system's source of random bytes. Never use a simulation's seeded generator."""


class UnmaskError(ValueError):
    """A sum cannot be unmasked. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Mask:
    """A pseudorandom keystream added to or subtracted from values to hide them in a secure sum.

    Attributes:
        key: The keystream's key.
        added: True to add the keystream, False to subtract it.
    """

    key: bytes
    added: bool

    @property
    def instruction(self) -> str:
        """The mask as an instruction for `masks.wasm`: a sign and the key in hex."""
        return f"{'+' if self.added else '-'}{self.key.hex()}"

    @classmethod
    def from_instruction(cls, step: str) -> "Mask":
        """Parse a mask from its instruction form: a sign and the hex key."""
        return cls(bytes.fromhex(step[1:]), added=step[0] == "+")


@dataclass(frozen=True, slots=True)
class DeviceMasks:
    """A device's masks for one secure sum, and the data that lets the committee remove them.

    Attributes:
        masks: The masks that hide the values.
        boxes: The encrypted shares for each committee member.
        checks: The check values that verify reconstructed seeds.
        partners: The check value of the mask shared with each named partner, in hex.
    """

    masks: tuple[Mask, ...]
    boxes: tuple[bytes, ...]
    checks: bytes
    partners: Mapping[str, str] = field(default_factory=dict)

    def build_header(self, plan: PublishedSumPlan, count: int) -> PartHead:
        """Return the header that precedes the masked values."""
        return PartHead(
            v=2 if self.partners else 1,  # An earlier server would publish uncancelled masks.
            plan=plan.digest.hex(),
            count=count,
            boxes=tuple(box.hex() for box in self.boxes),
            checks=self.checks.hex(),
            partners=dict(self.partners) or None,
        )


def generate_masks(
    plan: PublishedSumPlan, device: int, own: PrivateKeys, chance: RandomBytes
) -> DeviceMasks:
    """Generate a device's masks and encrypted seed shares. Call only once per secure sum plan.

    Raises:
        ValueError: If another device's key is invalid.
    """
    others, devices = plan.neighbours(device), plan.content.devices
    secrets = {
        peer: own.secret_with(devices[peer].agree) for peer in {*others, *plan.content.members}
    }
    seeds, masks = [chance(SEED_BYTES)], []
    masks.append(Mask(derive_keystream_key(seeds[0]), added=True))
    for other in others:
        low, high = sorted((device, other))
        seed = keys.derive_key(secrets[other], plan.digest, f"mask {low} {high}", SEED_BYTES)
        seeds.append(seed)
        masks.append(Mask(derive_keystream_key(seed), added=device == low))
    secret, need, members = b"".join(seeds), plan.content.need, plan.content.members
    member_shares = secret_sharing.split_secret(
        secret, need, len(members), chance((need - 1) * len(secret))
    )
    boxes = []
    for member, share in zip(members, member_shares, strict=True):
        key = keys.derive_key(
            secrets[member], plan.digest, f"box {device} {member}", _BOX_KEY_BYTES
        )
        boxes.append(keys.seal(key, chance(keys.NONCE_BYTES), share))
    return DeviceMasks(tuple(masks), tuple(boxes), b"".join(map(seed_check_value, seeds)))


def seed_check_value(seed: bytes) -> bytes:
    """Return a value that verifies a reconstructed mask seed without revealing the seed."""
    return sha256(LABEL + b"check" + seed).digest()[:CHECK_BYTES]


def count_valid_signatures(
    plan: PublishedSumPlan, present: Sequence[int], signatures: Mapping[int, bytes]
) -> int:
    """Count the committee members who validly signed the list of devices in a secure sum.

    Signatures are keyed by 1-based member number.
    """
    text, members, devices = (
        plan.device_list_statement(present),
        plan.content.members,
        plan.content.devices,
    )
    return sum(
        1 <= number <= len(members)
        and keys.is_signature_valid(
            bytes.fromhex(devices[members[number - 1]].sign), text, signature
        )
        for number, signature in signatures.items()
    )


def reveal_shares(
    plan: PublishedSumPlan,
    device: int,
    own: PrivateKeys,
    present: Sequence[int],
    signatures: Mapping[int, bytes],
    boxes: Sequence[bytes],
    page: int | None = None,
) -> bytes:
    """Return a committee member's secret shares of only the mask seeds needed to unmask a sum.

    Args:
        plan: The sum's plan.
        device: The member's index among the plan's devices.
        own: The member's private keys.
        present: The indexes of the devices included in the sum.
        signatures: The members' signatures, by 1-based member number. A plan that requires all
            its devices needs none.
        boxes: This member's box from each included device, in the order of `present`.
        page: The page of the seeds, or None for all. With a page, `boxes` holds only the nonces,
            and the result is the keystream that decrypts the shares (SUM-086).

    Raises:
        UnmaskError: If too few members signed this device list, or its sum would reveal too much.
        ValueError: If a box was not encrypted for this member.
    """
    problem = plan.find_privacy_error(present)
    if problem is not None:
        raise UnmaskError(problem)
    signed = count_valid_signatures(plan, present, signatures)
    is_agreed = plan.requires_all_devices or signed >= plan.content.need
    if not is_agreed or len(boxes) != len(present):
        raise UnmaskError(
            f"{signed} committee members signed this device list, {plan.content.need} are required"
        )
    wanted = plan.required_seeds(present)
    if page is not None:
        if plan.content.v == 1 or any(len(box) != keys.NONCE_BYTES for box in boxes):
            raise UnmaskError("a request for a page needs a version 2 plan and 12-byte nonces")
        wanted = wanted[page * PAGE_SEEDS : (page + 1) * PAGE_SEEDS]
    opened, box_from = {}, dict(zip(present, boxes, strict=True))
    for sender in {owner for owner, _ in wanted}:
        secret = own.secret_with(plan.content.devices[sender].agree)
        key = keys.derive_key(secret, plan.digest, f"box {sender} {device}", _BOX_KEY_BYTES)
        if page is None:
            opened[sender] = keys.unseal(key, box_from[sender])
        else:  # Encrypting zeros yields the keystream. The tag must never leave the device.
            zeros = bytes(SEED_BYTES * (1 + len(plan.neighbours(sender))))
            opened[sender] = keys.seal(key, box_from[sender], zeros)[keys.NONCE_BYTES :][
                : len(zeros)
            ]
    return _select_blocks(opened, wanted)


def count_pages(plan: PublishedSumPlan, present: Sequence[int]) -> int:
    """Return the number of responses that each committee member sends under a version 2 plan."""
    return -(-len(plan.required_seeds(present)) // PAGE_SEEDS)


def decrypt_shares(plan: PublishedSumPlan, boxes: Mapping[int, bytes], keystream: bytes) -> bytes:
    """Return a committee member's shares, given its box from each included device and its pages."""
    ciphertexts = {sender: box[keys.NONCE_BYTES :] for sender, box in boxes.items()}
    return bytes(
        map(xor, _select_blocks(ciphertexts, plan.required_seeds(sorted(boxes))), keystream)
    )


def _select_blocks(blocks: Mapping[int, bytes], seeds: Sequence[tuple[int, int]]) -> bytes:
    return b"".join(blocks[owner][SEED_BYTES * n : SEED_BYTES * (n + 1)] for owner, n in seeds)


def recover_masks(
    plan: PublishedSumPlan,
    present: Sequence[int],
    checks: Mapping[int, bytes],
    answers: Mapping[int, bytes],
) -> tuple[Mask, ...]:
    """Reconstruct the masks left in a secure sum's total, with signs reversed to remove them.

    Args:
        plan: The sum's plan.
        present: The indexes of the devices included in the sum.
        checks: The check values from each device's masked input.
        answers: The members' shares, by 1-based member number.

    Raises:
        UnmaskError: If too few members responded, or their shares are inconsistent.
    """
    wanted, need = plan.required_seeds(present), plan.content.need
    valid = {n: data for n, data in answers.items() if len(data) == SEED_BYTES * len(wanted)}
    if len(valid) < need:
        raise UnmaskError(
            f"cannot unmask the sum: {len(valid)} committee members responded, {need} are required"
        )
    expected = [checks[owner][CHECK_BYTES * n : CHECK_BYTES * (n + 1)] for owner, n in wanted]
    # Try all responses, then leave out one at a time, since a bad share corrupts the result.
    subsets = (valid, *({n: valid[n] for n in valid if n != wrong} for wrong in valid))
    seeds = (
        _seeds(dict(sorted(subset.items())[:need])) for subset in subsets if len(subset) >= need
    )
    verified = next(
        (candidate for candidate in seeds if list(map(seed_check_value, candidate)) == expected),
        None,
    )
    if verified is None:
        raise UnmaskError("the committee members' shares are inconsistent")
    masks = []
    for (device, index), seed in zip(wanted, verified, strict=True):
        was_added = index == 0 or device < plan.neighbours(device)[index - 1]
        masks.append(Mask(derive_keystream_key(seed), added=not was_added))
    return tuple(masks)


def _seeds(answers: Mapping[int, bytes]) -> list[bytes]:
    text = secret_sharing.recover_secret(answers)
    return [text[start : start + SEED_BYTES] for start in range(0, len(text), SEED_BYTES)]
