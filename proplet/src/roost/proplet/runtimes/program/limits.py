"""The memory and output limits of a program, which follow from the device unless they are set."""

import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.proplet.device_resources import total_memory_mb
from roost.proplet.guest.state_files import total_bytes
from roost.proplet.guest.untrusted_dirs import measure_directory
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.protocol.task.request import Limits

MIN_DEFAULT_MEMORY_MB: Final = 4096
"""The default memory limit on a smaller device, whose programs may rely on swap space."""
_MB: Final = 1024 * 1024
_PAUSE_FACTOR: Final = 200
"""The pause between measurements of a service's state, as a multiple of their duration."""


def memory_limit_mb(entry: ProgramEntry) -> int:
    """Return a program's memory limit in MiB: its owner's, or else the device's memory."""
    return entry.memory_mb or max(MIN_DEFAULT_MEMORY_MB, total_memory_mb())


@dataclass(frozen=True, slots=True)
class OutputLimit:
    """The size limit of a program's output directory.

    Attributes:
        max_mb: The limit in MiB.
        is_disk_space: Whether it is the device's free disk space, rather than the task's `out_mb`.
    """

    max_mb: int
    is_disk_space: bool = False

    @classmethod
    def for_task(cls, limits: Limits, disk_mb: int) -> "OutputLimit":
        """Return a task's limit on a device with `disk_mb` MiB of available disk space."""
        if limits.auto:
            return cls(max(limits.out_mb, disk_mb), is_disk_space=True)
        return cls(limits.out_mb)

    def find_excess(self, out: Path) -> str | None:
        """Return how an output directory exceeds its limits, or None if it does not."""
        usage = measure_directory(out)
        if usage.excess is None and usage.size > self.max_mb * _MB:
            return f"it holds more than {self.max_mb} MiB"
        return usage.excess

    def describe_excess(self, out: Path) -> str:
        """Return the error message for a program that exceeded this limit."""
        why = self.find_excess(out) or f"it held more than {self.max_mb} MiB"
        if self.is_disk_space and measure_directory(out).excess is None:
            return f"its output directory is full: {why}; free disk space on the device"
        return f"its output directory is full: {why} (out_mb)"


class StateLimit:
    """The size limit of a service's home directory, or else of the task's writable layer."""

    def __init__(self, run: RunRequest, layer: Path | None = None, layer_mb: int = 0) -> None:
        self._is_layer = layer is not None
        self._folder = layer or (None if run.state_mb is None else run.state)
        self._max_mb = layer_mb if layer else max(run.state_mb or 0, run.limits.out_mb)
        self._measure_at = 0.0

    def is_exceeded(self) -> bool:
        """Return whether the directory is too large. Between measurements, return False."""
        if self._folder is None or (started := time.monotonic()) < self._measure_at:
            return False
        size = total_bytes(self._folder)
        self._measure_at = started + _PAUSE_FACTOR * (time.monotonic() - started)
        return size > self._max_mb * _MB

    def describe_excess(self) -> str:
        """Return the error message for a task that exceeded this limit."""
        if self._is_layer:
            return (
                f"the files that it wrote exceed {self._max_mb} MiB; keep fewer checkpoints, or "
                "raise the device's ROOST_LAYERS_MB"
            )
        return (
            f"its HOME holds more than {self._max_mb} MiB; raise the task's out_mb or the device's "
            f"ROOST_KEEP_MB, or delete files in {self._folder}"
        )
