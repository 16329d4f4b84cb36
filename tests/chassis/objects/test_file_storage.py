"""A service's files in an object store: commits, the cache, outages and garbage collection."""

import itertools
import random
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import pytest
from roost.chassis.errors import FilesNotStoredError, StateElsewhereError, SyncFailedError
from roost.chassis.objects import bucket_files
from roost.chassis.objects.durable_files import FileLostError
from roost.chassis.objects.file_storage import BucketStorage, FileStorage, read_index
from roost.chassis.objects.index import KINDS
from roost.chassis.objects.ownership import OutdatedCopyError
from roost.chassis.objects.port import ObjectStoreUnavailableError
from roost.chassis.objects.sweeper import Sweeper
from roost.chassis.storage.disk_faults import describe_disk_error, is_storage_error
from roost.chassis.storage.store import Store

from tests.support.memory_objects import OUTAGE, MemoryObjects
from tests.support.waiting import DEADLINE_S

PATTERNS = ("files/**/*",)
GRACE_S = 300


class Process:
    """One process of a service, with its own folder and a store that all of them share."""

    def __init__(self, folder, store, objects=None, *, is_state_shared=True):
        self.folder, self._store, self.is_leader = folder / "files", store, True
        self.folder.mkdir(parents=True, exist_ok=True)
        self._clock = itertools.count(step=GRACE_S)
        if objects is None:
            self.storage = FileStorage(folder, PATTERNS, is_state_shared=is_state_shared)
        else:
            self.storage = BucketStorage("service", folder, PATTERNS, objects, GRACE_S)
        self.files = self.storage.files
        self.storage.open(store)
        self.commit()
        if objects is not None:
            self.sweeper: Sweeper = self.storage.create_sweeper(lambda: self.is_leader)

    def write(self, name, content):
        """Write and register a file."""
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        self.files.add(path)

    def read(self, name):
        """Fetch and read a file."""
        self.files.fetch(self.folder / name)
        return (self.folder / name).read_bytes()

    def commit(self):
        """Commit the changes of the file index."""
        with self.storage.committing() as entities, self._store as store:
            for key, entity in entities.items():
                store.put(key, entity)

    def change(self, name):
        """Commit a new file, and write the owner markers as the background thread does."""
        self.storage.mark_owner()
        self.write(name, name.encode())
        self.commit()
        self.storage.mark_owner()

    def collect_garbage(self):
        """Sweep before and after the grace period, on a monotonic clock as the service does."""
        self.sweeper.sweep(next(self._clock))
        self.sweeper.sweep(next(self._clock))


@pytest.fixture
def store(tmp_path):
    with closing(Store(tmp_path / "state.sqlite", KINDS, ())) as store:
        store._db.execute("PRAGMA synchronous=OFF")
        yield store


@pytest.fixture
def objects():
    return MemoryObjects()


@pytest.fixture
def start(tmp_path, store, objects):
    return lambda machine: Process(tmp_path / machine, store, objects)


@pytest.mark.parametrize("long_upload_bytes", [0, 100])
def test_a_committed_file_is_available_elsewhere(start, monkeypatch, long_upload_bytes):
    """OBJ-003, OBJ-005."""
    monkeypatch.setattr(bucket_files, "_LONG_UPLOAD_BYTES", long_upload_bytes)
    first = start("a")
    first.write("x/1", b"one")
    first.commit()
    first.write("x/2", b"never committed")
    second = start("b")
    path = second.folder / "x/1"
    assert second.files.children(second.folder) == [path.parent]
    assert second.files.children(path.parent) == [path]
    assert second.files.status(path) == first.files.status(first.folder / "x/1")
    assert not path.exists()
    assert second.read("x/1") == b"one"
    assert second.files.status(path).mtime == pytest.approx(
        first.files.status(first.folder / "x/1").mtime, abs=1e-3
    )


def test_restarted_machine_ignores_stale_cached_files(start):
    """OBJ-005."""
    first = start("a")
    for name in ("same", "changed", "deleted"):
        first.write(name, b"old")
    first.commit()
    second = start("b")
    second.write("changed", b"new")
    second.files.delete(second.folder / "deleted")
    second.commit()
    third = start("a")
    assert (third.read("same"), third.read("changed")) == (b"old", b"new")
    assert not third.files.exists(third.folder / "deleted")


