"""A cache of compiled modules, so that each image is compiled once per device and engine.

A compiled module is native code that the engine maps into a process. Modules are created only here,
under a temporary name, and then renamed, because overwriting a mapped file kills its users. Each
file name includes the file's SHA-256, since the engine would run even a module corrupted on disk.
"""

import contextlib
import hashlib
import os
import platform
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, Final

from roost.chassis.file_locks import try_lock
from roost.chassis.files import sync
from roost.chassis.transfer.blobs import file_sha256
from roost.images.errors import ImageRejectedError
from roost.images.wasm_inspection import COMPONENT_HEADER, MODULE_HEADER, read_component
from roost.proplet.errors import ImageRefusedError, PropletError, TaskStoppedError
from roost.proplet.guest.background_compilation import BackgroundCompiler
from roost.proplet.guest.cross_platform_process import CrossPlatformWorkerProcess
from roost.proplet.guest.exit_codes import format_exit_code
from roost.proplet.guest.fork_server_client import ForkServerClient
from roost.proplet.guest.process import ReusedWorker, WorkerLimits, WorkerResult, run_worker
from roost.proplet.guest.stopper import Stopper
from roost.proplet.guest.untrusted_dirs import remove_stale, remove_tree
from roost.proplet.guest.wasmtime_discovery import engine_library, engine_version

COMPILE_LIMIT_S: Final = 600.0
"""CPU time over all threads, so that a busy device accepts the same images as an idle one."""
COMPILE_WALL_S: Final = 3600.0
SUFFIX: Final = ".cwasm"
BOUNDS_CHECKED_SUFFIX: Final = "s"
TEMP_PREFIX: Final = "compile-"
_MAGIC: Final = b"\0asm"
_SIGKILL: Final = 9
_SIGPROF: Final = 27  # on Linux and macOS
_LOCK_POLL_S: Final = 0.02
_LOCK_WAIT_S: Final = COMPILE_LIMIT_S


@dataclass(frozen=True, slots=True)
class ModuleCache:
    """The compiled modules under one directory, which other proplets may share.

    Attributes:
        folder: The parent of ``modules/``, ``bytecode/``, ``locks/`` and temporary directories.
        max_bytes: The size above which the least recently used modules are evicted.
        starter: Starts the workers that compile and run modules.
        reused: The worker that runs all modules, or None to start one for each run.
    """

    folder: Path
    max_bytes: int = 512 * 1024**2
    starter: ForkServerClient = field(default_factory=ForkServerClient, compare=False, repr=False)
    reused: ReusedWorker | None = field(default=None, compare=False, repr=False)
    _verified: set[Path] = field(default_factory=set, compare=False, repr=False)
    _background: BackgroundCompiler = field(
        default_factory=BackgroundCompiler, compare=False, repr=False
    )

    @property
    def modules(self) -> Path:
        """The module directory, absolute because workers use another working directory."""
        return self.folder.absolute() / "modules"

    @property
    def bytecode(self) -> Path:
        """The directory for the workers' Python bytecode."""
        return self.folder.absolute() / "bytecode"

    def run_worker(self, job: Mapping[str, Any], watch: WorkerLimits) -> WorkerResult:
        """Run one worker process to completion, using this platform's implementation.

        Raises:
            OSError: If the process cannot be started.
        """
        if self.reused is not None and job["do"] == "run" and job["stdin"] < 0:
            return self.reused.run(job, watch)
        if sys.platform == "linux":
            return run_worker(job, watch, self.bytecode, self.starter)
        return CrossPlatformWorkerProcess(job, self.bytecode).supervise(watch)

    @contextlib.contextmanager
    def reusing_worker(self) -> Iterator["ModuleCache"]:
        """Provide a cache for one task's consecutive runs, which share a process on Linux."""
        worker = ReusedWorker(self.starter, self.bytecode)
        with contextlib.closing(worker):
            yield replace(self, reused=worker) if sys.platform == "linux" else self

    def get_or_compile(
        self,
        image: Path,
        digest: str | None = None,
        stopper: Stopper | None = None,
        *,
        roomy: bool = True,
        outlives_stop: bool = False,
        on_miss: Callable[[], None] = lambda: None,
    ) -> Path:
        """Return the path of an image's compiled module, compiling it if necessary.

        Args:
            image: A Wasm file.
            digest: Its SHA-256, if known. The file is then not read on a cache hit.
            stopper: Cancels the compilation.
            roomy: Whether there is enough address space for the fast form (``capi.configure``).
            outlives_stop: Whether the stopper ends only the wait, and the compilation continues.
            on_miss: Called before compiling, or before waiting for another task that does.

        Raises:
            ImageRefusedError: If the image is not a valid WASI command.
            PropletError: If this device cannot compile it at the moment.
            TaskStoppedError: If the stopper cancelled the compilation.
        """
        image = image.absolute()
        if digest is None:
            digest = file_sha256(image)
        key = f"{digest}-{engine_cache_key()}{'' if roomy else BOUNDS_CHECKED_SUFFIX}"
        cached = self._find(key)  # check before locking: another image may share the lock
        if cached is not None:
            return cached
        on_miss()

        def compile_once(canceller: Stopper | None) -> Path:
            with self._compile_lock(digest, canceller):
                return self._find(key) or self._compile(image, key, canceller, roomy=roomy)

        if outlives_stop and stopper is not None:
            return self._background.run(key, compile_once, stopper)
        return compile_once(stopper)

    @contextlib.contextmanager
    def _compile_lock(self, digest: str, stopper: Stopper | None) -> Iterator[None]:
        """Wait for a thread or proplet that is compiling this image, to reuse its result.

        The wait is bounded, because that proplet may be suspended; compiling twice is harmless.
        """
        file = self.folder / "locks" / digest[-2:]  # at most 256 files
        file.parent.mkdir(parents=True, exist_ok=True)
        deadline = time.monotonic() + _LOCK_WAIT_S
        with file.open("ab") as lock:
            while not try_lock(lock.fileno()) and time.monotonic() < deadline:
                if stopper is not None and stopper.stopped:
                    raise TaskStoppedError("stopped while its image was being compiled")
                time.sleep(_LOCK_POLL_S)
            yield

    def _find(self, key: str) -> Path | None:
        """Return an intact cached module, verified once per process. Delete corrupt ones."""
        for path in self.modules.glob(f"{key}-*{SUFFIX}"):
            with contextlib.suppress(FileNotFoundError):  # evicted meanwhile
                if path in self._verified or path.name == _name(key, path):
                    os.utime(path)
                    self._verified.add(path)
                    return path
                path.unlink()
        return None

    def _compile(self, image: Path, key: str, stopper: Stopper | None, *, roomy: bool) -> Path:
        is_component = check_image(image)
        self.modules.mkdir(parents=True, exist_ok=True)
        folder = Path(mkdtemp(prefix=TEMP_PREFIX, dir=self.modules))
        try:
            compiled = folder / "module"
            job = {
                "do": "compile",
                "wasm": str(image),
                "component": is_component,
                "out": str(compiled),
                "library": engine_library(),
                "roomy": roomy,
                "cpu_s": COMPILE_LIMIT_S,
            }
            watch = WorkerLimits(start_s=COMPILE_WALL_S, stopper=stopper)
            _check_compile_result(self.run_worker(job, watch))
            sync(compiled)
            path = self.modules / _name(key, compiled)
            compiled.replace(path)
        finally:
            remove_tree(folder)
        self._verified.add(path)
        self._shrink(keep=path)
        return path

    def evict(self, module: Path) -> None:
        """Delete a compiled module that Wasmtime rejected, so that it is recompiled on next use."""
        self._verified.discard(module)
        module.unlink(missing_ok=True)

    def sweep(self, *, shared: bool) -> None:
        """Remove files left by killed compilations, and modules built for other engines.

        In a shared directory, remove only what has been unused for an hour.
        """
        remove_stale(self.modules, TEMP_PREFIX, shared=shared)
        for path in self.modules.glob(f"*{SUFFIX}"):
            if f"-{engine_cache_key()}" not in path.name:
                remove_stale(self.modules, path.name, shared=shared)

    def _shrink(self, keep: Path) -> None:
        modules = []
        for path in self.modules.glob(f"*{SUFFIX}"):
            with contextlib.suppress(FileNotFoundError):  # another thread may also be evicting
                modules.append((path, path.stat()))
        size = sum(status.st_size for _, status in modules)
        for path, status in sorted(modules, key=lambda item: item[1].st_mtime_ns):
            if size <= self.max_bytes:
                return
            if path != keep:
                with contextlib.suppress(FileNotFoundError, PermissionError):  # Windows: in use
                    path.unlink()
                size -= status.st_size


