"""Downloading large updates and totals into the spool, with resumption and cancellation."""

from collections import deque
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Any, Final

from roost.chassis.errors import ChassisError, FetchTimeoutError
from roost.chassis.logs import get_logger
from roost.chassis.transfer.download_tracker import DownloadTracker
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.effects import CancelFetches, FetchTotal, FetchUpdate, FindLost
from roost.coordinator.core.events import (
    LostUpdatesFound,
    RequestRejected,
    SecureTotalArrived,
    SecureTotalManifestArrived,
    UpdateArrived,
    UpdateFetchFinished,
    UpdateUnreadable,
)
from roost.coordinator.core.round.participants import ReceivedUpdate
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
        self._downloads = DownloadTracker(fetcher.partials, _HISTORY)
        self._spooled: deque[tuple[FetchUpdate | FetchTotal, str]] = deque(maxlen=_HISTORY)

    def fetch_update(self, effect: FetchUpdate) -> Iterable[Any]:
        """Fetch a large update and spool it as if it had arrived inline.

        After a restart, the core may request an update again while its download is resuming. It is
        not downloaded twice.
        """
        events = [] if self._is_spooled(effect) else [self._fetch(effect)]
        return [*events, UpdateFetchFinished(self._clock(), effect)]

    def fetch_total(self, effect: FetchTotal) -> Iterable[Any]:
        """Fetch and spool a round's secure aggregation total, once however often it is offered."""
        if self._is_spooled(effect):
            return []
        round_id, into = effect.round_id, self._spool.temporary_path()
        try:
            self._fetch_blob(effect, into)
            total = self._spool.store_total_file(round_id, into)
        except FetchTimeoutError:  # Retry until the round ends.
            self._downloads.record_interruption(round_id, effect.manifest)
            return [SecureTotalManifestArrived(self._clock(), round_id, effect.manifest)]
        except ChassisError as error:  # The core requests the total again after a delay.
            get_logger().warning("total.unavailable", round_id=round_id, why=str(error))
            return []
        except RejectedError as error:
            return [RequestRejected(self._clock(), error.refusal, error.detail)]
        finally:
            into.unlink(missing_ok=True)
        self._spooled.append((effect, total.spool))
        return [SecureTotalArrived(self._clock(), round_id, total)]

    def _is_spooled(self, effect: FetchUpdate | FetchTotal) -> bool:
        return effect.manifest.on_demand and any(
            fetched == effect and self._spool.path(name).exists()
            for fetched, name in self._spooled.copy()
        )

    def _fetch(self, effect: FetchUpdate) -> UpdateArrived | UpdateUnreadable:
        round_id, sender = effect.round_id, effect.sender
        try:
            arrival = self._download(effect)
        except ChassisError as error:
            self._downloads.record_interruption(round_id, effect.manifest)
            return UpdateUnreadable(self._clock(), round_id, sender, BLOB_UNAVAILABLE, str(error))
        except RejectedError as error:
            return UpdateUnreadable(self._clock(), round_id, sender, error.refusal, error.detail)
        self._spooled.append((effect, arrival.spool))
        return UpdateArrived(self._clock(), round_id, arrival)

    def _download(self, effect: FetchUpdate) -> ReceivedUpdate:
        into = self._spool.temporary_path()
        try:
            self._fetch_blob(effect, into)
            return self._spool.store_update_file(effect.round_id, effect.sender, into)
        finally:
            into.unlink(missing_ok=True)

    def _fetch_blob(self, effect: FetchUpdate | FetchTotal, into: Path) -> None:
        self._spool.cold_files.make_room(effect.manifest.size)
        fetcher = self._fetcher.until(lambda: self._downloads.is_cancelled(effect.round_id))
        timeout_s = self._timeout_s * (_STALL_FACTOR if effect.manifest.on_demand else 1)
        fetcher.fetch_blob(
            effect.manifest, timeout_s, into, late_s=self._timeout_s, link=True, will_sync=True
        )

    def cancel_fetches(self, effect: CancelFetches) -> Iterable[Any]:
        """Make the downloads of a round's updates end as unavailable."""
        self._downloads.cancel(effect.round_id)
        return ()

    def discard_partial_files(self, keep_rounds: Collection[str]) -> None:
        """Delete the interrupted downloads of all other rounds."""
        self._downloads.discard_partial_files(lambda round_id: round_id not in keep_rounds)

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
