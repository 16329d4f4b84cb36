"""The random candidates for a round whose selector matches a very large fleet (RULE-017)."""

from collections.abc import Mapping
from typing import TypeVar

from roost.coordinator.core.planning.client_sampling import random_sort_key
from roost.coordinator.core.planning.device_readiness import (
    FleetSnapshot,
    find_unready_reason,
    selected_devices,
)
from roost.protocol.round.messages import MAX_PARTICIPANTS, Choose, ExperimentStart

_Value = TypeVar("_Value")


def check_candidates(
    request: ExperimentStart, fleet: FleetSnapshot, round_id: str, busy: frozenset[str]
) -> dict[str, str | None]:
    """Map a round's candidates to the reason they are not ready, or None if they are.

    All selected devices are candidates, unless there are more than a round can have. Then they
    are drawn at random until enough are ready. `busy` devices, which still train, are added.
    """
    names = selected_devices(request, fleet)
    if len(names) <= MAX_PARTICIPANTS:
        return {name: find_unready_reason(request, fleet, name) for name in names}
    size = request.participants_per_round or MAX_PARTICIPANTS
    size = max(request.at_least or 1, 2 * size if request.choose is Choose.FAIR else size)
    missing = min(size, MAX_PARTICIPANTS)
    reasons = {name: find_unready_reason(request, fleet, name) for name in busy}
    while names and missing:
        index = int.from_bytes(random_sort_key(round_id, str(len(names)))) % len(names)
        names[index], names[-1] = names[-1], names[index]
        name = names.pop()
        reasons[name] = find_unready_reason(request, fleet, name)
        missing -= reasons[name] is None and name not in busy
    return dict(sorted(reasons.items()))


def bound_history(history: Mapping[str, _Value]) -> dict[str, _Value]:
    """Return an experiment's per-device history without the oldest entries beyond the limit."""
    return dict(list(history.items())[-MAX_PARTICIPANTS:])
