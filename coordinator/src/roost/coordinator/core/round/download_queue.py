"""The download queue for large updates, which arrive as manifests and are fetched a few at a time.

The queue is persisted, so devices need not resend many megabytes after a coordinator restart.
"""

from dataclasses import dataclass
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import FetchUpdate, FindLost
from roost.coordinator.core.events import UpdateFetchFinished
from roost.coordinator.core.round.participants import PARTICIPANT, participant_key, target_round_id
from roost.coordinator.core.state_changes import StateChanges

WAITING: Final[Kind[FetchUpdate]] = Kind("offer")
FETCHING: Final[Kind["ActiveFetch"]] = Kind("fetching")
_MAX_LOSS_CHECKS: Final = 100
MAX_CONCURRENT_FETCHES: Final = 2
"""Concurrent fetches from the broker: one downloads while another is verified and stored."""
MAX_ON_DEMAND_PER_ROUND: Final = 8
"""Concurrent fetches from a round's devices, each of which may be limited by its own uplink."""
MAX_ON_DEMAND_FETCHES: Final = 16
_MIN_ON_DEMAND_BYTES_PER_S: Final = 10_000
_FETCH_TIMEOUT_S: Final = 600.0
"""Seconds after which a fetch is abandoned, since a crashed fetch never reports completion."""


@dataclass(frozen=True, slots=True)
class ActiveFetch:
    """A download of a large update that is in progress, and its start time."""

    offer: FetchUpdate
    at: float


def enqueue(changes: StateChanges, offer: FetchUpdate, at: float) -> bool:
    """Fetch or queue a large update. Return False if its sender already has another pending."""
    key = _id(offer)
    pending = pending_fetch(changes, key, at)
    if pending is not None:
        return pending == offer
    if _has_capacity(changes, offer, at):
        _begin(changes, offer, at)
    else:
        changes.put(WAITING, key, offer)
    return True


def pending_fetch(changes: StateChanges, id_: str, at: float) -> FetchUpdate | None:
    """Return a participant's large update that is being fetched or is queued, if any."""
    fetching = changes.get(FETCHING, id_)
    if fetching is not None and _is_active(fetching, at):
        return fetching.offer
    return changes.get(WAITING, id_)


def check_for_lost_updates(changes: StateChanges) -> None:
    """Check in one batch whether the broker lost any queued updates, after it lost one.

    This avoids a timeout for each.
    """
    waiting = tuple(changes.all(WAITING).values())[:_MAX_LOSS_CHECKS]
    if waiting:
        changes.emit(FindLost(waiting))


def dequeue(changes: StateChanges, offer: FetchUpdate) -> bool:
    """Remove a large update from the queue. Return False if that update was not queued."""
    if changes.get(WAITING, _id(offer)) != offer:
        return False
    changes.put(WAITING, _id(offer), None)
    return True


def on_fetch_finished(changes: StateChanges, event: UpdateFetchFinished) -> None:
    """Free a finished download's slot and start downloading the next queued update.

    This applies even if an earlier process began the download.
    """
    fetching = changes.get(FETCHING, _id(event.offer))
    if fetching is not None and fetching.offer == event.offer:
        changes.put(FETCHING, _id(event.offer), None)
    start_queued_fetches(changes, event.at)


def start_queued_fetches(changes: StateChanges, at: float) -> None:
    """Start fetching queued updates that are still needed, up to the concurrency limit."""
    full = set[str | None]()
    for key, offer in changes.all(WAITING).items():
        if _pool(offer) in full or not _has_capacity(changes, offer, at):
            full.add(_pool(offer))
            continue
        changes.put(WAITING, key, None)
        if _is_needed(changes, offer):
            _begin(changes, offer, at)


def _begin(changes: StateChanges, offer: FetchUpdate, at: float) -> None:
    changes.put(FETCHING, _id(offer), ActiveFetch(offer, at))
    changes.emit(offer)


def _pool(offer: FetchUpdate) -> str | None:
    """Return the key of a download's concurrency limit: its round, or None for retained chunks."""
    return offer.round_id if offer.manifest.on_demand else None


def _has_capacity(changes: StateChanges, offer: FetchUpdate, at: float) -> bool:
    """Discard timed-out update downloads, and return whether this download may start."""
    for key, fetching in changes.all(FETCHING).items():
        if not _is_active(fetching, at):
            changes.put(FETCHING, key, None)
    pools = [_pool(fetching.offer) for fetching in changes.all(FETCHING).values()]
    if not offer.manifest.on_demand:
        return pools.count(None) < MAX_CONCURRENT_FETCHES
    return (
        pools.count(offer.round_id) < MAX_ON_DEMAND_PER_ROUND
        and len(pools) - pools.count(None) < MAX_ON_DEMAND_FETCHES
    )


def _is_active(fetching: ActiveFetch, at: float) -> bool:
    manifest = fetching.offer.manifest
    transfer_s = manifest.size / _MIN_ON_DEMAND_BYTES_PER_S if manifest.on_demand else 0
    return at < fetching.at + _FETCH_TIMEOUT_S + transfer_s


def _is_needed(changes: StateChanges, offer: FetchUpdate) -> bool:
    round_id = target_round_id(changes, offer.round_id, offer.sender)
    round_ = changes.get(kinds.ROUND, round_id)
    key = participant_key(round_id, offer.sender)
    participant = changes.get(PARTICIPANT, key)
    return (
        round_ is not None
        and (round_.is_collecting_updates or round_.stragglers.max_staleness > 0)
        and participant is not None
        and participant.accepted is None
    )


def _id(offer: FetchUpdate) -> str:
    return participant_key(offer.round_id, offer.sender)
