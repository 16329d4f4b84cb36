"""Images on this device's disk: found by digest, bounded, whole or absent at any instant.

Several proplets may share the folder. Whoever uses an image holds a lock on its file, which ends
with the process; what is locked is never evicted.
"""

import contextlib
import os
import shutil
import sys
import tempfile
import weakref
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.blobs import file_sha256
from roost.chassis.locks import try_lock
from roost.images.errors import ImageRefused
from roost.proplet.guest.folders import sweep

SUFFIX: Final = ".wasm"
PART: Final = ".part"
NOTES: Final = (".manifest", ".signatures")
_FETCHING: Final = "fetch-"
_MAX_NOTES: Final = 1000
_MAX_PARTS: Final = 8


class Lock:
    """Keeps a file from being evicted while this object lives, or until it is released.

    Attributes:
        handle: File descriptor of the file.
    """

    def __init__(self, file: Path) -> None:
        """Open and lock a file.

        Raises:
            FileNotFoundError: there is none.
        """
        self.handle = os.open(file, os.O_RDONLY)
        self.release = weakref.finalize(self, os.close, self.handle)
        if sys.platform != "win32":  # where nobody can remove a file that is open
            import fcntl  # noqa: PLC0415 - Windows has none

            fcntl.flock(self.handle, fcntl.LOCK_SH)


@dataclass(frozen=True)
class Image:
    """A program on this device's disk, which stays there while this object lives.

    Attributes:
        path: The file.
        sha256: Its digest, verified.
        lock: Keeps it there.
    """

    path: Path
    sha256: str
    lock: Lock = field(compare=False, repr=False)


@dataclass(frozen=True)
class ImageCache:
    """A folder of images.

    Attributes:
        folder: Where they lie.
        max_bytes: Above it the images that were used longest ago go.
    """

    folder: Path
    max_bytes: int
    _verified: set[str] = field(default_factory=set)

    def get(self, sha256: str) -> Image | None:
        """Return an image that is here, locked; its digest is checked once per process."""
        path = self.folder / f"{sha256}{SUFFIX}"
        while True:
            try:
                image = Image(path, sha256, Lock(path))
            except FileNotFoundError:
                return None
            with contextlib.suppress(FileNotFoundError):
                if _same(path, image.lock.handle):
                    break
            image.lock.release()  # it was evicted before it was locked
        if sha256 not in self._verified and file_sha256(path) != sha256:
            image.lock.release()
            path.unlink(missing_ok=True)
            return None
        os.utime(path)
        self._verified.add(sha256)
        return image

    def put(self, temporary: Path, sha256: str) -> Image:
        """Take in a file whose digest is known, and return it locked.

        Raises:
            ImageRefused: it alone is larger than all may be together.
        """
        size = temporary.stat().st_size
        if size > self.max_bytes:
            raise ImageRefused(
                f"the image has {size} bytes, this proplet keeps {self.max_bytes} "
                "(ROOST_IMAGES_MAX_MB)"
            )
        place = self.folder / f"{sha256}{SUFFIX}"
        if sys.platform == "win32":
            with contextlib.suppress(PermissionError):  # another task has fetched it, and runs it
                temporary.replace(place)
            image = Image(place, sha256, Lock(place))
        else:
            image = Image(place, sha256, Lock(temporary))
            temporary.replace(place)
        self._verified.add(sha256)
        self._shrink()
        return image

    def note(self, name: str) -> bytes | None:
        """Return a small file that was kept, such as a manifest; who reads it must verify it."""
        path = self.folder / name
        try:
            os.utime(path)
            return path.read_bytes()
        except FileNotFoundError:
            return None

    def keep_note(self, name: str, body: bytes) -> None:
        """Keep a small file."""
        with self.temporary() as path:
            path.write_bytes(body)
            path.replace(self.folder / name)
        for suffix in NOTES:
            self._keep_newest(suffix, _MAX_NOTES)

    def take_part(self, sha256: str, into: Path) -> None:
        """Go on with what an earlier fetch got, if there is something; nobody else gets it."""
        with contextlib.suppress(FileNotFoundError):
            (self.folder / f"{sha256}{PART}").replace(into)

    def keep_part(self, sha256: str, path: Path) -> None:
        """Keep what a fetch got before it broke off."""
        with contextlib.suppress(FileNotFoundError):
            if path.stat().st_size:
                os.utime(path)
                path.replace(self.folder / f"{sha256}{PART}")
        self._keep_newest(PART, _MAX_PARTS)
        self._shrink()

    @contextlib.contextmanager
    def temporary(self) -> Iterator[Path]:
        """Yield a path for a file that is not wanted afterwards, unless it was renamed."""
        self.folder.mkdir(parents=True, exist_ok=True)
        folder = Path(tempfile.mkdtemp(prefix=_FETCHING, dir=self.folder))
        try:
            yield folder / "image"
        finally:
            shutil.rmtree(folder)

    def sweep(self, *, shared: bool) -> None:
        """Remove what fetches left that were killed; a shared folder's only after an hour."""
        sweep(self.folder, _FETCHING, shared=shared)

    def _shrink(self) -> None:
        """Remove what was used longest ago and is not in use, parts of images first."""
        parts, images = (self._oldest_first(suffix) for suffix in (PART, SUFFIX))
        left = sum(status.st_size for _, status in (*parts, *images)) - self.max_bytes
        for path, status in (*parts, *images):
            if left <= 0:
                return
            if _evict(path):
                left -= status.st_size

    def _keep_newest(self, suffix: str, most: int) -> None:
        found = self._oldest_first(suffix)
        for path, _ in found[: max(0, len(found) - most)]:
            path.unlink(missing_ok=True)

    def _oldest_first(self, suffix: str) -> list[tuple[Path, os.stat_result]]:
        found = []
        for path in self.folder.glob(f"*{suffix}"):
            with contextlib.suppress(FileNotFoundError):  # evicted by another proplet
                found.append((path, path.stat()))
        return sorted(found, key=lambda item: item[1].st_mtime_ns)


def _same(path: Path, handle: int) -> bool:
    return os.path.samestat(path.stat(), os.fstat(handle))


def _evict(path: Path) -> bool:
    """Remove a file that nobody uses; return whether it is gone."""
    if sys.platform == "win32":
        with contextlib.suppress(PermissionError):
            path.unlink(missing_ok=True)
        return not path.exists()
    try:
        handle = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        return True
    try:
        if not try_lock(handle) or not _same(path, handle):
            return False  # or replaced meanwhile: somebody may use the new one
        path.unlink()
    except FileNotFoundError:
        return True  # evicted by another proplet
    finally:
        os.close(handle)
    return True
