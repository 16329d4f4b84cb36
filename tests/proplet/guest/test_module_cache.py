"""Compiled modules are cached by digest and engine, renamed into place, and bounded."""

import hashlib
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Barrier, Event
from types import SimpleNamespace

import pytest
from roost.proplet.errors import ImageRefusedError, PropletError, TaskStoppedError
from roost.proplet.guest import GuestRun, ModuleCache, Stopper, module_cache, run_guest
from roost.proplet.guest.process import WorkerLimits, WorkerResult, run_worker
from roost.proplet.guest.wasmtime_discovery import engine_library
from roost.proplet.runtimes.wasm import Guest
from roost.protocol.task.report import FailureReason

from tests.proplet import guests
from tests.support.waiting import DEADLINE_S


@pytest.fixture
def own(tmp_path: Path) -> ModuleCache:
    """Return an empty cache."""
    folder = tmp_path / "cache"
    folder.mkdir()
    return ModuleCache(folder)


@pytest.fixture
def image(tmp_path: Path) -> Path:
    """Return the file of a guest."""
    path = tmp_path / "guest.wasm"
    path.write_bytes(guests.NOTHING)
    return path


def test_a_module_is_compiled_once(own: ModuleCache, image: Path) -> None:
    digest = hashlib.sha256(guests.NOTHING).hexdigest()
    first = own.get_or_compile(image)
    made = first.stat()
    assert first.name.startswith(digest)
    assert list(own.modules.iterdir()) == [first]
    image.unlink()
    again = own.get_or_compile(image, digest)
    assert again == first
    assert (again.stat().st_ino, again.stat().st_size) == (made.st_ino, made.st_size)


def test_cache_hit_does_not_wait_for_other_compilations(own: ModuleCache, image: Path) -> None:
    """Regression: one slow compilation blocked a sixteenth of all cache hits."""
    place = own.get_or_compile(image)
    with ThreadPoolExecutor(1) as other, own._compile_lock(place.name[:64], None):
        assert other.submit(own.get_or_compile, image).result(DEADLINE_S) == place


def test_proplets_that_share_a_cache_compile_once(own, image, monkeypatch):
    compiled, compile_image, all_missed = [], ModuleCache._compile, Barrier(3, timeout=DEADLINE_S)

    def count(*args, **options):
        compiled.append(compile_image(*args, **options))
        return compiled[-1]

    def load(_number):
        return ModuleCache(own.folder).get_or_compile(image, on_miss=all_missed.wait)

    monkeypatch.setattr(ModuleCache, "_compile", count)
    with ThreadPoolExecutor(3) as proplets:
        assert list(proplets.map(load, range(3))) == compiled * 3


def test_waiting_for_a_suspended_proplet_can_be_stopped_and_is_bounded(own, image, monkeypatch):
    stopper = Stopper()
    with own._compile_lock(hashlib.sha256(guests.NOTHING).hexdigest(), None):
        with pytest.raises(TaskStoppedError):
            own.get_or_compile(image, stopper=stopper, on_miss=stopper.stop)
        monkeypatch.setattr(module_cache, "_LOCK_WAIT_S", 0)
        assert own.get_or_compile(image).is_file()


