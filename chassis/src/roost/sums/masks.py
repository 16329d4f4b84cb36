"""What hides a device's numbers, and what takes the masks off the total again.

A part is numbers + stream(own seed) ± stream(seed shared with each neighbour). What neighbours
share cancels. Shares of all seeds go to the members, closed in boxes that only they can open.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from typing import Final, TypeAlias

from roost.protocol.task.sums import PartHead
from roost.sums import keys, shares
from roost.sums.keys import LABEL, PrivateKeys
from roost.sums.plan import Plan, stream_key

SEED_BYTES: Final = 16
CHECK_BYTES: Final = 8
_BOX_KEY_BYTES: Final = 32
Chance: TypeAlias = Callable[[int], bytes]
"""The system's source of random bytes; never that of a simulation with a known seed."""


class NotOpened(ValueError):  # noqa: N818 - names what was found
    """A sum stays closed; the message says why."""


@dataclass(frozen=True, slots=True)
class Mask:
    """A stream that is added to numbers, or taken away.

    Attributes:
        key: Of the stream.
        added: Whether it is added.
    """

    key: bytes
    added: bool

    @property
    def step(self) -> str:
        """How the program that adds numbers is told so."""
        return f"{'+' if self.added else '-'}{self.key.hex()}"

    @classmethod
    def of(cls, step: str) -> "Mask":
        """Read a `step`."""
        return cls(bytes.fromhex(step[1:]), added=step[0] == "+")


@dataclass(frozen=True, slots=True)
class Cover:
    """All that a part has beside its numbers.

    Attributes:
        masks: What hides the numbers.
        boxes: For each member its shares.
        checks: By which the seeds are recognised.
    """

    masks: tuple[Mask, ...]
    boxes: tuple[bytes, ...]
    checks: bytes

    def head(self, plan: Plan, count: int) -> PartHead:
        """Return what stands before the masked numbers."""
        return PartHead(
            plan=plan.digest.hex(),
            count=count,
            boxes=tuple(each.hex() for each in self.boxes),
            checks=self.checks.hex(),
        )


def cover(plan: Plan, device: int, own: PrivateKeys, chance: Chance) -> Cover:
    """Draw the masks of a device, once for each plan.

    Raises:
        ValueError: another device's key is none.
    """
    others, devices = plan.neighbours(device), plan.says.devices
    secrets = {
        each: keys.shared(own.agree, bytes.fromhex(devices[each].agree))
        for each in {*others, *plan.says.members}
    }
    seeds, masks = [chance(SEED_BYTES)], []
    masks.append(Mask(stream_key(seeds[0]), added=True))
    for other in others:
        low, high = sorted((device, other))
        seed = keys.derive(secrets[other], plan.digest, f"mask {low} {high}", SEED_BYTES)
        seeds.append(seed)
        masks.append(Mask(stream_key(seed), added=device == low))
    secret, need, members = b"".join(seeds), plan.says.need, plan.says.members
    dealt = shares.split(secret, need, len(members), chance((need - 1) * len(secret)))
    boxes = []
    for member, share in zip(members, dealt, strict=True):
        key = keys.derive(secrets[member], plan.digest, f"box {device} {member}", _BOX_KEY_BYTES)
        boxes.append(keys.seal(key, chance(keys.NONCE_BYTES), share))
    return Cover(tuple(masks), tuple(boxes), b"".join(map(check, seeds)))


def check(seed: bytes) -> bytes:
    """Return by what a seed is recognised, which does not tell it."""
    return sha256(LABEL + b"check" + seed).digest()[:CHECK_BYTES]


def agreed(plan: Plan, present: Sequence[int], signatures: Mapping[int, bytes]) -> int:
    """Count the members, by number from 1, that signed for these devices."""
    text, members, devices = plan.statement(present), plan.says.members, plan.says.devices
    return sum(
        1 <= number <= len(members)
        and keys.is_signed(bytes.fromhex(devices[members[number - 1]].sign), text, signature)
        for number, signature in signatures.items()
    )


def answer(
    plan: Plan,
    device: int,
    own: PrivateKeys,
    present: Sequence[int],
    signatures: Mapping[int, bytes],
    boxes: Sequence[bytes],
) -> bytes:
    """Return a member's shares of the seeds that are wanted, and of no others.

    Args:
        plan: Of the sum.
        device: The member, by its number among the devices.
        own: Its keys.
        present: The devices of the sum.
        signatures: Of members, by their number from 1.
        boxes: Those for this member, of the devices present and in their order.

    Raises:
        NotOpened: too few members agreed to these devices, or a sum of them would tell too much.
        ValueError: a box was not closed for this member.
    """
    problem = plan.why_unsafe(present)
    if problem is not None:
        raise NotOpened(problem)
    found = agreed(plan, present, signatures)
    if found < plan.says.need or len(boxes) != len(present):
        raise NotOpened(f"{found} members agreed to these devices, {plan.says.need} must")
    opened = {}
    for sender, box in zip(present, boxes, strict=True):
        secret = keys.shared(own.agree, bytes.fromhex(plan.says.devices[sender].agree))
        key = keys.derive(secret, plan.digest, f"box {sender} {device}", _BOX_KEY_BYTES)
        opened[sender] = keys.unseal(key, box)
    wanted = plan.wanted(present)
    return b"".join(opened[each][SEED_BYTES * n : SEED_BYTES * (n + 1)] for each, n in wanted)


def uncover(
    plan: Plan, present: Sequence[int], checks: Mapping[int, bytes], answers: Mapping[int, bytes]
) -> tuple[Mask, ...]:
    """Return what opens the total: the masks that do not cancel, with the opposite sign.

    Args:
        plan: Of the sum.
        present: The devices of the sum.
        checks: Those of their parts.
        answers: Of members, by their number from 1.

    Raises:
        NotOpened: too few members answered, or a share is wrong.
    """
    wanted, need = plan.wanted(present), plan.says.need
    whole = {n: each for n, each in answers.items() if len(each) == SEED_BYTES * len(wanted)}
    if len(whole) < need:
        raise NotOpened(f"{len(whole)} members answered, {need} must")
    expected = [checks[each][CHECK_BYTES * n : CHECK_BYTES * (n + 1)] for each, n in wanted]
    # All, then without one after the other: a wrong share spoils what it is joined with.
    tries = (whole, *({n: whole[n] for n in whole if n != wrong} for wrong in whole))
    seeds = (_seeds(dict(sorted(each.items())[:need])) for each in tries if len(each) >= need)
    fitting = next((found for found in seeds if list(map(check, found)) == expected), None)
    if fitting is None:
        raise NotOpened("the members' shares do not fit together")
    masks = []
    for (device, place), seed in zip(wanted, fitting, strict=True):
        was_added = place == 0 or device < plan.neighbours(device)[place - 1]
        masks.append(Mask(stream_key(seed), added=not was_added))
    return tuple(masks)


def _seeds(answers: Mapping[int, bytes]) -> list[bytes]:
    text = shares.join(answers)
    return [text[at : at + SEED_BYTES] for at in range(0, len(text), SEED_BYTES)]
