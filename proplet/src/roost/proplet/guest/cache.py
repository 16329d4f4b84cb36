"""Images compiled once per device and engine, for as many runs as they get.

A compiled module is native code that the engine maps into a process: it is made here and nowhere
else, under a temporary name, and renamed. (Writing over a mapped file kills whoever runs it.)
Its name holds its own SHA-256, for the engine would run whatever a failing disk made of it.
"""

import contextlib
import hashlib
import os
import platform
import sys
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, Final

from roost.chassis.blobs import file_sha256
from roost.chassis.files import sync
from roost.images.wasm import COMPONENT_ADVICE
from roost.proplet.errors import ImageRefused, PropletError, TaskStopped
from roost.proplet.guest.engine import engine_library, engine_version
from roost.proplet.guest.exit_codes import format_exit_code
from roost.proplet.guest.folders import remove, sweep
from roost.proplet.guest.portable import PortableProcess
from roost.proplet.guest.process import Ended, Stopper, Watch, work
from roost.proplet.guest.starter import Starter

COMPILE_LIMIT_S: Final = 600.0
"""CPU time over all threads, so that a busy device accepts the same images as an idle one."""
COMPILE_WALL_S: Final = 3600.0
SUFFIX: Final = ".cwasm"
SMALL: Final = "s"
COMPILING: Final = "compile-"
_MODULE: Final = b"\0asm\x01\0\0\0"
_COMPONENT: Final = b"\0asm\x0d\0\x01\0"
_MAGIC: Final = b"\0asm"
_SIGPROF: Final = 27  # on Linux and macOS
_LOCKS: Final = tuple(threading.Lock() for _ in range(16))


@dataclass(frozen=True, slots=True)
class ModuleCache:
    """Compiled modules below one folder, which belongs to this process alone.

    Attributes:
        folder: Holds ``modules/``, ``bytecode/`` and short-lived folders.
        max_bytes: Above it the modules that were used longest ago go.
        starter: Starts the workers that compile and run them.
    """

    folder: Path
    max_bytes: int = 512 * 1024**2
    starter: Starter = field(default_factory=Starter, compare=False, repr=False)
    _whole: set[Path] = field(default_factory=set, compare=False, repr=False)

    @property
    def modules(self) -> Path:
        """Where the compiled modules lie; absolute, because workers have another directory."""
        return self.folder.absolute() / "modules"

    @property
    def bytecode(self) -> Path:
        """Where the workers' Python files lie compiled."""
        return self.folder.absolute() / "bytecode"

    def work(self, job: Mapping[str, Any], watch: Watch) -> Ended:
        """Run one worker process to its end, as this system can.

        Raises:
            OSError: this device cannot start a process.
        """
        if sys.platform == "linux":
            return work(job, watch, self.bytecode, self.starter)
        return PortableProcess(job, self.bytecode).work(watch)

    def compiled(
        self,
        image: Path,
        digest: str | None = None,
        stopper: Stopper | None = None,
        *,
        roomy: bool = True,
        on_miss: Callable[[], None] = lambda: None,
    ) -> Path:
        """Return the compiled module of an image file, compiling it if need be.

        Args:
            image: A Wasm file.
            digest: Its SHA-256 if known: then the file is not read when the cache has it.
            stopper: Ends a compilation early.
            roomy: Whether there is address space for the fast form (``capi.configure``).
            on_miss: Called before compiling, or before waiting for another thread that does.

        Raises:
            ImageRefused: it is no core Wasm module, is broken, or no WASI preview 1 command.
            PropletError: this device cannot compile it now.
            TaskStopped: by the stopper.
        """
        image = image.absolute()
        if digest is None:
            digest = file_sha256(image)
        key = f"{digest}-{engine_key()}{'' if roomy else SMALL}"
        here = self._find(key)  # first, for the lock may be that of another image
        if here is not None:
            return here
        on_miss()
        with _LOCKS[hash(key) % len(_LOCKS)]:  # others wait instead of compiling it again
            return self._find(key) or self._compile(image, key, stopper, roomy=roomy)

    def _find(self, key: str) -> Path | None:
        """Return a module that is there and whole: read once in a process. Damaged ones go."""
        for place in self.modules.glob(f"{key}-*{SUFFIX}"):
            with contextlib.suppress(FileNotFoundError):  # evicted meanwhile
                if place in self._whole or place.name == _name(key, place):
                    os.utime(place)
                    self._whole.add(place)
                    return place
                place.unlink()
        return None

    def _compile(self, image: Path, key: str, stopper: Stopper | None, *, roomy: bool) -> Path:
        check_magic(image)
        self.modules.mkdir(parents=True, exist_ok=True)
        folder = Path(mkdtemp(prefix=COMPILING, dir=self.modules))
        try:
            made = folder / "module"
            job = {
                "do": "compile",
                "wasm": str(image),
                "out": str(made),
                "library": engine_library(),
                "roomy": roomy,
                "cpu_s": COMPILE_LIMIT_S,
            }
            watch = Watch(start_s=COMPILE_WALL_S, stopper=stopper)
            _judge(self.work(job, watch))
            sync(made)
            place = self.modules / _name(key, made)
            made.replace(place)
        finally:
            remove(folder)
        self._whole.add(place)
        self._shrink(keep=place)
        return place

    def forget(self, place: Path) -> None:
        """Drop a module that the engine refused: it is compiled again at its next use."""
        self._whole.discard(place)
        place.unlink(missing_ok=True)

    def sweep(self, *, shared: bool) -> None:
        """Remove what killed compilations left, and the modules of other engines.

        Of a shared folder only what nobody used for an hour goes.
        """
        sweep(self.modules, COMPILING, shared=shared)
        for path in self.modules.glob(f"*{SUFFIX}"):
            if f"-{engine_key()}" not in path.name:
                sweep(self.modules, path.name, shared=shared)

    def _shrink(self, keep: Path) -> None:
        found = []
        for path in self.modules.glob(f"*{SUFFIX}"):
            with contextlib.suppress(FileNotFoundError):  # another thread makes room, too
                found.append((path, path.stat()))
        size = sum(status.st_size for _, status in found)
        for path, status in sorted(found, key=lambda item: item[1].st_mtime_ns):
            if size <= self.max_bytes:
                return
            if path != keep:
                with contextlib.suppress(FileNotFoundError, PermissionError):  # Windows: in use
                    path.unlink()
                size -= status.st_size


