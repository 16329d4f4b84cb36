"""Client sampling, either random or fair. Only fair sampling skips hot and low-battery devices."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from roost.wire.ids import derive_id

MIN_BATTERY_PERCENT: Final = 20.0
"""The minimum battery level, in percent, that a device needs to be invited."""


@dataclass(frozen=True, slots=True)
class PowerState:
    """A device's power and load state. It is not stored, because its topic is retained.

    Attributes:
        low: Whether the battery is low.
        charging: Whether the device is charging.
        hot: Whether it is thermally throttled.
        busy: Whether its CPUs are overloaded.
        unplugged: Whether it is running on battery.
        paused: Whether it is paused and starts no tasks, such as a phone that is not charging.
        disk_full: Whether it reports a full disk.
    """

    low: bool = False
    charging: bool = False
    hot: bool = False
    busy: bool = False
    unplugged: bool = False
    paused: bool = False
    disk_full: bool = False

    @property
    def is_sufficient(self) -> bool:
        """Whether the device has enough battery and is cool enough to be invited."""
        return not (self.low or self.hot)


MAINS: Final = PowerState()
"""The state of a cool, idle, mains-powered device. Also the default if a device reports nothing."""


def seed_of(hyperparams: Mapping[str, object]) -> int | None:
    """Return the hyperparameter `seed` if it is an integer."""
    seed = hyperparams.get("seed")
    return seed if type(seed) is int else None


def sampling_id(round_id: str, seed: int | None) -> str:
    """Return the id that a round's sample follows from.

    With a seed, it is that of the same round in `roost try --seeds`, whatever the experiment's id.
    """
    return round_id if seed is None else f"try-{seed}:{round_id.partition(':')[2]}"


def random_sort_key(round_id: str, participant: str) -> bytes:
    """Return a pseudorandom sort key that is deterministic for a given round and participant."""
    return hashlib.sha256(derive_id(round_id, participant).encode()).digest()


def sample_uniformly(
    participants: tuple[str, ...], count: int | None, round_id: str
) -> tuple[str, ...]:
    """Sample `count` participants for a round, preserving their order. None selects all of them.

    Sampling is uniform in every round (the set S_t of McMahan et al. 2017, algorithm 1).
    """
    if count is None:
        return participants
    chosen = set(
        sorted(participants, key=lambda proplet_id: random_sort_key(round_id, proplet_id))[:count]
    )
    return tuple(proplet_id for proplet_id in participants if proplet_id in chosen)


def with_sufficient_power(
    participants: Sequence[str], power: Mapping[str, PowerState]
) -> list[str]:
    """Return the participants that have enough battery and are not too hot, preserving order."""
    return [proplet_id for proplet_id in participants if power.get(proplet_id, MAINS).is_sufficient]


def count_invitations(turns: Mapping[str, int], invited: Sequence[str]) -> dict[str, int]:
    """Return how often each device has been invited, including the new invitations."""
    return {**turns, **{proplet_id: turns.get(proplet_id, 0) + 1 for proplet_id in invited}}


def sample_fairly(
    candidates: Sequence[str],
    count: int,
    turns: Mapping[str, int],
    power: Mapping[str, PowerState],
    round_id: str,
) -> tuple[str, ...]:
    """Select `count` candidates fairly, preserving their order.

    The least often invited candidates come first. Ties go to devices that are charging, then to
    those that are not busy, and are finally broken at random.
    """

    def rank(who: str) -> tuple[int, bool, bool, bytes]:
        state = power.get(who, MAINS)
        return turns.get(who, 0), not state.charging, state.busy, random_sort_key(round_id, who)

    chosen = set(sorted(candidates, key=rank)[:count])
    return tuple(proplet_id for proplet_id in candidates if proplet_id in chosen)
