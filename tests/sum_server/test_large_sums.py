"""Sums of large masked inputs: on-demand transfers and disk use."""

import itertools
import threading
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.runner.effect_execution import ThreadExecutor
from roost.chassis.transfer.blobs import BlobFolder
from roost.protocol.task.secure_sum.sums import PartHead
from roost.sum_server.adapters.masked_input_downloader import (
    MAX_DOWNLOADS,
    WORKERS,
    MaskedInputDownloader,
)
from roost.sum_server.adapters.masked_input_files import MaskedInputFiles
from roost.sum_server.core import handle
from roost.sum_server.core.effects import Add, CancelFetches, FetchPart, SendTotal
from roost.sum_server.core.events import TaskFinished, TotalResendRequested
from roost.sum_server.core.states import PART
from roost.wire.blob import CHUNK_BYTES, Manifest

from tests.support.waiting import DEADLINE_S

from .core_harness import SUM, CoreHarness

CONTENT = PartHead(plan="a" * 64, count=1, boxes=(), checks="").encode() + b"\n" + bytes(4)
FETCH = FetchPart(
    SUM, "p1", Manifest(owner="p1", sha256="b" * 64, size=len(CONTENT), chunk_bytes=CHUNK_BYTES)
)


def complete(core: CoreHarness, sum_id: str = SUM, **request: object) -> None:
    """Run a sum in which every device submits two values."""
    core.request_sum(id_=sum_id, **request)
    for number in range(core.size):
        core.submit(number)


@pytest.mark.parametrize("on_demand", [None, True])
def test_the_request_decides_whether_transfers_are_on_demand(*, on_demand: bool | None) -> None:
    """Without `on_demand`, the plan is the same as in earlier releases (SUM-055)."""
    core = CoreHarness()
    complete(core, on_demand=on_demand)
    core.handle(TotalResendRequested(0.0, SUM))
    assert (b"on_demand" in core.plan.text) == bool(on_demand)
    sent = [effect.on_demand for effect in core.done if isinstance(effect, Add | SendTotal)]
    assert sent == [bool(on_demand)] * 2
    assert (CancelFetches(SUM) in core.done) == bool(on_demand)


def test_cancelling_a_sum_ends_its_downloads() -> None:
    """SUM-055."""
    core = CoreHarness()
    core.request_sum(on_demand=True)
    core.handle(TaskFinished(1.0, SUM, succeeded=False, cancelled=True))
    assert CancelFetches(SUM) in core.done


@pytest.mark.parametrize(("max_bytes", "kept"), [(1, {"s2"}), (80, {"s1", "s2"})])
def test_stored_masked_inputs_are_bounded_in_bytes(
    monkeypatch: pytest.MonkeyPatch, max_bytes: int, kept: set[str]
) -> None:
    """Each sum has 40 bytes, and the latest is always kept (SUM-056)."""
    monkeypatch.setattr(handle, "_MAX_VERIFIABLE_BYTES", max_bytes)
    core = CoreHarness()
    for number in range(3):
        core.now += 1
        complete(core, f"s{number}")
    assert {part.sum_id for part in core.states.all(PART).values()} == kept


@pytest.fixture
def fetcher() -> Mock:
    """Return a fetcher whose downloads succeed."""
    fetcher = Mock()
    fetcher.until.return_value = fetcher
    fetcher.fetch_blob.side_effect = lambda _manifest, _timeout_s, path, **_: path.write_bytes(
        CONTENT
    )
    return fetcher


@pytest.fixture
def downloader(fetcher: Mock, tmp_path: Path) -> MaskedInputDownloader:
    """Return a downloader without a shared folder."""
    files = MaskedInputFiles(tmp_path, map(str, itertools.count()).__next__)
    return MaskedInputDownloader(fetcher, BlobFolder(), files, lambda: 0.0)


def test_a_repeated_offer_is_not_downloaded_again(
    downloader: MaskedInputDownloader, fetcher: Mock
) -> None:
    """The core requests a masked input for as long as its download lasts (SUM-055)."""
    assert [len(list(downloader.fetch(FETCH))) for _ in range(2)] == [1, 0]
    assert fetcher.fetch_blob.call_count == 1


def test_a_partial_file_is_kept_until_its_sum_closes(
    downloader: MaskedInputDownloader, fetcher: Mock
) -> None:
    """SUM-055."""
    fetcher.fetch_blob.side_effect = FetchTimeoutError("stalled")
    assert not downloader.fetch(FETCH)
    (is_cancelled,) = fetcher.until.call_args.args
    assert not is_cancelled()
    fetcher.partials.discard.assert_not_called()
    downloader.cancel(CancelFetches(SUM))
    assert is_cancelled()
    fetcher.partials.discard.assert_called_once_with(FETCH.manifest)


def test_cancelling_does_not_wait_for_queued_downloads(
    downloader: MaskedInputDownloader, fetcher: Mock
) -> None:
    """A sum can close while many slow devices are still sending (SUM-055)."""
    is_cancelled, finished = threading.Event(), threading.Semaphore(0)

    def stall(*_args: object, **_options: object) -> None:
        is_cancelled.wait(2 * DEADLINE_S)
        raise FetchTimeoutError("cancelled")

    def cancel() -> None:
        downloader.cancel(CancelFetches(SUM))
        is_cancelled.set()

    fetcher.fetch_blob.side_effect = stall
    executor = ThreadExecutor(WORKERS)
    fetches = [replace(FETCH, device=f"p{number}") for number in range(40)]
    for fetch in fetches:
        executor.submit(fetch.lane, partial(downloader.fetch, fetch))
        executor.submit(fetch.lane, finished.release)
    executor.submit(CancelFetches.lane, cancel)
    try:
        assert is_cancelled.wait(DEADLINE_S)
        assert all(finished.acquire(timeout=DEADLINE_S) for _ in fetches)
    finally:
        is_cancelled.set()
        executor.close()
    assert fetcher.fetch_blob.call_count <= MAX_DOWNLOADS


def test_masked_input_is_downloaded_with_early_writeback(
    downloader: MaskedInputDownloader, fetcher: Mock
) -> None:
    """The file is synced before the sum counts it."""
    downloader.fetch(FETCH)
    assert fetcher.fetch_blob.call_args.kwargs["will_sync"]
