"""The plan of a sum, which everybody reads before doing anything."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from hashlib import sha256
from typing import Final

from roost.protocol.task.sums import DeviceKeys, SummingDevice, SumPlan
from roost.sums.cards import Trust, first_not_vouched
from roost.sums.keys import LABEL, is_signed, stream_bytes, vouched

MOST_MEMBERS: Final = 20
_ENOUGH: Final = 4
_DEGREES: Final = ((64, 64, 1), (256, 42, 22), (2_000, 64, 41))
"""Up to so many devices: with how many each one shares a mask, and how many of these must be there.

For a plan that is drawn at random, the mask graph exposes a device in fewer than one sum in 2**40,
even if a tenth of the devices collude with the server and a fifth are missing. The bound does not
cover the committee (see `choose_members`), or a server that tries many sum ids: the graph derives
from the plan's digest, so each id is another draw.
"""


@dataclass(frozen=True)
class Plan:
    """A plan as it was published: its digest is over these very bytes."""

    text: bytes
    _neighbours: dict[int, list[int]] = field(default_factory=dict, compare=False, repr=False)

    @cached_property
    def says(self) -> SumPlan:
        """What stands in it.

        Raises:
            roost.wire.refusal.Refused: it cannot be read.
        """
        return SumPlan.decode(self.text)

    @cached_property
    def digest(self) -> bytes:
        """What goes into every key, so that no key serves two sums."""
        return sha256(self.text).digest()

    @cached_property
    def places(self) -> dict[str, int]:
        """The numbers of the devices, by their ids."""
        return {each.id: place for place, each in enumerate(self.says.devices)}

    @cached_property
    def _carded(self) -> frozenset[int]:
        devices = enumerate(self.says.devices)
        return frozenset(place for place, each in devices if each.card is not None)

    @property
    def vouched(self) -> bool:
        """Whether all devices but phones have cards; each device judges these by itself."""
        staying = {place for place, each in enumerate(self.says.devices) if not each.leaves}
        return bool(staying) and staying <= self._carded

    def count(self, present: Collection[int]) -> int:
        """Count devices for the promise of the sum: where some have cards, those alone.

        Whoever runs the broker could have invented the others.
        """
        return len(self._carded.intersection(present) if self._carded else set(present))

    @cached_property
    def _drawn(self) -> "memoryview[int]":
        size = len(self.says.devices)
        return memoryview(stream_bytes(stream_key(self.digest), 4 * size * size)).cast("I")

    def neighbours(self, device: int) -> list[int]:
        """Return the devices with which one shares a mask: the plan's digest draws them."""
        if device not in self._neighbours:
            self._neighbours[device] = self._find_neighbours(device)
        return self._neighbours[device]

    def _find_neighbours(self, device: int) -> list[int]:
        size, chance = len(self.says.devices), self.says.pair_chance
        others = [each for each in range(size) if each != device]
        if chance == 1:
            return others
        below = chance * 2**32
        pairs = ((min(device, other) * size + max(device, other), other) for other in others)
        return [other for place, other in pairs if self._drawn[place] < below]

    def wanted(self, present: Sequence[int]) -> list[tuple[int, int]]:
        """List the seeds that open the sum: whose part, and which of its seeds.

        Of each device that is present its own seed, and those that it shares with absent ones. Of
        the absent nothing: a part that comes late stays hidden for ever.
        """
        there, found = set(present), []
        for device in present:
            found.append((device, 0))
            pairs = enumerate(self.neighbours(device), 1)
            found += [(device, place) for place, other in pairs if other not in there]
        return found

    def why_unsafe(self, present: Sequence[int]) -> str | None:
        """Say why a sum of these devices would tell too much, or None."""
        if list(present) != sorted(set(present)) or not set(present) <= set(self.places.values()):
            return "these are not devices of the plan, each once and in order"
        if self.count(present) < self.says.at_least:
            return f"{self.count(present)} devices are fewer than {self.says.at_least}"
        if min(self._pairs(present)) < self.says.least_pairs:
            return "a device would stand alone: too many that share masks with it are missing"
        return None

    def _pairs(self, present: Collection[int]) -> list[int]:
        there = set(present)
        return [len(there.intersection(self.neighbours(each))) for each in present]

    def statement(self, present: Sequence[int]) -> bytes:
        """Return what a member signs: these devices, and no others, are in the sum."""
        places = b"".join(each.to_bytes(4, "little") for each in present)
        return LABEL + b"present" + self.digest + places


