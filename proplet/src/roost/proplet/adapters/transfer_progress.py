"""Progress of long downloads and uploads, for the proplet's telemetry (TASK-244)."""

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from roost.wire.transfers import (
    MAX_REPORTED_TRANSFERS,
    TRANSFER_REPORT_INTERVAL_S,
    TransferDirection,
    TransferProgress,
)


@dataclass(slots=True)
class _Transfer:
    """A transfer's position, and the time and position from which its rate is measured."""

    done: int
    total: int
    measured_at: float
    measured_bytes: int
    is_reported: bool = False


@dataclass
class TransferMeter:
    """A meter of each task's current download and upload.

    Attributes:
        clock: Returns the time in seconds.
        current: The long transfers as of the last `measure`.
    """

    clock: Callable[[], float] = time.monotonic
    current: tuple[TransferProgress, ...] = ()
    _transfers: dict[tuple[str, TransferDirection], _Transfer] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def record(self, task_id: str, direction: TransferDirection, done: int, total: int) -> None:
        """Record that `done` of a file's `total` bytes have been transferred."""
        key = (task_id, direction)
        with self._lock:
            transfer = self._transfers.get(key)
            if transfer is None or transfer.total != total:
                transfer = self._transfers[key] = _Transfer(done, total, self.clock(), done)
            transfer.done = done
            if done >= total and not transfer.is_reported:
                del self._transfers[key]

    def abandon(self, task_id: str, direction: TransferDirection) -> None:
        """Stop reporting a transfer. A completed one is still reported once."""
        with self._lock:
            transfer = self._transfers.get((task_id, direction))
            if transfer is not None and transfer.done < transfer.total:
                del self._transfers[task_id, direction]

    def measure(self) -> bool:
        """Update `current`, and return whether it changed."""
        now, reports = self.clock(), []
        with self._lock:
            for (task_id, direction), transfer in list(self._transfers.items()):
                elapsed_s = now - transfer.measured_at
                if elapsed_s <= 0 or not (
                    transfer.is_reported or elapsed_s >= TRANSFER_REPORT_INTERVAL_S
                ):
                    continue
                reports.append(
                    TransferProgress(
                        task_id=task_id,
                        direction=direction,
                        bytes=transfer.done,
                        total=transfer.total,
                        rate=round(max(0, transfer.done - transfer.measured_bytes) / elapsed_s),
                    )
                )
                if transfer.done != transfer.measured_bytes:  # A slow piece spans several reports.
                    transfer.measured_at, transfer.measured_bytes = now, transfer.done
                transfer.is_reported = True
                if transfer.done >= transfer.total:
                    del self._transfers[task_id, direction]
        previous, self.current = self.current, tuple(reports[:MAX_REPORTED_TRANSFERS])
        return self.current != previous