@pytest.mark.parametrize(("damage", "problem"), [(None, "is missing"), (b"eno", "does not match")])
def test_missing_or_corrupt_object_raises_file_lost_error(start, objects, damage, problem):
    """OBJ-008."""
    first = start("a")
    first.write("1", b"one")
    first.commit()
    (key,) = objects.contents
    objects.contents = {} if damage is None else {key: damage}
    second = start("b")
    with pytest.raises(
        FileLostError, match=f"files/1: the object s3://bucket/site/{key} {problem}"
    ):
        second.read("1")
    assert not second.files.try_fetch(second.folder / "1")
    assert start("a").read("1") == b"one"


@pytest.mark.parametrize("long_upload_bytes", [0, 100])
def test_a_commit_waits_for_the_store(start, objects, store, monkeypatch, long_upload_bytes):
    """OBJ-003, OBJ-007."""
    monkeypatch.setattr(bucket_files, "_LONG_UPLOAD_BYTES", long_upload_bytes)
    process = start("a")
    objects.is_down = True
    process.commit()  # It names no file.
    process.write("1", b"one")
    for _ in range(2):
        process.files.availability.probe()
        with pytest.raises(FilesNotStoredError) as raised:
            process.commit()
    assert is_storage_error(raised.value)
    assert describe_disk_error(process.folder, raised.value) == process.storage.problem() == OUTAGE
    assert read_index(store) == {}
    objects.is_down = False
    process.files.availability.probe()
    process.commit()
    assert process.storage.problem() is None
    assert start("b").read("1") == b"one"


def test_a_read_waits_for_the_store(start, objects):
    """OBJ-007."""
    first = start("a")
    first.write("1", b"one")
    first.commit()
    objects.is_down = True
    second = start("b")
    assert second.storage.problem() == OUTAGE
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(second.read, "1")
        objects.is_down = False
        second.files.availability.probe()
        assert reading.result(DEADLINE_S) == b"one"


def test_an_object_on_a_restarting_node_is_not_lost(start, objects, monkeypatch):
    """OBJ-008. Regression: it counted as lost after ten failures while the probes succeeded."""
    first = start("a")
    first.write("1", b"one")
    first.commit()
    second, failures = start("b"), iter(range(120))

    def fail(operation, _key):
        if operation == "get" and next(failures, None) is not None:
            raise ObjectStoreUnavailableError(OUTAGE)

    objects.on_request = fail
    monkeypatch.setattr(second.files.availability, "wait", second.files.availability.probe)
    assert second.read("1") == b"one"


def test_nothing_is_committed_after_the_cache_was_deleted(start):
    """OBJ-006."""
    process = start("a")
    shutil.rmtree(process.folder.parent)
    with pytest.raises(SyncFailedError, match="was deleted while the service was running"):
        process.commit()


def test_a_file_that_vanished_before_its_upload_is_not_committed(start):
    """OBJ-006."""
    process = start("a")
    process.files.add(process.folder / "vanished")
    with pytest.raises(SyncFailedError, match="deleted before its upload"):
        process.commit()


def test_a_slow_upload_cannot_undo_a_later_change(start, objects):
    process, arrived, release = start("a"), threading.Semaphore(0), threading.Event()

    def delay(_operation, _key):
        arrived.release()
        assert release.wait(DEADLINE_S)

    objects.on_request = delay
    for name in ("deleted", "rewritten"):
        process.write(name, b"old")
        assert arrived.acquire(timeout=DEADLINE_S)
    objects.on_request = lambda _operation, _key: None
    process.files.delete(process.folder / "deleted")
    process.write("rewritten", b"new")
    process.files._pending[2][1].result(DEADLINE_S)
    release.set()
    process.commit()
    second = start("b")
    assert second.files.children(second.folder) == [second.folder / "rewritten"]
    assert second.read("rewritten") == b"new"


def test_deleted_object_is_swept_only_after_commit_and_grace_period(start, objects):
    """OBJ-009."""
    process = start("a")
    process.write("1", b"one")
    process.commit()
    process.files.delete(process.folder / "1")
    process.collect_garbage()
    assert len(objects.contents) == 1
    process.commit()
    process.sweeper.sweep(1000)
    process.sweeper.sweep(1000 + GRACE_S - 1)
    assert len(objects.contents) == 1
    process.sweeper.sweep(1000 + GRACE_S)
    assert objects.contents == {}


