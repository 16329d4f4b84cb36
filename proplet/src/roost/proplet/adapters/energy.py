"""The energy of a run, on Linux devices that measure any.

A meter knows the whole device, or all its processors. A run gets the share of that which it had of
the device's processor seconds, so that runs side by side are not counted twice.
"""

import os
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from roost.proplet.guest import GuestOutcome
from roost.protocol.task.report import EnergyMeter

_MICRO: Final = 1e-6
_BUSY: Final = (1, 2, 3, 6, 7)
"""Columns of /proc/stat: user, nice, system, irq, softirq."""


class _Powercap:
    """Counters of microjoules, one for each processor package, which begin anew now and then."""

    kind: Final = EnergyMeter.POWERCAP

    def __init__(self, root: Path) -> None:
        # Zones within a package, the platform's and those below `intel-rapl-mmio` count it again.
        zones = sorted((root / "sys/class/powercap").glob("intel-rapl:*"))
        packages = [zone for zone in zones if _text(zone / "name").startswith("package")]
        if not packages:
            raise ValueError("no package has a counter")
        self._last = {zone: int(_text(zone / "energy_uj")) for zone in packages}

    def joules_since(self) -> float:
        """Return what was used since the last look."""
        used = 0
        for zone, before in self._last.items():
            now = self._last[zone] = int(_text(zone / "energy_uj"))
            used += now - before + (int(_text(zone / "max_energy_range_uj")) if now < before else 0)
        return used * _MICRO


class _Battery:
    """What batteries give while they discharge; their charge is told in steps too large for it."""

    kind: Final = EnergyMeter.BATTERY

    def __init__(self, root: Path, clock: Callable[[], float]) -> None:
        self._batteries = [
            each
            for each in sorted((root / "sys/class/power_supply").glob("*"))
            if _text(each / "type") == "Battery"
            and (not (each / "scope").exists() or _text(each / "scope") == "System")
        ]
        self._clock, self._at, self._watts = clock, clock(), self._watts_now()

    def joules_since(self) -> float:
        """Return what was used since the last look."""
        at, watts = self._at, self._watts
        self._at, self._watts = self._clock(), self._watts_now()
        return (watts + self._watts) / 2 * (self._at - at)

    def _watts_now(self) -> float:
        giving = [each for each in self._batteries if _text(each / "status") == "Discharging"]
        if not giving:
            raise ValueError("no battery discharges")
        return sum(map(_watts_of, giving))


@dataclass(frozen=True)
class Meter:
    """Measures runs.

    Attributes:
        root: Where ``proc`` and ``sys`` lie.
        clock: Seconds.
        period_s: Seconds between two looks during a run.
    """

    root: Path = Path("/")
    clock: Callable[[], float] = time.monotonic
    period_s: float = 1.0

    def measure(self, run: Callable[[], GuestOutcome]) -> GuestOutcome:
        """Carry a run out; its usage gets joules if they could be measured from start to end."""
        source = self._source()
        if source is None:
            return run()
        joules, busy_before = 0.0, self._busy_s()
        over = threading.Event()

        def watch() -> None:
            nonlocal joules
            used, is_over = 0.0, False
            try:
                while not is_over:
                    is_over = over.wait(self.period_s)
                    used += source.joules_since()
            except (OSError, ValueError):  # such as when the charger is plugged in
                return
            joules = used

        watcher = threading.Thread(target=watch, name="energy", daemon=True)
        watcher.start()
        try:
            ended = run()
        finally:
            over.set()
            watcher.join()
        cpu_s, busy_s = ended.usage.cpu_s, self._busy_s() - busy_before
        if not joules or not cpu_s:  # virtual machines have counters that stand still
            return ended
        told = {"joules": round(joules * cpu_s / max(cpu_s, busy_s), 4), "meter": source.kind}
        return replace(ended, usage=ended.usage.model_copy(update=told))

    def _source(self) -> _Powercap | _Battery | None:
        """Return what can be read now: a battery knows memory and GPU as well."""
        for find in (lambda: _Battery(self.root, self.clock), lambda: _Powercap(self.root)):
            try:
                return find()
            except (OSError, ValueError):
                continue
        return None

    def _busy_s(self) -> float:
        """Return the processor seconds of the whole device since its start."""
        if sys.platform == "win32":
            return 0.0
        try:
            with (self.root / "proc/stat").open() as lines:
                ticks = lines.readline().split()
        except OSError:
            return 0.0
        return sum(int(ticks[column]) for column in _BUSY) / os.sysconf("SC_CLK_TCK")


def _text(file: Path) -> str:
    return file.read_text(encoding="ascii").strip()


def _watts_of(battery: Path) -> float:
    """Some drivers tell power, others current and voltage; and some with a minus."""
    if (battery / "power_now").exists():
        return abs(int(_text(battery / "power_now"))) * _MICRO
    amperes, volts = (int(_text(battery / f"{n}_now")) * _MICRO for n in ("current", "voltage"))
    return abs(amperes * volts)
