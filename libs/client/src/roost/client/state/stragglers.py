"""Straggler statistics: how often each device misses a round."""

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.redaction import STILL_TRAINING_PREFIX

RECENT_ROUNDS: Final = 20
"""The number of recent model-producing rounds to consider."""
ACCEPTED: Final = "accepted"
MISSING: Final = "missing"
"""`ACCEPTED` and `MISSING` are prefixes of verdicts."""


class StragglerCounts(NamedTuple):
    """Per-proplet counts of round invitations and of late updates."""

    invited: Counter[str]
    late: Counter[str]


def count_stragglers(rounds: Iterable[RoundComplete]) -> StragglerCounts:
    """Count invitations, and updates that missed their round and cannot count in a later one."""
    counts = StragglerCounts(Counter(), Counter())
    for outcome in rounds:
        counts.invited.update(tuple(outcome.verdicts))
        counts.late.update(
            device for device, verdict in outcome.verdicts.items() if _is_late(verdict)
        )
    return counts


def _is_late(verdict: str) -> bool:
    return verdict.startswith(MISSING) and not verdict.startswith(STILL_TRAINING_PREFIX)
