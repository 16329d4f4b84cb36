"""The plan of a secure sum, which every party reads before it acts."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from hashlib import sha256
from typing import Final

from roost.protocol.task.secure_sum.sum_graph import (
    MAX_SMALL_SUM_DEVICES,
    MaskGraph,
    fixed_graph,
    private_graph,
)
from roost.protocol.task.secure_sum.sums import DeviceKeys, SummingDevice, SumPlan, ValueType
from roost.sums.key_certificates import TrustAnchors, find_first_certificate_error
from roost.sums.keys import LABEL, agreement_key_statement, is_signature_valid, keystream_bytes

MAX_COMMITTEE_SIZE: Final = 20
_MIN_STAYING_DEVICES: Final = 4


@dataclass(frozen=True)
class PublishedSumPlan:
    """A secure sum's plan (devices, keys, committee) as the exact bytes that its digest covers."""

    text: bytes
    _neighbours: dict[int, list[int]] = field(default_factory=dict, compare=False, repr=False)

    @cached_property
    def content(self) -> SumPlan:
        """The secure sum's plan, parsed from its published bytes.

        Raises:
            roost.wire.refusal.RejectedError: If the plan is malformed.
        """
        return SumPlan.decode(self.text)

    @cached_property
    def digest(self) -> bytes:
        """The plan's SHA-256, which salts every derived key so that no two sums share one."""
        return sha256(self.text).digest()

    @cached_property
    def indexes(self) -> dict[str, int]:
        """The position of each device in the secure sum's device list, by device ID."""
        return {device.id: index for index, device in enumerate(self.content.devices)}

    @cached_property
    def _carded(self) -> frozenset[int]:
        devices = enumerate(self.content.devices)
        return frozenset(index for index, device in devices if device.card is not None)

    @property
    def is_certified(self) -> bool:
        """Whether all devices except phones have key certificates, which each device verifies."""
        staying = {index for index, device in enumerate(self.content.devices) if not device.leaves}
        return bool(staying) and staying <= self._carded

    @property
    def requires_all_devices(self) -> bool:
        """Whether only the list of all devices can be unmasked, so there is nothing to agree on."""
        return self.content.at_least >= len(self.content.devices)

    def count_toward_minimum(self, present: Collection[int]) -> int:
        """Count the devices that qualify toward a secure sum's minimum size.

        If any device in the plan has a key certificate, only certified devices count.
        The broker's operator could have fabricated the others.
        """
        return len(self._carded.intersection(present) if self._carded else set(present))

    @cached_property
    def _drawn(self) -> "memoryview[int]":
        size = len(self.content.devices)
        return memoryview(keystream_bytes(derive_keystream_key(self.digest), 4 * size * size)).cast(
            "I"
        )

    def neighbours(self, device: int) -> list[int]:
        """Return the devices that share a pairwise mask with a device, per the plan's digest."""
        if device not in self._neighbours:
            self._neighbours[device] = self._find_neighbours(device)
        return self._neighbours[device]

    def _find_neighbours(self, device: int) -> list[int]:
        size, probability = len(self.content.devices), self.content.pair_chance
        others = [other for other in range(size) if other != device]
        if probability == 1:
            return others
        threshold = probability * 2**32
        pairs = ((min(device, other) * size + max(device, other), other) for other in others)
        return [other for index, other in pairs if self._drawn[index] < threshold]

    def required_seeds(self, present: Sequence[int]) -> list[tuple[int, int]]:
        """List the mask seeds needed to unmask a secure sum, as (device index, seed index).

        These are each present device's own seed and the seeds it shares with absent devices. An
        absent device's own seed is never listed, so an input that arrives late stays masked.
        """
        included, seeds = set(present), []
        for device in present:
            seeds.append((device, 0))
            pairs = enumerate(self.neighbours(device), 1)
            seeds += [(device, index) for index, other in pairs if other not in included]
        return seeds

    def find_privacy_error(self, present: Sequence[int]) -> str | None:
        """Return why a sum of these devices would reveal too much, or None if it is safe."""
        if list(present) != sorted(set(present)) or not set(present) <= set(self.indexes.values()):
            return "the device list must hold unique, sorted indexes into the plan"
        if (count := self.count_toward_minimum(present)) < self.content.at_least:
            return f"too few devices: {count} of the required {self.content.at_least}"
        if min(self._pairs(present)) < self.content.least_pairs:
            return "a device would be exposed: too many of its masking neighbours dropped out"
        return None

    def includable(self, submitted: Collection[int]) -> list[int]:
        """Return the largest subset of devices in which each has enough neighbors, sorted."""
        present = sorted(submitted)
        while True:
            counts = zip(present, self._pairs(present), strict=True)
            remaining = [device for device, count in counts if count >= self.content.least_pairs]
            if remaining == present:
                return present
            present = remaining

    def _pairs(self, present: Collection[int]) -> list[int]:
        included = set(present)
        return [len(included.intersection(self.neighbours(device))) for device in present]

    def device_list_statement(self, present: Sequence[int]) -> bytes:
        """Return the bytes that a committee member signs to confirm exactly who is in a sum."""
        indexes = b"".join(device.to_bytes(4, "little") for device in present)
        return LABEL + b"present" + self.digest + indexes


