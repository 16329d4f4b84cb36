"""Updates on disk: written one by one, made durable together."""

import errno
import os
import threading
from itertools import count
from pathlib import Path
from queue import SimpleQueue

import pytest
from roost.chassis import files as chassis_files
from roost.chassis.errors import SyncFailedError
from roost.chassis.files import sync
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.round.participants import ReceivedUpdate

UPDATE = b'{"round_id":"r","base_model_uri":"fl/models/m_v0","num_samples":1,"update":{"w":[1.0]}}'


@pytest.fixture
def spool(tmp_path: Path) -> UpdateSpool:
    """Return a spool in a folder of its own."""
    numbers = count()
    return UpdateSpool(tmp_path / "spool", lambda: str(next(numbers)))


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Return the list of what is synced from now on."""
    seen: list[Path] = []

    def watch(path: Path) -> None:
        seen.append(path)
        sync(path)

    monkeypatch.setattr(chassis_files, "sync", watch)
    return seen


def test_batch_sync_covers_each_file_and_folder_once(
    spool: UpdateSpool, synced: list[Path]
) -> None:
    """ROUND-014."""
    taken = [spool.store_update("r", f"p{number}", UPDATE) for number in range(20)]
    taken.append(spool.store_update("s", "p0", UPDATE))
    assert synced == []
    spool.unsynced.sync_all()
    files = {spool.path(arrival.spool) for arrival in taken}
    folders = {path.parent for path in files} | {path.parent.parent for path in files}
    assert len(synced) == len(files | folders)
    assert set(synced) == files | folders
    synced.clear()
    spool.unsynced.sync_all()
    assert synced == [], "nothing is new"


def test_sync_tolerates_an_already_dropped_update(spool: UpdateSpool, synced: list[Path]) -> None:
    """Another thread may already have rejected the update."""
    one, two = (spool.store_update(round_id, "a", UPDATE) for round_id in ("r", "s"))
    spool.drop([one.spool])
    spool.unsynced.sync_all()
    assert spool.path(two.spool) in synced


def test_fsync_failure_raises_sync_failed_error(
    spool: UpdateSpool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error is fatal because a retried fsync would hide the data loss (ROUND-014)."""

    def fail(_handle: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    spool.store_update("r", "a", UPDATE)
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(SyncFailedError, match="No space"):
        spool.unsynced.sync_all()


def test_update_stored_during_a_sync_joins_the_next_sync(
    spool: UpdateSpool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Large updates are stored on another thread (ROUND-014)."""
    first = spool.store_update("r", "a", UPDATE)
    lock = threading.Lock()
    late: list[ReceivedUpdate] = []

    def slow(path: Path) -> None:
        with lock:
            if not late:
                late.append(spool.store_update("r", "b", UPDATE))
        sync(path)

    monkeypatch.setattr(chassis_files, "sync", slow)
    spool.unsynced.sync_all()
    assert spool.unsynced._paths == [spool.path(late[0].spool)]
    spool.unsynced.sync_all()
    assert spool.unsynced._paths == []
    assert spool.path(first.spool).exists()


def test_storing_an_update_survives_a_concurrent_drop(spool: UpdateSpool) -> None:
    """Regression: the folder was deleted mid-write and a valid update was dead-lettered."""
    refused, is_over = SimpleQueue[str](), threading.Event()

    def drop() -> None:
        while not is_over.is_set():
            spool.drop([refused.get()])

    dropping = threading.Thread(target=drop)
    dropping.start()
    try:
        for _ in range(2_000):
            refused.put(spool.store_update("r", "proplet-1", UPDATE).spool)
    finally:
        is_over.set()
        refused.put("r/none")
        dropping.join()