def test_an_upload_that_finishes_between_two_sweeps_is_swept_later(start, objects):
    """OBJ-009. The file is deleted during its upload, so no index ever lists the object."""
    process, arrived, release = start("a"), threading.Event(), threading.Event()
    listings = itertools.count(1)

    def interleave(operation, _key):
        if operation == "put":
            arrived.set()
            assert release.wait(DEADLINE_S)
        elif operation == "keys" and next(listings) == 2:
            release.set()
            process.files._finish_uploads()

    objects.on_request = interleave
    process.write("1", b"one")
    assert arrived.wait(DEADLINE_S)
    process.files.delete(process.folder / "1")
    process.collect_garbage()
    assert [*objects.contents.values()] == [b"one"]
    process.collect_garbage()
    assert objects.contents == {}


def test_a_sweep_removes_orphans_of_this_state_only(start, objects):
    """OBJ-009."""
    process = start("a")
    process.write("1", b"one")
    process.commit()
    (key,) = objects.contents
    objects.contents |= {f"{key}-orphan": b"", "service/another-state/1": b""}
    objects.uploads = {(f"{key}-torn", "7"), ("service/another-state/2", "8")}
    process.collect_garbage()
    assert objects.contents.keys() == {key, "service/another-state/1"}
    assert objects.uploads == {("service/another-state/2", "8")}


def test_a_former_leader_cannot_harm_its_successor(start):
    """OBJ-004, OBJ-009."""
    former = start("a")
    former.write("kept", b"kept")
    former.commit()
    former.is_leader = False
    leader = start("b")
    leader.write("1", b"the leader's")
    leader.commit()
    former.write("1", b"late")
    former.files.delete(former.folder / "kept")
    former.files._finish_uploads()
    former.collect_garbage()
    third = start("c")
    assert (third.read("1"), third.read("kept")) == (b"the leader's", b"kept")