@pytest.mark.parametrize("damage", [b"", b"not native code", None])
def test_a_damaged_module_is_compiled_again(
    own: ModuleCache, image: Path, tmp_path: Path, damage: bytes | None
) -> None:
    place = own.get_or_compile(image)
    good = place.read_bytes()
    place.unlink()
    place.write_bytes(good[: len(good) // 2] if damage is None else damage)
    run = GuestRun(image=image, out=tmp_path / "out", stdout=tmp_path / "stdout")
    assert run_guest(run, own).reason is None
    assert place.read_bytes()[:4] == good[:4]
    assert place.stat().st_size == len(good)


def test_silently_corrupted_module_is_recompiled(own: ModuleCache, image: Path) -> None:
    """The engine checks only a module's framing and would run corrupted code."""
    place = own.get_or_compile(image)
    good = place.read_bytes()
    place.write_bytes(good[: len(good) // 2] + b"\0\0\0\0" + good[len(good) // 2 + 4 :])
    assert place.read_bytes() != good
    again = ModuleCache(own.folder).get_or_compile(image)
    assert again.read_bytes() == good
    assert list(own.modules.iterdir()) == [again]


def test_concurrently_evicted_module_is_recompiled(
    own: ModuleCache, image: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own.get_or_compile(image)
    (own.modules / f"gone{module_cache.SUFFIX}").symlink_to("nowhere")  # listed, then not there

    def gone(path: Path) -> None:
        path.unlink()
        raise FileNotFoundError(path)

    monkeypatch.setattr("roost.proplet.guest.module_cache.os.utime", gone)
    assert own.get_or_compile(image).is_file()


def test_synced_module_file_is_renamed_into_place(
    own: ModuleCache, image: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither a concurrent reader nor a power loss may see a partial module."""
    synced: list[int] = []
    monkeypatch.setattr(
        module_cache.os, "fsync", lambda handle: synced.append(os.fstat(handle).st_ino)
    )
    place = own.get_or_compile(image)
    assert synced == [place.stat().st_ino]


def test_guest_runs_with_relative_paths(
    own: ModuleCache, image: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The worker has a different working directory."""
    monkeypatch.chdir(tmp_path)
    run = GuestRun(image=Path(image.name), out=Path("out"), stdout=Path("stdout"))
    assert run_guest(run, ModuleCache(own.folder.relative_to(tmp_path))).reason is None
    assert len(list(own.modules.iterdir())) == 1


def test_sweep_keeps_recent_temporary_folders_only_in_a_shared_cache(own: ModuleCache) -> None:
    own.sweep(shared=True)
    old, young = own.modules / "compile-old", own.modules / "compile-young"
    for folder in (old, young):
        folder.mkdir(parents=True)
        (folder / "module").touch()
    os.utime(old, (1, 1))
    own.sweep(shared=True)
    assert list(own.modules.iterdir()) == [young]
    own.sweep(shared=False)
    assert list(own.modules.iterdir()) == []


def test_modules_of_another_engine_version_are_recompiled_and_swept(
    own: ModuleCache, image: Path
) -> None:
    place = own.get_or_compile(image)
    old = place.with_name(
        place.name.replace(module_cache.engine_cache_key(), "50.0.1-0123456789ab")
    )
    place.rename(old)
    own.sweep(shared=True)
    assert own.get_or_compile(image) == place
    assert old.exists()
    own.sweep(shared=False)
    assert list(own.modules.iterdir()) == [place]


def test_refused_image_leaves_no_files_in_the_cache(own: ModuleCache, image: Path) -> None:
    image.write_bytes(b"\0asm\x01\0\0\0garbage")
    with pytest.raises(ImageRefusedError):
        own.get_or_compile(image)
    assert list(own.modules.iterdir()) == []


def test_compiling_can_be_stopped(own: ModuleCache, image: Path) -> None:
    stopper = Stopper()
    stopper.stop()
    with pytest.raises(TaskStoppedError):
        own.get_or_compile(image, stopper=stopper)


def test_image_over_the_compile_cpu_limit_is_refused(
    own: ModuleCache, image: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module_cache, "COMPILE_LIMIT_S", 1e-6)
    image.write_bytes(guests.large(3000))
    with pytest.raises(ImageRefusedError, match=r"compiling it took more than .* of CPU time"):
        own.get_or_compile(image)


def test_compile_wall_timeout_is_an_internal_error(
    own: ModuleCache, image: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Wall-clock time depends on the device's load, so the image is not refused (GUEST-035)."""
    monkeypatch.setattr(module_cache, "COMPILE_WALL_S", 0.0)
    with pytest.raises(PropletError, match="this device is too busy") as raised:
        own.get_or_compile(image)
    assert raised.value.reason is FailureReason.INTERNAL


def test_compiler_crash_refuses_the_image() -> None:
    with pytest.raises(ImageRefusedError, match="status -6"):
        module_cache._check_compile_result(WorkerResult(status=-6))


def test_full_disk_during_compilation_is_an_internal_error(tmp_path: Path) -> None:
    """TASK-040."""
    if not Path("/dev/full").exists():
        pytest.skip("SKIPPED LOUDLY: this system has no /dev/full")
    image = tmp_path / "image.wasm"
    image.write_bytes(guests.NOTHING)
    job = {"do": "compile", "cpu_s": 60.0, "wasm": str(image), "out": "/dev/full"}
    job |= {"library": engine_library(), "roomy": True}
    ended = run_worker(job, WorkerLimits(), tmp_path / "bytecode")
    with pytest.raises(PropletError, match=r"compile the image: OSError.*No space left") as told:
        module_cache._check_compile_result(ended)
    assert told.value.reason is FailureReason.INTERNAL


def test_least_recently_used_modules_are_evicted_but_never_the_newest(
    own: ModuleCache, tmp_path: Path
) -> None:
    small = ModuleCache(own.folder, max_bytes=1)
    places = []
    for number in range(3):
        path = tmp_path / f"{number}.wasm"
        path.write_bytes(guests.build(guests.exits(number)))
        places.append(own.get_or_compile(path))
        os.utime(places[-1], (number, number))
    os.utime(places[0])
    path.write_bytes(guests.build(guests.exits(7)))
    size = places[0].stat().st_size
    ModuleCache(own.folder, max_bytes=size * 2 + 100).get_or_compile(path)
    assert [place.exists() for place in places] == [True, False, False]
    path.write_bytes(guests.build(guests.exits(8)))
    last = small.get_or_compile(path)
    assert list(small.modules.iterdir()) == [last]


def test_cache_key_includes_engine_version_and_cpu() -> None:
    version, _, processor = module_cache.engine_cache_key().rpartition("-")
    assert version.split(".")[0].isdecimal()
    assert len(processor) == 12


@pytest.fixture
def slow_compiler(monkeypatch):
    """Make each compilation stop its task, and then wait for an event."""
    compile_image, may_finish, task, cancellers = ModuleCache._compile, Event(), [Stopper()], []

    def compile_slowly(cache, image, key, canceller, **options):
        cancellers.append(canceller)
        task[0].stop()
        assert may_finish.wait(DEADLINE_S)
        return compile_image(cache, image, key, canceller, **options)

    monkeypatch.setattr(ModuleCache, "_compile", compile_slowly)
    yield task, may_finish, cancellers
    may_finish.set()


def test_compilation_outlives_a_stopped_task_and_its_retries(own, image, slow_compiler):
    """GUEST-035."""
    task, may_finish, cancellers = slow_compiler
    guest = Guest("g", SimpleNamespace(path=image, sha256="ab" * 32), own, None)
    for _ in range(2):
        with pytest.raises(TaskStoppedError):
            guest.compile(task[0], lambda: None)
    may_finish.set()
    guest.compile(Stopper(), lambda: None)
    assert [canceller.stopped for canceller in cancellers] == [False]


def test_only_the_latest_abandoned_compilation_continues(own, image, slow_compiler):
    """GUEST-035."""
    task, _, cancellers = slow_compiler
    for digest in ("ab" * 32, "cd" * 32):
        task[0] = Stopper()
        with pytest.raises(TaskStoppedError):
            own.get_or_compile(image, digest, task[0], outlives_stop=True)
    assert [canceller.stopped for canceller in cancellers] == [True, False]
