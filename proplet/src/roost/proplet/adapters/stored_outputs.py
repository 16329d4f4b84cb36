"""The large outputs that this proplet stores for their receivers, and which of them are unread."""

import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from roost.proplet.adapters.task_folders import AttemptFolder
from roost.proplet.adapters.transfer_progress import TransferMeter
from roost.proplet.core.events import UnreadOutputsChanged
from roost.wire.transfers import TransferDirection

READ_GRACE_S: Final = 10.0
"""How long a file counts as unread after its last byte was sent, since that may have been lost."""
MIN_STORED_BYTES: Final = 1024**3
"""The total size of stored outputs below which none is evicted, however full the disk is."""


@dataclass(slots=True)
class _Attempt:
    """An attempt with outputs that were published as blobs.

    Attributes:
        task_id: The task's id.
        size: The total size of the blobs in bytes.
        completed_at: When the last byte of each on-demand file was sent; None if it was not.
        authorize: Raises if the owner's current rules no longer let its outputs leave.
    """

    task_id: str
    size: int = 0
    completed_at: dict[str, float | None] = field(default_factory=dict)
    authorize: Callable[[], object] | None = None

    def is_unread(self, now: float) -> bool:
        return any(at is None or now < at + READ_GRACE_S for at in self.completed_at.values())


@dataclass
class StoredOutputs:
    """A thread-safe record of the attempts whose large outputs are on this device's disk.

    Attributes:
        clock: Returns the event time in seconds.
        post: Delivers an event to the core.
        meter: Receives the progress of uploads.
    """

    clock: Callable[[], float]
    post: Callable[[Any], None] = lambda _event: None
    meter: TransferMeter = field(default_factory=TransferMeter)
    _attempts: dict[AttemptFolder, _Attempt] = field(default_factory=dict)
    _announced: tuple[str, ...] = ()
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _announcing: threading.Lock = field(default_factory=threading.Lock)

    @property
    def has_unread(self) -> bool:
        """Whether a receiver still needs this proplet in order to read an output."""
        return bool(self._unread_tasks())

    def record_size(self, folder: AttemptFolder, task_id: str, size: int) -> None:
        """Record the total size in bytes of an attempt's blobs."""
        with self._lock:
            self._attempts.setdefault(folder, _Attempt(task_id)).size = size

    def begin_serving(
        self, folder: AttemptFolder, task_id: str, file: str, authorize: Callable[[], object]
    ) -> None:
        """Record that an output is offered on demand, and how to recheck that it may be."""
        with self._lock:
            attempt = self._attempts.setdefault(folder, _Attempt(task_id))
            attempt.completed_at[file], attempt.authorize = None, authorize
        self.announce()

    def record_progress(
        self, folder: AttemptFolder, file: str, done: int, total: int, *, is_public: bool
    ) -> None:
        """Record the position of an output's reader, which is reported only if `is_public`."""
        with self._lock:
            attempt = self._attempts.get(folder)
            if attempt is None or file not in attempt.completed_at:
                return
            attempt.completed_at[file] = self.clock() if done >= total else None
            if is_public:
                self.meter.record(attempt.task_id, TransferDirection.UPLOAD, done, total)

    def stop_serving(self, folder: AttemptFolder) -> bool:
        """Record that an attempt's outputs are no longer offered, and return whether any was."""
        with self._lock:
            attempt = self._attempts.get(folder)
            if attempt is None or attempt.authorize is None:
                return False
            attempt.completed_at, attempt.authorize = {}, None
            self.meter.abandon(attempt.task_id, TransferDirection.UPLOAD)
        self.announce()
        return True

    def forget(self, folder: AttemptFolder) -> None:
        """Record that an attempt's files are deleted."""
        self.stop_serving(folder)
        with self._lock:
            self._attempts.pop(folder, None)

    def served(self) -> list[tuple[AttemptFolder, Callable[[], object]]]:
        """Return the attempts with on-demand outputs, each with its authorization check."""
        with self._lock:
            attempts = self._attempts.items()
            return [(folder, item.authorize) for folder, item in attempts if item.authorize]

    def find_excess(self, free_bytes: int, keep: AttemptFolder) -> list[AttemptFolder]:
        """Return the attempts to evict so that stored outputs take no more space than is free.

        Unread outputs go last, and otherwise the oldest go first. `keep` is never evicted.
        """
        now, excess = self.clock(), []
        with self._lock:
            attempts = sorted(self._attempts.items(), key=lambda item: item[1].is_unread(now))
        stored_bytes = sum(attempt.size for _, attempt in attempts)
        for folder, attempt in attempts:
            if folder != keep and attempt.size and stored_bytes > max(MIN_STORED_BYTES, free_bytes):
                excess.append(folder)
                stored_bytes, free_bytes = stored_bytes - attempt.size, free_bytes + attempt.size
        return excess

    def announce(self) -> None:
        """Report the tasks with unread outputs to the core, if they changed."""
        with self._announcing:
            if (tasks := self._unread_tasks()) != self._announced:
                self._announced = tasks
                self.post(UnreadOutputsChanged(self.clock(), tasks))

    def _unread_tasks(self) -> tuple[str, ...]:
        now = self.clock()
        with self._lock:
            unread = (item.task_id for item in self._attempts.values() if item.is_unread(now))
            return tuple(dict.fromkeys(unread))
