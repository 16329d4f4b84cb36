"""What a device has and how it does: on Linux by ``/proc`` and ``/sys``, elsewhere by psutil."""

import os
import platform
import shutil
import sys
import sysconfig
from importlib.metadata import version
from pathlib import Path
from typing import Final

from roost.proplet import cgroup
from roost.proplet.feelings import feelings
from roost.protocol.task.presence import Resources, Telemetry, normalize_arch
from roost.protocol.task.release import PYTHON
from roost.protocol.task.runtimes import WASM

_MB: Final = 1024 * 1024
_TEXT_CHARS: Final = 4096
_GPUS: Final = ("nvidia[0-9]*", "nvgpu", "nvhost-gpu", "kfd", "dxg")
"""Of NVIDIA, its Jetsons, AMD's ROCm, and Linux under Windows."""


def resources(root: Path = Path("/")) -> Resources:
    """Return processors and memory that this process may use, and the architecture.

    Args:
        root: Where ``proc`` and ``sys`` lie.
    """
    if sys.platform == "linux":
        memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    else:
        import psutil  # noqa: PLC0415 - not installed on Linux

        memory = psutil.virtual_memory().total
    return Resources(
        cpus=cgroup.processors(root),
        memory_mb=max(1, min(memory, cgroup.memory_limit(root) or memory) // _MB),
        arch=normalize_arch(platform.machine()),
        gpu=_has_gpu(root) or None,
    )


def _has_gpu(root: Path) -> bool:
    """Tell whether there is one to compute with; nearly every board has one for its screen."""
    if sys.platform == "linux":
        return any(any((root / "dev").glob(each)) for each in _GPUS)
    is_apples = sys.platform == "darwin" and platform.machine() == "arm64"
    return is_apples or shutil.which("nvidia-smi") is not None


def runtimes() -> tuple[str, ...]:
    """Return what runs guests here, by name and version, and what guests may expect."""
    return ("wasi-preview1", f"wasmtime-{version('wasmtime')}", WASM)


def own_python() -> str:
    """Return the version of Python that runs Roost here, as presences name it."""
    return f"{PYTHON}{sysconfig.get_python_version()}"


def on_battery() -> bool:
    """Tell whether this device runs on a battery now."""
    felt = _feelings(Path("/"))
    return felt["battery"] is not None and felt["on_power"] is False


def _feelings(root: Path) -> dict[str, float | str | None]:
    if sys.platform == "linux":
        return feelings(root)
    import psutil  # noqa: PLC0415 - not installed on Linux

    battery = psutil.sensors_battery()
    return {
        "load": os.getloadavg()[0] if hasattr(os, "getloadavg") else None,
        "memory_free_mb": psutil.virtual_memory().available // _MB,
        "battery": None if battery is None else min(100.0, max(0.0, battery.percent)),
        "on_power": None if battery is None else battery.power_plugged,
    }


def telemetry(
    running: int, root: Path = Path("/"), *, trouble: str | None = None, rests: bool = False
) -> Telemetry:
    """Sample the device.

    Args:
        running: Tasks that run now.
        root: Where ``proc`` and ``sys`` lie.
        trouble: What keeps the proplet from its work.
        rests: Whether it begins nothing now.
    """
    return Telemetry(
        **_feelings(root),  # type: ignore[arg-type] # by name, as the message has them
        running=running,
        readiness="standby" if rests else None,
        trouble=None if trouble is None else trouble[:_TEXT_CHARS],
    )
