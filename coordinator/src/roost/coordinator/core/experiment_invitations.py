"""Whom an experiment invites to a round so that everybody has a turn and no device suffers."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from roost.wire.ids import derive

LOW: Final = 20.0
"""Percent; a device with less in its battery is never invited."""


@dataclass(frozen=True, slots=True)
class Power:
    """What a device has left for training; not stored, its topic is retained.

    Attributes:
        low: Whether its battery is low.
        charging: Whether it is on the charger.
        hot: Whether it is so hot that it slows down.
        busy: Whether its processors have more to do than they can.
        unplugged: Whether it runs on its battery.
        rests: Whether it begins nothing now, such as a phone without its charger.
    """

    low: bool = False
    charging: bool = False
    hot: bool = False
    busy: bool = False
    unplugged: bool = False
    rests: bool = False

    @property
    def suffices(self) -> bool:
        """Whether it may be invited."""
        return not (self.low or self.hot)


MAINS: Final = Power()
"""A device without a battery that is cool and idle, or that says nothing of these."""


def lot(round_id: str, participant: str) -> bytes:
    """Return a number that is as good as random, and the same for a start that comes again."""
    return hashlib.sha256(derive(round_id, participant).encode()).digest()


def drawn(participants: tuple[str, ...], count: int | None, round_id: str) -> tuple[str, ...]:
    """Return who is invited to a round by lot, in the given order; all, if no count is given.

    Each has the same chance in each round (the set S_t of McMahan et al. 2017, algorithm 1).
    """
    if count is None:
        return participants
    chosen = set(sorted(participants, key=lambda each: lot(round_id, each))[:count])
    return tuple(each for each in participants if each in chosen)


def able(participants: Sequence[str], power: Mapping[str, Power]) -> list[str]:
    """Return who has enough in its battery and is not too hot, in the given order."""
    return [each for each in participants if power.get(each, MAINS).suffices]


def with_turn(turns: Mapping[str, int], invited: Sequence[str]) -> dict[str, int]:
    """Return how often each was invited, after one more round."""
    return {**turns, **{each: turns.get(each, 0) + 1 for each in invited}}


def choose(
    candidates: Sequence[str],
    count: int,
    turns: Mapping[str, int],
    power: Mapping[str, Power],
    round_id: str,
) -> tuple[str, ...]:
    """Return who is invited, in the given order.

    Who was invited least comes first; among equals who is on the charger, then who is not busy,
    then whom the lot finds.
    """

    def rank(who: str) -> tuple[int, bool, bool, bytes]:
        has = power.get(who, MAINS)
        return turns.get(who, 0), not has.charging, has.busy, lot(round_id, who)

    chosen = set(sorted(candidates, key=rank)[:count])
    return tuple(each for each in candidates if each in chosen)