@pytest.mark.parametrize("seed", range(10))
def test_every_takeover_sees_the_last_commit(start, objects, seed):
    """OBJ-003, OBJ-005, OBJ-009."""
    rng, process = random.Random(seed), start("a")
    current, committed = {}, {}
    for step in range(120):
        name, other = (f"{rng.choice('xy')}/{rng.choice('123')}" for _ in range(2))
        match rng.choice(["write", "write", "delete", "tree", "move", "commit", "sweep", "switch"]):
            case "write":
                process.files.delete(process.folder / name)
                process.write(name, current.setdefault(name, str(step).encode()))
            case "delete":
                process.files.delete(process.folder / name)
                current.pop(name, None)
            case "tree":
                process.files.delete_tree(process.folder / name[0])
                current = {key: value for key, value in current.items() if key[0] != name[0]}
            case "move" if name in current and name != other:
                (process.folder / other).parent.mkdir(exist_ok=True)
                process.files.move(process.folder / name, process.folder / other)
                current[other] = current.pop(name)
            case "commit":
                process.commit()
                committed = dict(current)
            case "sweep":
                process.collect_garbage()
            case "switch":
                process.files._uploads.shutdown()
                process, current = start(rng.choice("ab")), dict(committed)
                folders = process.files.children(process.folder)
                paths = [path for folder in folders for path in process.files.children(folder)]
                assert {f"{path.parent.name}/{path.name}" for path in paths} == current.keys()
                sample = rng.sample(sorted(current), len(current) // 2)
                assert all(process.read(key) == current[key] for key in sample)
    process.commit()
    process.collect_garbage()
    assert sorted(objects.contents.values()) == sorted(current.values())


def test_start_without_blob_url_fails_if_files_are_in_a_bucket(start, tmp_path, store):
    """OBJ-010."""
    start("a")
    with pytest.raises(StateElsewhereError, match="in s3://bucket/site, but ROOST_BLOB_URL is not"):
        Process(tmp_path / "a", store)


def test_start_with_blob_url_fails_if_files_are_local(start, tmp_path, store):
    """OBJ-010."""
    Process(tmp_path / "a", store, is_state_shared=False).write("1", b"one")
    with pytest.raises(StateElsewhereError, match="roost site move --blob-url"):
        start("a")
    assert (tmp_path / "a/files/1").exists()


def test_another_bucket_is_accepted_only_if_it_has_the_objects(start, tmp_path, store, objects):
    """OBJ-010."""
    process, other = start("a"), MemoryObjects("s3://other")
    process.write("1", b"one")
    process.commit()
    with pytest.raises(StateElsewhereError, match="in s3://bucket/site, not in s3://other"):
        Process(tmp_path / "b", store, other)
    other.contents = objects.contents
    assert Process(tmp_path / "b", store, other).read("1") == b"one"


def test_a_standby_without_the_files_is_refused(start, tmp_path, store):
    """OBJ-010."""
    Process(tmp_path / "a", store).write("1", b"one")
    Process(tmp_path / "a", store)
    with pytest.raises(StateElsewhereError, match="a standby needs an object store"):
        Process(tmp_path / "b", store)
    with pytest.raises(StateElsewhereError, match="roost site move --blob-url"):
        start("b")


@pytest.fixture
def copy_state(tmp_path, store):
    """Return a function that copies the committed state, as a disk snapshot does."""
    with ExitStack() as stack:

        def copy():
            snapshot = stack.enter_context(closing(Store(tmp_path / "copy.sqlite", KINDS, ())))
            store._db.backup(snapshot._db)
            return snapshot

        yield copy


def test_an_outdated_copy_of_the_state_is_refused(start, copy_state, tmp_path, objects):
    """OBJ-015."""
    original = start("a")
    original.change("1")
    copy = copy_state()
    original.change("2")
    with pytest.raises(
        OutdatedCopyError, match="delete the objects below s3://bucket/site/owners/"
    ):
        Process(tmp_path / "copy", copy, objects)
    assert start("a").read("2") == b"2"

    (marker,) = objects.keys("owners/")
    objects.delete(marker)
    assert Process(tmp_path / "copy", copy, objects).read("1") == b"1"


@pytest.mark.parametrize("has_diverged", [False, True])
def test_a_running_copy_stops_before_it_deletes_anything(
    start, copy_state, tmp_path, objects, has_diverged
):
    """OBJ-015."""
    original = start("a")
    original.change("1")
    copy = Process(tmp_path / "copy", copy_state(), objects)
    copy.storage.mark_owner()
    original.change("2")
    if has_diverged:
        copy.write("3", b"3")
        copy.commit()
    before, stopped = dict(objects.contents), threading.Event()
    copy.storage._grace_s = 0
    threading.Thread(
        target=copy.storage._maintain, args=[lambda: True, stopped.set], daemon=True
    ).start()
    assert stopped.wait(DEADLINE_S)
    assert objects.contents == before
    original.change("4")


@pytest.mark.parametrize("step", [1, -1], ids=["the original writes", "the copy writes"])
def test_of_two_identical_states_the_later_writer_is_refused_and_no_file_is_lost(
    start, copy_state, tmp_path, objects, step
):
    """OBJ-015."""
    original = start("a")
    original.change("1")
    first, second = (original, Process(tmp_path / "copy", copy_state(), objects))[::step]
    for process in (first, second):
        process.storage.mark_owner()
        process.collect_garbage()
    first.change("2")
    second.write("2", b"other")
    second.commit()
    with pytest.raises(OutdatedCopyError):
        second.storage.mark_owner()
    for name in "12":
        (first.folder / name).unlink(missing_ok=True)
        assert first.read(name) == name.encode()


@pytest.mark.parametrize("seed", range(10))
def test_crashes_and_late_requests_never_lock_out_the_only_state(start, objects, seed):
    """OBJ-015."""
    rng, process, written = random.Random(seed), start("a"), set()

    def fail_sometimes(operation, key):
        if key.startswith("owners/") and operation != "keys":
            written.add(key)
            if rng.random() < 0.3:
                raise ObjectStoreUnavailableError(OUTAGE)

    objects.on_request = fail_sometimes
    for step in range(60):
        match rng.choice(["write", "write", "mark", "mark", "late", "switch"]):
            case "write":
                process.write(str(step), b"")
                process.commit()
            case "mark":
                with suppress(ObjectStoreUnavailableError):
                    process.storage.mark_owner()
            case "late" if written:
                objects.contents[rng.choice(sorted(written))] = b""
            case "switch":
                process = start(rng.choice("ab"))
    objects.on_request = lambda _operation, _key: None
    process.change("last")
    assert len([*objects.keys("owners/")]) == 1
