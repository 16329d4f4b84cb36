"""Checkpoint files, which are loaded only if they are intact and from the same training run."""

import hashlib
import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from io import BufferedIOBase
from pathlib import Path
from typing import Any

from roost.train.checkpoints import checkpoint_pickle
from roost.train.tasks import Task

_DIGEST_BYTES = 32
_began_at = [time.time()]
"""The script's start time, renewed after each fork of `python -m roost.train`."""
if sys.platform != "win32":
    os.register_at_fork(after_in_child=lambda: _began_at.append(time.time()))


def training_run_digest(task: Task, *more: object) -> bytes | None:
    """Return a digest that identifies a training run by its request, model, script and data.

    Args:
        task: Provides the request, the base model and the data folder.
        more: Further values that distinguish this run from others.

    Returns:
        The digest, or None if a file changed while the script ran, so that its inputs are unknown.
    """
    assert task.base is not None
    with task.base.open("rb") as model:
        digest = hashlib.file_digest(model, "sha256")
    digest.update(json.dumps([task.args, dict(task.env), repr(more)], sort_keys=True).encode())
    for name, file in _input_files(task):
        status = file.stat()
        # On Windows, st_ctime is the creation time.
        if any(_began_at[-1] <= at <= time.time() for at in (status.st_ctime, status.st_mtime)):
            return None
        digest.update(repr((name, status.st_size, status.st_mtime_ns, status.st_ctime_ns)).encode())
    return digest.digest()


def _input_files(task: Task) -> Iterator[tuple[str, Path]]:
    """Yield the script and the files in its mounts, with names that are stable across runs."""
    script = getattr(sys.modules["__main__"], "__file__", None)
    if script is not None and Path(script).is_file():
        yield "", Path(script)
    for mount in sorted(task.data.iterdir()) if task.data is not None else ():
        for file in sorted(mount.rglob("*")):
            if file.is_file():
                yield str(file.relative_to(mount.parent)), file


def write(file: Path, training: bytes, saved: object) -> int:
    """Atomically replace the checkpoint and return its size in bytes.

    Raises:
        Exception: If writing or pickling fails; the previous checkpoint is left intact.
    """
    unfinished = file.with_suffix(".part")
    try:
        with unfinished.open("w+b") as out:
            out.write(bytes(_DIGEST_BYTES))
            checkpoint_pickle.dump(saved, out)
            size, digest = out.tell(), _digest(out, training)
            out.seek(0)
            out.write(_mark_streamed(digest))
            out.flush()
            os.fsync(out.fileno())
        unfinished.replace(file)
    finally:
        with suppress(OSError):
            unfinished.unlink(missing_ok=True)
    return size


def read(file: Path, training: bytes) -> Any:
    """Load a checkpoint; return None if it is corrupt or from another training run."""
    with file.open("rb") as stream:
        stored, digest = stream.read(_DIGEST_BYTES), _digest(stream, training)
        if stored not in (digest, _mark_streamed(digest)):
            return None
        stream.seek(_DIGEST_BYTES)
        return checkpoint_pickle.load(stream, file)


def _mark_streamed(digest: bytes) -> bytes:
    """Alter the digest, so that releases which expect a plain pickle ignore the checkpoint."""
    return hashlib.sha256(digest).digest()


def _digest(file: BufferedIOBase, training: bytes) -> bytes:
    file.seek(_DIGEST_BYTES)
    return hashlib.file_digest(file, lambda: hashlib.sha256(training)).digest()
