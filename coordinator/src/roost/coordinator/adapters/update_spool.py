"""The update spool: one file per update, durable before its message is acknowledged.

Writing and syncing are separate steps, so a batch of messages waits for the disk only once
(``unsynced``, just before the commit). If the process exits in between, the files are deleted at
the next start and the messages are redelivered.

A file is a safetensors file, or a downloaded MessagePack update that embeds one (`locate_tensors`).
Files are named ``spool/{round_id}/{sender}.{nonce}``. The nonce gives each arrival its own file, so
deleting a rejected update never affects an accepted one with the same bytes. Downloads in progress
are in ``spool/.working``, which cleanup skips.
"""

import contextlib
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterable
from functools import lru_cache
from io import FileIO
from pathlib import Path
from typing import Final

from roost.chassis.files import PendingSyncs, map_readonly, open_atomic
from roost.chassis.objects.durable_files import LOCAL_FILES, DurableFiles
from roost.coordinator.adapters.page_cache import ColdFiles
from roost.coordinator.adapters.tensor_files import file_layout
from roost.coordinator.core.round.participants import ReceivedUpdate
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.protocol.round.formats.floats import max_magnitude
from roost.protocol.round.formats.non_trainable import declared_frozen
from roost.protocol.round.formats.secure_aggregation_total import (
    deltas_header,
    read_total,
    total_to_deltas,
)
from roost.protocol.round.formats.tensorfile import (
    UPDATE_DTYPES,
    Buffer,
    SafetensorsLayout,
    shapes_digest,
    view,
)
from roost.protocol.round.formats.update import Update, parse_update

_WORKING: Final = ".working"
_TOTAL: Final = "total"
# The smallest value that rounds to infinity in binary16: half a step above the maximum, 65,504.
_F16_OVERFLOWS: Final = 65_520.0
_BF16_OVERFLOWS: Final = (2 - 2.0**-8) * 2.0**127
_shapes_digest: Final = lru_cache(maxsize=1)(shapes_digest)  # A round's updates share their shapes.


def summarize_update(sender: str, name: str, update: Update, size: int) -> ReceivedUpdate:
    """Summarize a spooled update for validation by the core. `size` is its payload in bytes."""
    tensors = update.shapes
    return ReceivedUpdate(
        sender=sender,
        round_id=update.round_id,
        base_model_uri=update.base_model_uri,
        num_samples=update.num_samples,
        metrics=update.metrics,
        spool=name,
        shapes=_shapes_digest(tensors),
        beyond_f16=_tensors_reaching(update, _F16_OVERFLOWS),
        beyond_bf16=_tensors_reaching(update, _BF16_OVERFLOWS),
        evaluation=update.base,
        tensors=tensors,
        columns=update.columns,
        size=size,
        not_finite=update.not_finite,
        is_private=update.is_private,
        base_digest=update.base_digest,
        provenance=update.provenance,
        pooled=update.pooled,
    )


def _summarize_total(name: str, payload: bytes | memoryview) -> SecureSum:
    total = read_total(payload)
    return SecureSum(
        name,
        total.share,
        total.base_share,
        total.parameters,
        total.metrics,
        total.evaluation,
        len(payload),
        extension=total.extension,
        is_wide=total.is_wide,
    )


def _tensors_reaching(update: Update, magnitude: float) -> tuple[str, ...]:
    return tuple(name for name, largest in update.magnitudes.items() if largest >= magnitude)


