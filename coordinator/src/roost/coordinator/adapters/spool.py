"""Updates on disk: each a safetensors file, durable before its message is acknowledged.

Writing one and making it durable are two steps, so that a group of messages waits for the disk
once (``unsynced``, right before their commit). What a process left that ended in between is deleted
at the next start, and comes again.

``spool/{round_id}/{sender}.{nonce}``. The nonce makes every arrival's file its own, so dropping
a refused update can never touch an accepted one with the same bytes. What is still being fetched
is in ``spool/.working``, which no tidying touches.
"""

import contextlib
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from roost.chassis.files import Unsynced, mapped, write_whole
from roost.coordinator.core.participants import Arrival
from roost.coordinator.core.summed_updates import Summed
from roost.protocol.round.tensorfile import (
    UPDATE_DTYPES,
    Array,
    Buffer,
    Layout,
    read_layout,
    shapes_digest,
    view,
)
from roost.protocol.round.totals import as_differences, differences_header, read_total
from roost.protocol.round.update import Update, parse_update

_WORKING: Final = ".working"
_TOTAL: Final = "total"
# What rounds to infinity as IEEE 754 binary16: half a step above its largest number, 65,504.
_F16_OVERFLOWS: Final = 65_520.0
_NEVER_BEYOND: Final = (UPDATE_DTYPES["F16"], UPDATE_DTYPES["I8"])


def arrival(sender: str, name: str, update: Update, size: int) -> Arrival:
    """Return what the core judges of an update of so many bytes that lies in the spool."""
    tensors = update.shapes
    return Arrival(
        sender=sender,
        round_id=update.round_id,
        base_model_uri=update.base_model_uri,
        num_samples=update.num_samples,
        metrics=update.metrics,
        spool=name,
        shapes=shapes_digest(tensors),
        beyond_f16=tuple(_beyond_f16(update)),
        evaluation=update.base,
        tensors=tensors,
        columns=update.columns,
        size=size,
        not_finite=update.not_finite,
        is_private=update.is_private,
    )


def _beyond_f16(update: Update) -> Iterator[str]:
    for entry in update.layout.entries:
        # What is in steps is a difference, and ends at the border (UPDATE-012).
        if entry.dtype in _NEVER_BEYOND or not entry.size:
            continue
        if _size(view(update.file, entry)) >= _F16_OVERFLOWS:
            yield entry.name


def _size(numbers: Array) -> float:
    """Return the largest number, whatever its sign."""
    return max(float(numbers.max(initial=0)), -float(numbers.min(initial=0)))


def _latest(folder: Path) -> float:
    """Return the time of the newest file in a folder; an empty one's own."""
    return max((path.stat().st_mtime for path in folder.iterdir()), default=folder.stat().st_mtime)


def renew(folder: Path) -> None:
    """Make a folder, or make it empty."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)


class Spool:
    """The coordinator's folder of updates.

    Attributes:
        unsynced: Those that were written since the last commit.
    """

    def __init__(
        self, folder: Path, nonce: Callable[[], str], clock: Callable[[], float] = time.time
    ) -> None:
        """Use a folder.

        Args:
            folder: Created; what a killed process left half-done in it goes.
            nonce: Returns a text that no earlier arrival had.
            clock: The service's clock, as in the core's events.
        """
        self._folder, self._nonce, self._clock = folder, nonce, clock
        self._working = folder / _WORKING
        self.unsynced = Unsynced(folder)
        self._folders = threading.Lock()
        renew(self._working)

    def take_in(self, round_id: str, sender: str, payload: bytes | memoryview) -> Arrival:
        """Read an update, keep its tensors, and return what the core judges.

        Raises:
            roost.wire.refusal.Refused: it cannot be read, or holds NaN or infinity.
        """
        update = parse_update(payload)
        name = f"{round_id}/{sender}.{self._nonce()}"
        self._write(self._folder / name, update.file)
        return arrival(sender, name, update, len(payload))

    def take_in_total(self, round_id: str, payload: bytes | memoryview) -> Summed:
        """Keep the sum of all updates of a round, and return what the core judges.

        Raises:
            roost.wire.refusal.Refused: it cannot be read.
        """
        found = read_total(payload)
        name = f"{round_id}/{_TOTAL}.{self._nonce()}"
        self._write(self._folder / name, payload)
        return Summed(
            name,
            found.share,
            found.base_share,
            found.parameters,
            found.metrics,
            found.evaluation,
            len(payload),
            extension=found.extension,
        )

    def as_update(self, name: str, share: float, base: Layout) -> None:
        """Make of a total an update as all others: done again it changes nothing."""
        path = self._folder / name
        with mapped(path) as content:
            header = differences_header(base.entries)
            if content[: len(header)] == header:
                return
            update = as_differences(content, share, base.entries)
        write_whole(path, update, at=self._clock())

    def _write(self, path: Path, content: Buffer) -> None:
        """Write a file under its own name: nothing knows of it before it is synced."""
        with self._folders:  # one that is empty just now may be dropped
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
        at = self._clock()
        try:
            path.write_bytes(content)
            os.utime(path, (at, at))
        except OSError:
            # A full disk: it is tried again, and halves of files would not make room.
            path.unlink(missing_ok=True)
            raise
        self.unsynced.add(path)

    def take_in_file(self, round_id: str, sender: str, path: Path) -> Arrival:
        """Read an update that was fetched to a file; the file is mapped, not loaded."""
        with mapped(path) as view:
            return self.take_in(round_id, sender, view)

    def path(self, name: str) -> Path:
        """Return where an update lies."""
        return self._folder / name

    def furthest(self, names: Iterable[str]) -> str:
        """Say whose update has the largest number: a training that diverged is not always NaN."""
        found = {name: self._largest(name) for name in names}
        name = max(found, key=lambda each: found[each])
        who = name.partition("/")[2].rpartition(".")[0]
        return f"of the updates that of {who} has the largest number, {found[name]:.3g}"

    def _largest(self, name: str) -> float:
        with mapped(self._folder / name) as content:
            entries = read_layout(content, UPDATE_DTYPES).entries
            # Steps are no numbers of the model.
            sizes = [_size(view(content, e)) for e in entries if e.dtype != UPDATE_DTYPES["I8"]]
        return max(sizes, default=0.0)

    def temporary(self) -> Path:
        """Return a new path for a blob that is being fetched."""
        return self._working / self._nonce()

    def drop(self, names: Iterable[str]) -> None:
        """Delete refused updates, and folders that hold no other."""
        for name in names:
            path = self._folder / name
            path.unlink(missing_ok=True)
            # Others of its round may lie there, or it went before.
            with self._folders, contextlib.suppress(OSError):
                path.parent.rmdir()

    def tidy(
        self, rounds: Iterable[str], before: float, spools: Iterable[str] | None = None
    ) -> None:
        """Delete all updates but these and what is newer than ``before``.

        Args:
            rounds: Whose updates stay.
            before: Epoch seconds.
            spools: Which of those rounds' updates stay; None: all.
        """
        keep = {*rounds, _WORKING}
        for path in self._folder.iterdir():
            if path.name not in keep and _latest(path) < before:
                shutil.rmtree(path, ignore_errors=True)
        if spools is not None:
            self._drop_unknown(set(spools), before)

    def _drop_unknown(self, known: set[str], before: float) -> None:
        """Delete what a killed process wrote and never took in: its message came again."""
        for path in self._folder.glob("*/*"):
            name = str(path.relative_to(self._folder))
            is_ours = not name.startswith(f"{_WORKING}/")
            if is_ours and name not in known and path.stat().st_mtime < before:
                self.drop([name])