def make(
    sum_id: str, devices: Sequence[SummingDevice], at_least: int, limit: float | None
) -> SumPlan:
    """Plan a sum; a device can tell whether a server that it does not trust did so, too."""
    size, members = len(devices), choose_members(sum_id, devices)
    degree, least = next(found for most, *found in _DEGREES if size <= most)
    return SumPlan(
        sum_id=sum_id,
        devices=tuple(devices),
        members=members,
        need=needed(len(members)),
        at_least=at_least,
        limit=limit,
        pair_chance=min(1.0, degree / (size - 1)),
        least_pairs=least,
    )


def why_untrue(
    plan: Plan, sum_id: str, device: str, own: DeviceKeys, trust: Trust | None = None
) -> str | None:
    """Say why a device must not follow a plan, or None.

    Args:
        plan: As it was published.
        sum_id: The sum that it should be for.
        device: Who asks.
        own: Its public keys.
        trust: By what it judges others' cards; None: it has none itself, and asks for none.
    """
    says, place = plan.says, plan.places.get(device)
    found = None if place is None else says.devices[place]
    if found is None or (found.sign, found.agree) != (own.sign, own.agree):
        return "this device is not in it with its own keys"
    if says != make(sum_id, says.devices, says.at_least, says.limit):
        return "its members, or who shares masks with whom, were chosen"
    for each in says.devices:
        agree, signature = bytes.fromhex(each.agree), bytes.fromhex(each.signature)
        if not is_signed(bytes.fromhex(each.sign), vouched(agree), signature):
            return f"the keys of {each.id} do not belong together"
    return None if trust is None else why_not_vouched(plan, trust)


def why_not_vouched(plan: Plan, trust: Trust) -> str | None:
    """Say whom nobody vouches for, or that there are too many phones, which have no cards."""
    says = plan.says
    phones = {n for n, each in enumerate(says.devices) if each.leaves and each.card is None}
    others = [each for n, each in enumerate(says.devices) if n not in phones]
    if (found := first_not_vouched(others, trust)) is not None:
        return found
    if len(others) < says.at_least:
        return (
            f"nobody vouches for phones, and without them it has {len(others)} devices, where "
            f"{says.at_least} are needed"
        )
    # With more of them a server could have two lists of devices signed, and tell them apart.
    if len(phones.intersection(says.members)) >= 2 * says.need - len(says.members):
        return "nobody vouches for phones, and too many would help to open it: add another board"
    return None


def choose_members(sum_id: str, devices: Sequence[SummingDevice]) -> tuple[int, ...]:
    """Derive the committee that unmasks a sum from the sum's id.

    The server picks the id, so it can try ids until the committee suits it. With 2,000 devices of
    which a tenth collude, one id in 2,600 yields the 8 members needed to sign two different lists
    of devices, and one in 2**33 the 14 that can unmask any device.

    Devices that may leave help only where fewer than four others do.
    """
    staying = [place for place, each in enumerate(devices) if not each.leaves]
    able = staying if len(staying) >= _ENOUGH else range(len(devices))

    def drawn(place: int) -> bytes:
        return sha256(LABEL + f"member {sum_id} {devices[place].id}".encode()).digest()

    return tuple(sorted(sorted(able, key=drawn)[:MOST_MEMBERS]))


def needed(members: int) -> int:
    """Return how many members must help to open a sum: more than two thirds."""
    return 2 * members // 3 + 1


def stream_key(seed: bytes) -> bytes:
    """Return the key of a seed's stream."""
    return sha256(LABEL + b"stream" + seed).digest()