def make_plan(
    sum_id: str,
    devices: Sequence[SummingDevice],
    at_least: int,
    limit: float | None,
    *,
    on_demand: bool | None = None,
    graph: MaskGraph | None = None,
    value_type: ValueType | None = None,
) -> SumPlan:
    """Plan a secure sum deterministically, so a device can verify an untrusted server's plan.

    The plan has version 2 if `graph` is given, and otherwise version 1 with its fixed graph.
    """
    size, members = len(devices), choose_committee(sum_id, devices)
    pair_chance, least_pairs = graph or fixed_graph(size)
    return SumPlan(
        v=1 if graph is None else 2,
        sum_id=sum_id,
        devices=tuple(devices),
        members=members,
        need=unmask_threshold(len(members)),
        at_least=at_least,
        limit=limit,
        pair_chance=pair_chance,
        least_pairs=least_pairs,
        on_demand=on_demand,
        type=value_type,
    )


def find_plan_error(
    plan: PublishedSumPlan,
    sum_id: str,
    device: str,
    own: DeviceKeys,
    trust: TrustAnchors | None = None,
) -> str | None:
    """Return why a device must reject a secure sum's plan, or None if the plan is valid.

    Args:
        plan: The published plan.
        sum_id: The ID of the sum that the plan should be for.
        device: The ID of the device that is checking the plan.
        own: That device's public keys.
        trust: Verifies the other devices' cards. None if this device has no card and needs none.
    """
    content, index = plan.content, plan.indexes.get(device)
    entry = None if index is None else content.devices[index]
    if entry is None or (entry.sign, entry.agree) != (own.sign, own.agree):
        return "it does not list this device with the correct keys"
    graph = None if content.v == 1 else private_graph(len(content.devices), content.pair_chance)
    if content != make_plan(
        sum_id,
        content.devices,
        content.at_least,
        content.limit,
        on_demand=content.on_demand,
        graph=graph,
        value_type=content.type,
    ):
        return "its committee or masking graph was tampered with"
    for peer in content.devices:
        if not _is_agreement_key_signed(peer.sign, peer.agree, peer.signature):
            return f"the keys of {peer.id} have an invalid signature"
    return None if trust is None else find_certification_error(plan, trust)


@lru_cache(maxsize=MAX_SMALL_SUM_DEVICES)
def _is_agreement_key_signed(sign: str, agree: str, signature: str) -> bool:
    statement = agreement_key_statement(bytes.fromhex(agree))
    return is_signature_valid(bytes.fromhex(sign), statement, bytes.fromhex(signature))


def find_certification_error(plan: PublishedSumPlan, trust: TrustAnchors) -> str | None:
    """Return an error if a sum has an invalid key certificate or too many uncertified phones."""
    content = plan.content
    phones = {n for n, dev in enumerate(content.devices) if dev.leaves and dev.card is None}
    others = [dev for n, dev in enumerate(content.devices) if n not in phones]
    if (error := find_first_certificate_error(others, trust)) is not None:
        return error
    if len(others) < content.at_least:
        return (
            f"phones have no key certificates, and without them the sum has {len(others)} "
            f"devices; {content.at_least} are required"
        )
    # With more phones, a server could get two device lists signed and compare their sums.
    if len(phones.intersection(content.members)) >= 2 * content.need - len(content.members):
        return (
            "phones have no key certificates, and too many would be on the committee; add a "
            "device that is not a phone"
        )
    return None


def choose_committee(sum_id: str, devices: Sequence[SummingDevice]) -> tuple[int, ...]:
    """Choose the devices that help unmask a secure sum (its committee), based on the sum's id.

    The server picks the id, so it can try ids until the committee suits it. With 2,000 devices of
    which a tenth collude, one id in 2,600 yields the 8 members needed to sign two different lists
    of devices, and one in 2**33 the 14 that can unmask any device.

    Devices that may leave are eligible only if there are fewer than four others.
    """
    staying = [index for index, device in enumerate(devices) if not device.leaves]
    eligible = staying if len(staying) >= _MIN_STAYING_DEVICES else range(len(devices))

    def drawn(place: int) -> bytes:
        return sha256(LABEL + f"member {sum_id} {devices[place].id}".encode()).digest()

    return tuple(sorted(sorted(eligible, key=drawn)[:MAX_COMMITTEE_SIZE]))


def unmask_threshold(members: int) -> int:
    """Return the number of committee members needed to unmask a sum: more than two thirds."""
    return 2 * members // 3 + 1


def derive_keystream_key(seed: bytes) -> bytes:
    """Derive the ChaCha20 key that expands a seed into a keystream, such as a mask."""
    return sha256(LABEL + b"stream" + seed).digest()
