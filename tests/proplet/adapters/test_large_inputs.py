"""Large inputs: retries, shared downloads, the cache's disk space, and progress."""

import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from roost.chassis.errors import FetchTimeoutError, InsufficientSpaceError
from roost.proplet.adapters.input_cache import InputCache
from roost.proplet.adapters.input_fetching import InputFetcher, InputRequest
from roost.proplet.adapters.transfer_progress import TransferMeter
from roost.proplet.errors import InputUnavailableError
from roost.protocol.task.request import TaskInput
from roost.wire.transfers import TransferDirection

from tests.support.waiting import DEADLINE_S

LARGE = 100_000_000
DOWNLOAD = TransferDirection.DOWNLOAD


def request(folder: Path, timeout_s: float = 60.0) -> InputRequest:
    """Return a request for one topic."""
    inputs = (TaskInput(name="x", topic="from"),)
    return InputRequest("t1", inputs, folder / "in", lambda: timeout_s, bool, link=True)


def transport(fetch: Callable[..., None]) -> Mock:
    """Return a transport whose `fetch_topic` calls `fetch`."""
    fake = Mock(fetch_topic=Mock(side_effect=fetch))
    fake.until.return_value = fake
    return fake


@pytest.mark.parametrize(
    ("size", "timeout_s", "calls"), [(LARGE, 60.0, 4), (LARGE, 0.0, 1), (2_000_000, 60.0, 1)]
)
def test_a_stalled_large_download_is_retried_until_the_deadline(
    tmp_path: Path, size: int, timeout_s: float, calls: int
) -> None:
    """Its publisher may be restarting. A small one fails as before (TASK-241)."""

    def fetch(*_args: Any, progress: Any, **_options: Any) -> None:
        progress(1000, size)
        if stalling.fetch_topic.call_count < 4:
            raise FetchTimeoutError("stalled")

    stalling = transport(fetch)
    if calls == 1:
        with pytest.raises(InputUnavailableError, match="input 'x': stalled"):
            InputFetcher().fetch(request(tmp_path, timeout_s), stalling)
    else:
        InputFetcher().fetch(request(tmp_path, timeout_s), stalling)
    assert stalling.fetch_topic.call_count == calls


def test_a_task_waits_for_a_running_download_of_its_input(tmp_path: Path) -> None:
    """It then finds the file or its first part, instead of starting from zero (TASK-241)."""
    fetcher, begun, waiting = InputFetcher(), threading.Event(), threading.Event()
    order: list[str] = []

    def first(*_args: Any, progress: Any, **_options: Any) -> None:
        progress(1000, LARGE)
        begun.set()
        waiting.wait(DEADLINE_S)
        order.append("first")

    thread = threading.Thread(target=fetcher.fetch, args=(request(tmp_path), transport(first)))
    thread.start()
    assert begun.wait(DEADLINE_S)
    second = replace(
        request(tmp_path), folder=tmp_path / "second", is_cancelled=lambda: bool(waiting.set())
    )
    fetcher.fetch(second, transport(lambda *_args, **_options: order.append("second")))
    thread.join()
    assert order == ["first", "second"]


def test_the_cache_makes_room_for_a_download(tmp_path: Path) -> None:
    """An input that a task is using stays (TASK-242)."""
    cache = InputCache(tmp_path / "cache", tmp_path / "partials")
    cache.folder.mkdir()
    unused, used = cache.folder / "unused", cache.folder / "used"
    unused.touch()
    used.touch()
    (tmp_path / "input").hardlink_to(used)
    assert not cache.evict(unused_since=unused.stat().st_ctime)
    full = transport(Mock(side_effect=InsufficientSpaceError("free up disk space")))
    with pytest.raises(InputUnavailableError, match="free up disk space"):
        InputFetcher(free_space=cache.evict).fetch(request(tmp_path), full)
    assert (full.fetch_topic.call_count, unused.exists(), used.exists()) == (2, False, True)


def test_only_long_transfers_are_reported() -> None:
    """A stall is reported once, and so is the end (TASK-244)."""
    now = [0.0]
    meter = TransferMeter(lambda: now[0])

    def measure() -> list[tuple[str, int, int]] | None:
        now[0] += 2
        return [(t.task_id, t.bytes, t.rate) for t in meter.current] if meter.measure() else None

    for done in (100, 1000):
        meter.record("short", DOWNLOAD, done, 1000)
    meter.record("long", DOWNLOAD, 100, 1000)
    meter.record("long", DOWNLOAD, 500, 1000)
    assert measure() == [("long", 500, 200)]
    assert measure() == [("long", 500, 0)]
    assert measure() is None
    meter.record("long", DOWNLOAD, 1000, 1000)
    meter.abandon("long", DOWNLOAD)
    assert measure() == [("long", 1000, 83)]  # These bytes took three intervals to arrive.
    assert measure() == []
