"""Device resources and telemetry, from ``/proc`` and ``/sys`` on Linux and psutil elsewhere."""

import os
import platform
import shutil
import sys
import sysconfig
from importlib.metadata import version
from pathlib import Path
from typing import Final

from roost.proplet import cgroup
from roost.proplet.device_resources import total_memory_mb
from roost.proplet.host_stats import read_host_stats
from roost.protocol.task.presence import Resources, Telemetry, normalize_arch
from roost.protocol.task.release import PYTHON
from roost.protocol.task.runtimes import COMPONENTS, GUEST_OPTIONS, WASM

_MB: Final = 1024 * 1024
_MAX_TROUBLE_CHARS: Final = 4096
_GPUS: Final = ("nvidia[0-9]*", "nvgpu", "nvhost-gpu", "kfd", "dxg")
"""GPU device files for NVIDIA, NVIDIA Jetson, AMD ROCm and WSL."""


def detect_resources(root: Path = Path("/")) -> Resources:
    """Return the CPUs and memory available to this process, the architecture and GPU presence.

    Args:
        root: The directory that contains ``proc`` and ``sys``.
    """
    return Resources(
        cpus=cgroup.cpu_count(root),
        memory_mb=total_memory_mb(root),
        arch=normalize_arch(platform.machine()),
        gpu=_has_gpu(root) or None,
    )


def _has_gpu(root: Path) -> bool:
    """Return whether the device has a GPU for computing, rather than only for its display."""
    if sys.platform == "linux":
        return any(any((root / "dev").glob(pattern)) for pattern in _GPUS)
    is_apple_silicon = sys.platform == "darwin" and platform.machine() == "arm64"
    return is_apple_silicon or shutil.which("nvidia-smi") is not None


def runtimes() -> tuple[str, ...]:
    """Return the supported WASI versions, the Wasmtime version and the Wasm capability."""
    return ("wasi-preview1", COMPONENTS, f"wasmtime-{version('wasmtime')}", WASM, GUEST_OPTIONS)


def python_version() -> str:
    """Return this interpreter's Python version in the format used by presence messages."""
    return f"{PYTHON}{sysconfig.get_python_version()}"


def on_battery() -> bool:
    """Return whether this device is currently running on battery power."""
    stats = _host_stats(Path("/"))
    return stats["battery"] is not None and stats["on_power"] is False


def _host_stats(root: Path) -> dict[str, float | str | None]:
    if sys.platform == "linux":
        return read_host_stats(root)
    import psutil  # noqa: PLC0415 - not installed on Linux

    battery = psutil.sensors_battery()
    return {
        "load": os.getloadavg()[0] if hasattr(os, "getloadavg") else None,
        "memory_free_mb": psutil.virtual_memory().available // _MB,
        "battery": None if battery is None else min(100.0, max(0.0, battery.percent)),
        "on_power": None if battery is None else battery.power_plugged,
    }


def sample_telemetry(
    running: int, root: Path = Path("/"), *, trouble: str | None = None, paused: bool = False
) -> Telemetry:
    """Take a telemetry sample.

    Args:
        running: The number of running tasks.
        root: The directory that contains ``proc`` and ``sys``.
        trouble: The fault that prevents the proplet from working, if any.
        paused: Whether new tasks are paused.
    """
    return Telemetry(
        **_host_stats(root),  # type: ignore[arg-type] # the keys match the message's fields
        running=running,
        readiness="standby" if paused else None,
        trouble=None if trouble is None else trouble[:_MAX_TROUBLE_CHARS],
    )
