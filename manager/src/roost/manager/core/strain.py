"""What a device's telemetry says against giving it a task that another one could run."""

from enum import IntEnum
from typing import Final

from roost.protocol.task.presence import Telemetry

EMPTY_BATTERY: Final = 10.0
LITTLE_MEMORY_MB: Final = 64


class Strain(IntEnum):
    """Devices with less of it are chosen first."""

    NONE = 0
    SOME = 1
    """It runs on its battery, or is warm."""
    MUCH = 2
    """It is throttled by heat, has hardly any memory left, or tells of trouble."""


def strain_of(feels: Telemetry) -> Strain:
    """Return how much speaks against a device; what it does not tell does not."""
    is_short = feels.memory_free_mb is not None and feels.memory_free_mb < LITTLE_MEMORY_MB
    if is_short or feels.trouble or feels.thermal in ("serious", "critical"):
        return Strain.MUCH
    return Strain.SOME if _on_battery(feels) or feels.thermal == "fair" else Strain.NONE


def why_resting(feels: Telemetry) -> str | None:
    """Say in a few words why a device gets no task that others could take; None: it does."""
    if feels.readiness is not None and not feels.rests:
        return None  # it has judged battery and heat itself
    if feels.thermal == "critical":
        return "too hot"
    if _on_battery(feels) and feels.battery is not None and feels.battery < EMPTY_BATTERY:
        return f"battery below {EMPTY_BATTERY:g}%"
    if not feels.rests:
        return None
    return "not on its charger" if feels.on_power is False else "it says so"


def _on_battery(feels: Telemetry) -> bool:
    """A board without a battery may have a socket for a charger that it does not use."""
    return feels.battery is not None and feels.on_power is False
