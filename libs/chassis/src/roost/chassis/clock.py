"""A monotonic service clock in Unix seconds, unaffected by changes to the wall clock.

Deadlines are times on this clock. It reads the wall clock once and then advances with
``CLOCK_BOOTTIME``, which keeps counting during suspend, until the machine reboots. The offset is
stored in the state folder, so a restarted process continues on the same clock. After a reboot the
clock is reset from the wall clock, but never to before the last saved time.
"""

import contextlib
import json
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, TypeAlias

from roost.chassis.wall_time import MIN_STEP_S, NO_STEPS, ClockSteps

Clock: TypeAlias = Callable[[], float]
"""A function that returns Unix seconds."""

CLOCK_FILE: Final = "clock.json"
SAVE_INTERVAL_S: Final = 600.0
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


def boot_time() -> float:
    """Return the seconds since boot, including time spent suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if sys.platform == "darwin":  # On macOS, ``time.monotonic`` stops during sleep.
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    return time.monotonic()


def boot_id() -> str:
    """Return an ID that is unique to this boot, or an empty string if there is none."""
    try:
        return _BOOT_ID.read_text(encoding="ascii").strip()
    except OSError:
        return ""  # Every process start is then treated as a reboot.


class SteadyClock:
    """A callable monotonic clock in Unix seconds, initialized from the wall clock."""

    def __init__(
        self,
        folder: Path,
        *,
        wall: Callable[[], float] = time.time,
        count: Callable[[], float] = boot_time,
        boot: Callable[[], str] = boot_id,
        not_before: float = 0.0,
    ) -> None:
        """Resume the clock from the offset that the last process saved; reset it after a reboot.

        Args:
            folder: The folder in which the offset is stored.
            wall: The wall clock.
            count: A counter of seconds that is monotonic within one boot.
            boot: Returns the boot ID.
            not_before: The time that the service's clock has reached on another machine.
        """
        self._path, self._count, self._boot = folder / CLOCK_FILE, count, boot()
        self._wall = wall
        saved_boot, offset, latest, self._steps = self._load()
        if saved_boot != self._boot or not self._boot:
            offset = max(wall(), latest) - count()
        self._offset = max(offset, not_before - count()) if not_before else offset
        self._remembered = -SAVE_INTERVAL_S
        self._compared_at = self()

    def __call__(self) -> float:
        """Return the current time in Unix seconds, saving it to disk periodically."""
        now = self._offset + self._count()
        if now - self._remembered >= SAVE_INTERVAL_S:
            self._remembered = now
            self._save(now)
        return now

    def steps(self) -> ClockSteps:
        """Compare this clock with the wall clock, and return the steps observed so far."""
        before, wall, now = self(), self._wall(), self()
        if now - before < MIN_STEP_S / 2:  # Otherwise the thread was suspended between readings.
            steps = self._steps.with_lead(self._compared_at, wall - now)
            self._compared_at = now
            if steps is not self._steps:
                self._steps = steps
                self._save(now)
        return self._steps

    def _load(self) -> tuple[str, float, float, ClockSteps]:
        try:
            saved = json.loads(self._path.read_text(encoding="utf-8"))
            boot, offset, latest = (
                str(saved["boot"]),
                float(saved["offset"]),
                float(saved["latest"]),
            )
            steps = tuple((float(since), float(lead_s)) for since, lead_s in saved.get("steps", ()))
        except (OSError, ValueError, KeyError, TypeError):
            return "", 0.0, 0.0, NO_STEPS  # First start, or the file was truncated by a power loss.
        return boot, offset, latest, ClockSteps(steps)

    def _save(self, now: float) -> None:
        content = json.dumps(
            {"boot": self._boot, "offset": self._offset, "latest": now, "steps": self._steps.steps}
        )
        temp_file = self._path.with_suffix(f".{os.getpid()}.part")
        # Best effort: if the disk is full, the last saved time is good enough.
        with contextlib.suppress(OSError):
            temp_file.write_text(content, encoding="utf-8")
            temp_file.replace(self._path)
