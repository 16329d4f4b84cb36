"""Downloading large updates into the spool, with resumption and cancellation."""

from collections import deque
from collections.abc import Callable, Collection, Iterable
from typing import Any, Final

from roost.chassis.errors import ChassisError
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.effects import CancelFetches, FetchUpdate, FindLost
from roost.coordinator.core.events import (
    LostUpdatesFound,
    UpdateArrived,
    UpdateFetchFinished,
    UpdateUnreadable,
)
from roost.coordinator.core.participants import ReceivedUpdate
from roost.coordinator.ports import RetainedContentFetcher
from roost.protocol.round.refusals import BLOB_UNAVAILABLE
from roost.wire.blob import BLOB_MANIFEST
from roost.wire.refusal import RejectedError

_STALL_FACTOR: Final = 9
"""How much longer to wait for a device that has stopped answering than for a retained chunk."""
_HISTORY: Final = 256


class UpdateDownloader:
    """The handlers that download the updates that arrive as manifests."""

    def __init__(
        self,
        fetcher: RetainedContentFetcher,
        spool: UpdateSpool,
        clock: Callable[[], float],
        timeout_s: float,
    ) -> None:
        """Create the handlers. They may run concurrently for different updates.

        `timeout_s` is the wait for a retained message, behind which other downloads may be queued.
        """
        self._timeout_s = timeout_s
        self._fetcher, self._spool, self._clock = fetcher, spool, clock
        self._closed_rounds: deque[str] = deque(maxlen=_HISTORY)
        self._spooled: deque[tuple[FetchUpdate, str]] = deque(maxlen=_HISTORY)
        self._interrupted: deque[FetchUpdate] = deque(maxlen=_HISTORY)

    def fetch_update(self, effect: FetchUpdate) -> Iterable[Any]:
        """Fetch a large update and spool it as if it had arrived inline.

        After a restart, the core may request an update again while its download is resuming. It is
        not downloaded twice.
        """
        is_spooled = effect.manifest.on_demand and any(
            fetched == effect and self._spool.path(name).exists()
            for fetched, name in self._spooled.copy()
        )
        events = [] if is_spooled else [self._fetch(effect)]
        return [*events, UpdateFetchFinished(self._clock(), effect)]

    def _fetch(self, effect: FetchUpdate) -> UpdateArrived | UpdateUnreadable:
        round_id, sender = effect.round_id, effect.sender
        try:
            arrival = self._download(effect)
        except ChassisError as error:
            if round_id in self._closed_rounds:
                self._fetcher.partials.discard(effect.manifest)
            else:
                self._interrupted.append(effect)
            return UpdateUnreadable(self._clock(), round_id, sender, BLOB_UNAVAILABLE, str(error))
        except RejectedError as error:
            return UpdateUnreadable(self._clock(), round_id, sender, error.refusal, error.detail)
        self._spooled.append((effect, arrival.spool))
        return UpdateArrived(self._clock(), round_id, arrival)

    def _download(self, effect: FetchUpdate) -> ReceivedUpdate:
        manifest, into = effect.manifest, self._spool.temporary_path()
        fetcher = self._fetcher.until(lambda: effect.round_id in self._closed_rounds)
        timeout_s = self._timeout_s * (_STALL_FACTOR if manifest.on_demand else 1)
        try:
            fetcher.fetch_blob(manifest, timeout_s, into, late_s=self._timeout_s, link=True)
            return self._spool.store_update_file(effect.round_id, effect.sender, into)
        finally:
            into.unlink(missing_ok=True)

    def cancel_fetches(self, effect: CancelFetches) -> Iterable[Any]:
        """Make the downloads of a round's updates end as unavailable."""
        self._closed_rounds.append(effect.round_id)
        return ()

    def discard_partial_files(self, keep_rounds: Collection[str]) -> None:
        """Delete the interrupted downloads of all other rounds."""
        for effect in self._interrupted.copy():
            if effect.round_id not in keep_rounds:
                self._fetcher.partials.discard(effect.manifest)

    def find_lost(self, effect: FindLost) -> Iterable[Any]:
        """Find the large updates that the broker has lost, by checking for their manifests.

        A manifest is published after its chunks. The broker cannot lose an on-demand update.
        """
        topics = {
            update: BLOB_MANIFEST.format(owner=update.manifest.owner, sha256=update.manifest.digest)
            for update in effect.offers
            if not update.manifest.on_demand
        }
        wanted = sorted(set(topics.values()))
        held = self._fetcher.retained_topics(wanted, self._timeout_s) if wanted else set()
        lost = tuple(update for update, topic in topics.items() if topic not in held)
        return [LostUpdatesFound(self._clock(), lost)]
