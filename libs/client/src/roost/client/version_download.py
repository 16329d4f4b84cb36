"""Downloading a model version's file. A device without NumPy can import this module."""

import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from roost.chassis.file_locks import try_lock
from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.scratch import require_free_space, scratch_directory
from roost.protocol.round.messages import ModelVersion
from roost.wire.blob import INLINE_LIMIT


@contextlib.contextmanager
def temporary_download(
    wire: BrokerConnection, version: ModelVersion, timeout_s: float
) -> Iterator[Path]:
    """Download a version to a temporary file. See `resumable_download` for errors."""
    with scratch_directory(version.size, wire.scratch) as folder:
        wire.download(version.topic, folder / "model", timeout_s)
        yield folder / "model"


@contextlib.contextmanager
def resumable_download(
    wire: BrokerConnection, version: ModelVersion, target: Path, timeout_s: float
) -> Iterator[Path]:
    """Download a version into a hidden directory next to `target`, and provide its file.

    If the download of a large version is interrupted, the directory stays and the next call resumes
    from it. Otherwise it is deleted on exit.

    Raises:
        UsageError: If `target` cannot be written, or another process is downloading to it.
        WaitTimeoutError: If the download makes no progress for `timeout_s` seconds.
        RoostError: If the data is corrupt, or there is not enough disk space.
    """
    resolved = target.resolve()
    folder = (
        resolved / ".roost-download"
        if resolved.is_dir()
        else resolved.with_name(f".{resolved.name}.download")
    )
    can_resume = version.size > INLINE_LIMIT
    try:
        folder.mkdir(exist_ok=True)
        with (folder / "lock").open("wb") as lock:
            if not try_lock(lock.fileno()):
                can_resume = True  # The directory belongs to that process.
                raise UsageError(f"another process is downloading to {target}; wait for it")
            partial = folder / version.sha256[:16]
            _prepare(partial, version.size)
            wire.download(version.topic, partial / "model", timeout_s, partials=partial / "parts")
            can_resume = False
            yield partial / "model"
    except OSError as error:
        raise UsageError(f"cannot write {target}: {error.strerror}") from error
    finally:
        if not can_resume:
            shutil.rmtree(folder, ignore_errors=True)


def _prepare(partial: Path, size: int) -> None:
    """Create a version's download directory, delete those of other versions, and check the disk."""
    for other in partial.parent.iterdir():
        if other != partial and other.is_dir():
            shutil.rmtree(other)
    partial.mkdir(exist_ok=True)
    (partial / "model").unlink(missing_ok=True)
    received = sum(file.stat().st_size for file in partial.rglob("*") if file.is_file())
    require_free_space(partial.parents[1], size - received, "save the model on another disk")


def names_directory(target: str | Path) -> bool:
    """Return whether a path is an existing directory or ends with a slash."""
    return os.fspath(target).endswith(("/", os.sep)) or Path(target).is_dir()
