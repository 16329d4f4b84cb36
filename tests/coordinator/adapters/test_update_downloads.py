"""Downloads of on-demand updates: resumption, duplicates and cleanup (ROUND-042)."""

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
from roost.chassis import writeback
from roost.chassis.transfer.blobs import build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.partial_files import PartialFiles
from roost.chassis.transfer.server import BlobServer
from roost.coordinator.adapters.update_downloader import UpdateDownloader
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.effects import CancelFetches, FetchUpdate, FindLost
from roost.coordinator.core.events import LostUpdatesFound, UpdateFetchFinished

from tests.coordinator.system_harness import update
from tests.support.memory_broker import MemoryBroker


class Site:
    """A device that serves one update, and the coordinator's directory."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.broker, self.file = folder, MemoryBroker(), folder / "output"
        self.content = update("r", {"w": np.arange(1_000_000, dtype="<f4")}, 5, binary=True)
        self.file.write_bytes(self.content)
        manifest = build_manifest("a", self.file, on_demand=True, retained=False, sha256=False)
        self.effect = FetchUpdate("r", "a", manifest)
        session = self.broker.session()
        session.start()
        self.server = BlobServer(session)
        self.server.offer(manifest, self.file)

    def start_coordinator(self, timeout_s: float = 10.0) -> UpdateDownloader:
        """Return a downloader as a new process has it."""
        session = self.broker.session()
        session.start()
        partials = PartialFiles(self.folder / "partials")
        fetcher = RetainedFetcher(session, reader="coordinator", partials=partials)
        self.spool = UpdateSpool(self.folder / "spool", lambda: "1")
        return UpdateDownloader(fetcher, self.spool, lambda: 7.0, timeout_s)

    def stall(self, downloader: UpdateDownloader) -> Path:
        """Let a download stall halfway, and return its partial file."""
        self.file.write_bytes(self.content[: len(self.content) // 2])
        event, _ = downloader.fetch_update(self.effect)
        assert event.refusal.name == "blob_unavailable"
        (partial,) = (self.folder / "partials").iterdir()
        return partial


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """Yield a site, and stop its server afterwards."""
    site = Site(tmp_path)
    yield site
    site.server.withdraw(site.effect.manifest)


def test_a_new_process_resumes_a_stalled_download(site: Site) -> None:
    """The bytes that arrived are not requested again: the device has overwritten them."""
    received = site.stall(site.start_coordinator(0.06)).stat().st_size
    site.file.write_bytes(bytes(received) + site.content[received:])
    event, _ = site.start_coordinator().fetch_update(site.effect)
    assert site.spool.path(event.arrival.spool).read_bytes() == site.content


def test_a_spooled_update_is_not_downloaded_again(site: Site) -> None:
    """It is downloaded again only after a rejection, for example as too early."""
    downloader = site.start_coordinator()
    event, _ = downloader.fetch_update(site.effect)
    assert downloader.fetch_update(site.effect) == [UpdateFetchFinished(7.0, site.effect)]
    site.spool.drop([event.arrival.spool])
    assert next(iter(downloader.fetch_update(site.effect))) == event


def test_partial_file_is_deleted_with_its_round(site: Site) -> None:
    downloader = site.start_coordinator(0.06)
    partial = site.stall(downloader)
    downloader.discard_partial_files(["r"])
    assert partial.exists()
    downloader.discard_partial_files([])
    assert not partial.exists()


def test_cancelling_a_download_deletes_its_partial_file(site: Site) -> None:
    """The download ends without waiting for the device."""
    downloader = site.start_coordinator(0.06)
    partial = site.stall(downloader)
    downloader.cancel_fetches(CancelFetches("r"))
    event, _ = downloader.fetch_update(site.effect)
    assert ("cancelled" in event.detail, partial.exists()) == (True, False)


def test_the_broker_cannot_lose_an_on_demand_update(site: Site) -> None:
    """Its bytes are on the device."""
    events = site.start_coordinator().find_lost(FindLost((site.effect,)))
    assert events == [LostUpdatesFound(7.0, ())]


def test_a_download_makes_room_and_is_written_back_early(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both only affect speed, so no other test would notice their absence."""
    downloader, hint = site.start_coordinator(), Mock()
    monkeypatch.setattr(writeback, "_submit_hint", hint)
    site.spool.cold_files = Mock()
    downloader.fetch_update(site.effect)
    site.spool.cold_files.make_room.assert_called_once_with(len(site.content))
    hint.assert_called()