def _name(key: str, module: Path) -> str:
    """Return the cache file name for a compiled module."""
    return f"{key}-{file_sha256(module)[:32]}{SUFFIX}"


def check_image(image: Path) -> bool:
    """Check a file before it is compiled, and return whether it is a component.

    Wasmtime would also accept text. A component's imports and exports are checked here, because
    compiling it may take minutes.

    Raises:
        ImageRefusedError: If the file is neither a binary core module nor a WASI 0.2 component.
    """
    with image.open("rb") as source:
        header = source.read(len(MODULE_HEADER))
        if header == COMPONENT_HEADER:
            try:
                problem = read_component(source).unsupported_error
            except ImageRejectedError as error:
                problem = str(error)
            if problem is not None:
                raise ImageRefusedError(problem)
            return True
    if header == MODULE_HEADER:
        return False
    if header.startswith(_MAGIC):
        raise ImageRefusedError(f"it has the unknown Wasm version {header[4:].hex()}")
    raise ImageRefusedError(f"it is not a Wasm file: it begins with {header[:8]!r}")


def _check_compile_result(ended: WorkerResult) -> None:
    if ended.final_message is not None:
        kind = ended.final_message["kind"]
        if kind == "device":
            raise PropletError(
                f"this proplet could not compile the image: {ended.final_message['message']}"
            )
        if kind != "exit":
            raise ImageRefusedError(ended.final_message["message"])
    elif ended.killed == "stopped":
        raise TaskStoppedError("stopped while its image was being compiled")
    elif ended.killed is not None:
        raise PropletError(
            f"this device is too busy: compiling the image timed out after {COMPILE_WALL_S:.0f} s"
        )
    elif ended.status == -_SIGKILL:
        raise PropletError(
            "the compiler was killed, probably because this device ran out of memory; free some "
            "memory and run the task again"
        )
    elif ended.status == -_SIGPROF:
        raise ImageRefusedError(f"compiling it took more than {COMPILE_LIMIT_S:.0f} s of CPU time")
    else:
        raise ImageRefusedError(
            f"it crashed the compiler (status {format_exit_code(ended.status)})"
        )


@cache
def engine_cache_key() -> str:
    """Return a key that identifies the engine version and this processor's features."""
    if sys.platform == "linux":
        with Path("/proc/cpuinfo").open(encoding="utf-8", errors="replace") as lines:
            features = {line for line in lines if line.startswith(("flags", "Features"))}
    else:  # the engine refuses a module that needs more than this processor has
        features = {sys.platform}
    text = "\n".join([platform.machine(), *sorted(features)])
    return f"{engine_version()}-{hashlib.sha256(text.encode()).hexdigest()[:12]}"