def _name(key: str, module: Path) -> str:
    """Return what a compiled module is called."""
    return f"{key}-{file_sha256(module)[:32]}{SUFFIX}"


def check_magic(image: Path) -> None:
    """Tell a module from what only looks like one; the engine would also take text.

    Raises:
        ImageRefused: it does not begin as a core module does.
    """
    with image.open("rb") as source:
        begin = source.read(len(_MODULE))
    if begin == _MODULE:
        return
    if begin == _COMPONENT:
        raise ImageRefused(f"it is a component; {COMPONENT_ADVICE}")
    if begin.startswith(_MAGIC):
        raise ImageRefused(f"it is Wasm of the unknown version {begin[4:].hex()}")
    raise ImageRefused(f"it is not a Wasm file: it begins with {begin[:8]!r}")


def _judge(ended: Ended) -> None:
    if ended.news is not None:
        kind = ended.news["kind"]
        if kind == "device":
            raise PropletError(f"this proplet could not compile it: {ended.news['message']}")
        if kind != "exit":
            raise ImageRefused(ended.news["message"])
    elif ended.killed == "stopped":
        raise TaskStopped("stopped while its image was being compiled")
    elif ended.killed is not None:
        raise PropletError(
            f"this device is too busy: compiling the image timed out after {COMPILE_WALL_S:.0f} s"
        )
    elif ended.status == -_SIGPROF:
        raise ImageRefused(f"compiling it took more than {COMPILE_LIMIT_S:.0f} s of CPU time")
    else:
        raise ImageRefused(f"the compiler died of it (status {format_exit_code(ended.status)})")


@cache
def engine_key() -> str:
    """Name the engine and the processor that a compiled module is for."""
    if sys.platform == "linux":
        with Path("/proc/cpuinfo").open(encoding="utf-8", errors="replace") as lines:
            features = {line for line in lines if line.startswith(("flags", "Features"))}
    else:  # the engine refuses a module that needs more than this processor has
        features = {sys.platform}
    text = "\n".join([platform.machine(), *sorted(features)])
    return f"{engine_version()}-{hashlib.sha256(text.encode()).hexdigest()[:12]}"