def reset_directory(folder: Path) -> None:
    """Create a directory, or empty it if it exists."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)


class UpdateSpool:
    """The coordinator's directory of received updates.

    Attributes:
        unsynced: The files written since the last commit.
        cold_files: The updates and models that have been aggregated.
    """

    def __init__(
        self,
        folder: Path,
        nonce: Callable[[], str],
        clock: Callable[[], float] = time.time,
        files: DurableFiles = LOCAL_FILES,
    ) -> None:
        """Open or create the directory, and delete partial downloads left by a killed process.

        Args:
            folder: The directory.
            nonce: Returns a string that is unique across all arrivals.
            clock: The service's clock, the same as in the core's events.
            files: The storage of the spooled files.
        """
        self._folder, self._nonce, self._clock, self._files = folder, nonce, clock, files
        self._working = folder / _WORKING
        self.unsynced = PendingSyncs(folder)
        self.cold_files = ColdFiles()
        self._folders = threading.Lock()
        reset_directory(self._working)
        files.watch(self._working)

    def store_update(
        self, round_id: str, sender: str, payload: bytes | memoryview
    ) -> ReceivedUpdate:
        """Parse an update, spool its tensors, and return its summary for the core.

        Raises:
            roost.wire.refusal.RejectedError: If it is malformed or contains NaN or infinity.
        """
        update = parse_update(payload)
        name = f"{round_id}/{sender}.{self._nonce()}"
        self._write(self._folder / name, update.file)
        return summarize_update(sender, name, update, len(payload))

    def store_total(self, round_id: str, payload: bytes | memoryview) -> SecureSum:
        """Spool a round's secure aggregation total, and return its summary for the core.

        Raises:
            roost.wire.refusal.RejectedError: If it is malformed.
        """
        total = _summarize_total(f"{round_id}/{_TOTAL}.{self._nonce()}", payload)
        self._write(self._folder / total.spool, payload)
        return total

    def store_total_file(self, round_id: str, path: Path) -> SecureSum:
        """Move a downloaded total into the spool. See `store_total`."""
        with map_readonly(path) as content:
            total = _summarize_total(f"{round_id}/{_TOTAL}.{self._nonce()}", content)
        self._move(path, self._folder / total.spool)
        return total

    def store_file(self, round_id: str, kind: str, content: Buffer) -> str:
        """Spool another kind of file of a round, such as a checkpoint, and return its name."""
        name = f"{round_id}/{kind}.{self._nonce()}"
        self._write(self._folder / name, content)
        return name

    def convert_total_to_update(self, name: str, share: float, base: SafetensorsLayout) -> None:
        """Convert a spooled secure aggregation total into a regular delta update, in place.

        This is idempotent.
        """
        path = self._folder / name
        header = deltas_header(base.entries)
        with path.open("rb") as file:
            if file.read(len(header)) == header:
                return
        with open_atomic(path, at=self._clock()) as update, map_readonly(path) as content:
            update.writelines(
                total_to_deltas(content, share, base.entries, declared_frozen(base.metadata))
            )
        self._files.add(path)

    def _write(self, path: Path, content: Buffer) -> None:
        """Write a spool file directly to its final path, without a temporary file.

        Nothing refers to it until it is synced.
        """
        at = self._clock()
        try:
            with self._create(path) as file:
                written = file.write(content)
                while written < len(content):
                    written += file.write(memoryview(content)[written:])
            os.utime(path, (at, at))
        except OSError:
            # The disk is full. Remove the partial file to free its space for the retry.
            path.unlink(missing_ok=True)
            raise
        self.unsynced.add(path)
        self._files.add(path)

    def _create(self, path: Path) -> FileIO:
        """Open a new file for writing, and create its round's directory if necessary."""
        with self._folders:  # `drop` may remove the directory while it is empty.
            try:
                return FileIO(path, "w")
            except FileNotFoundError:
                path.parent.mkdir(parents=True, exist_ok=True)
                return FileIO(path, "w")

    def store_update_file(self, round_id: str, sender: str, path: Path) -> ReceivedUpdate:
        """Spool a downloaded update. A binary one is moved into the spool instead of copied.

        Raises:
            roost.wire.refusal.RejectedError: If it is malformed or contains NaN or infinity.
        """
        name = f"{round_id}/{sender}.{self._nonce()}"
        spooled = self._folder / name
        with map_readonly(path) as content:
            update = parse_update(content)
            summary = summarize_update(sender, name, update, len(content))
            if not isinstance(update.file, memoryview):  # It is not part of the downloaded file.
                self._write(spooled, update.file)
                return summary
            del update  # Its view would keep the mapping open.
        self._move(path, spooled)
        return summary

    def _move(self, path: Path, spooled: Path) -> None:
        at = self._clock()
        os.utime(path, (at, at))
        self._create(spooled).close()
        path.replace(spooled)
        self.unsynced.add(spooled)
        self._files.add(spooled)

    def path(self, name: str) -> Path:
        """Return the path of a spooled update."""
        return self._folder / name

    def fetch(self, names: Iterable[str]) -> None:
        """Make spooled updates available at their paths.

        Raises:
            roost.chassis.objects.durable_files.FileLostError: If the object store has lost one.
        """
        self._files.fetch(*map(self.path, names))

    def describe_largest_update(self, names: Iterable[str]) -> str:
        """Name the device whose update has the largest absolute value, to diagnose divergence.

        Divergence does not always give NaN.
        """
        largest = {name: self._largest(name) for name in names}
        name = max(largest, key=lambda key: largest[key])
        sender = name.partition("/")[2].rpartition(".")[0]
        return f"the update from {sender} has the largest value, {largest[name]:.3g}"

    def _largest(self, name: str) -> float:
        entries = file_layout(self._folder / name).entries
        with map_readonly(self._folder / name) as content:
            # I8 values are quantization steps, not parameter values.
            sizes = [
                max_magnitude(view(content, e)) for e in entries if e.dtype != UPDATE_DTYPES["I8"]
            ]
        return max(sizes, default=0.0)

    def temporary_path(self) -> Path:
        """Return a new path for a blob that is being fetched."""
        return self._working / self._nonce()

    def drop(self, names: Iterable[str]) -> None:
        """Delete rejected updates, and any round directories that become empty."""
        for name in names:
            path = self._folder / name
            self._files.delete(path)
            # The directory may hold other updates of the round, or may already be gone.
            with self._folders, contextlib.suppress(OSError):
                path.parent.rmdir()

    def clean_up(
        self, rounds: Iterable[str], before: float, spools: Iterable[str] | None = None
    ) -> None:
        """Delete all updates except those listed and those newer than ``before``.

        Args:
            rounds: The rounds whose updates are retained.
            before: The cutoff in epoch seconds.
            spools: The updates to retain within those rounds, or None to retain all.
        """
        keep = {*rounds, _WORKING}
        for path in self._files.children(self._folder):
            if path.name not in keep and self._newest_mtime(path) < before:
                self._files.delete_tree(path)
        if spools is not None:
            self._drop_unknown(set(spools), before)

    def _newest_mtime(self, folder: Path) -> float:
        """Return the modification time of a directory's newest file, or its own if it is empty."""
        paths = self._files.children(folder) or [folder]
        return max(self._files.status(path).mtime for path in paths)

    def _drop_unknown(self, known: set[str], before: float) -> None:
        """Delete spool files that a killed coordinator wrote but never recorded in its state.

        Their messages are redelivered.
        """
        for folder in self._files.children(self._folder):
            if folder == self._working or folder.is_file():
                continue
            for path in self._files.children(folder):
                name = f"{folder.name}/{path.name}"
                if name not in known and self._files.status(path).mtime < before:
                    self.drop([name])
