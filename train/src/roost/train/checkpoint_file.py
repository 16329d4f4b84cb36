"""A checkpoint on the disk: whole, and of this very training, or else it is not taken."""

import hashlib
import json
import os
import pickle
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

from roost.train.tasks import Task

_DIGEST_BYTES = 32
_began_at = [time.time()]
"""When the script began: each task of `python -m roost.train` has a copy of the process."""
if sys.platform != "win32":
    os.register_at_fork(after_in_child=lambda: _began_at.append(time.time()))


def training_of(task: Task, *more: object) -> bytes | None:
    """Return a digest of order, model, script and data.

    Args:
        task: Has the order and the model, and names the folder with the device's data.
        more: What else tells this training from others.

    Returns:
        None if one of those files changed while the script ran: nobody knows what it has read.
    """
    assert task.base is not None
    with task.base.open("rb") as model:
        digest = hashlib.file_digest(model, "sha256")
    digest.update(json.dumps([task.args, dict(task.env), repr(more)], sort_keys=True).encode())
    for name, file in _read_by(task):
        status = file.stat()
        # On Windows the first one is when the file was made.
        if any(_began_at[-1] <= at <= time.time() for at in (status.st_ctime, status.st_mtime)):
            return None
        digest.update(repr((name, status.st_size, status.st_mtime_ns, status.st_ctime_ns)).encode())
    return digest.digest()


def _read_by(task: Task) -> Iterator[tuple[str, Path]]:
    """Yield the script and the files of its mounts, with names that are the same in each run."""
    script = getattr(sys.modules["__main__"], "__file__", None)
    if script is not None and Path(script).is_file():
        yield "", Path(script)
    for mount in sorted(task.data.iterdir()) if task.data is not None else ():
        for file in sorted(mount.rglob("*")):
            if file.is_file():
                yield str(file.relative_to(mount.parent)), file


def write(file: Path, training: bytes, saved: object) -> int:
    """Put a checkpoint in the place of the one before, and return its size.

    Raises:
        Exception: the disk does not take it, or it cannot be pickled; the one before stays.
    """
    unfinished = file.with_suffix(".part")
    try:
        with unfinished.open("w+b") as out:
            out.write(bytes(_DIGEST_BYTES))
            pickle.dump(saved, out, pickle.HIGHEST_PROTOCOL)
            size, digest = out.tell(), _digest(out, training)
            out.seek(0)
            out.write(digest)
            out.flush()
            os.fsync(out.fileno())
        unfinished.replace(file)
    finally:
        with suppress(OSError):
            unfinished.unlink(missing_ok=True)
    return size


def read(file: Path, training: bytes) -> Any:
    """Return what this training saved there; None if that is torn, or another one's."""
    with file.open("rb") as found:
        if found.read(_DIGEST_BYTES) != _digest(found, training):
            return None
        found.seek(_DIGEST_BYTES)
        return pickle.load(found)  # noqa: S301 - the script's own, in a folder that is its alone


def _digest(file: BinaryIO, training: bytes) -> bytes:
    file.seek(_DIGEST_BYTES)
    return hashlib.file_digest(file, lambda: hashlib.sha256(training)).digest()  # type: ignore[arg-type]
