"""The environment and the driver that a program needs to use its owner's GPUs."""

import os
from pathlib import Path
from typing import Final

from roost.proplet.runtimes.program.config import GPU, ProgramEntry

GPU_VARIABLES: Final = (
    "CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES",
    "GPU_DEVICE_ORDINAL", "HSA_OVERRIDE_GFX_VERSION", "LD_LIBRARY_PATH",
)  # fmt: skip
_NVIDIA_DRIVER: Final = Path("/proc/driver/nvidia/version")
_NVIDIA_UVM: Final = Path("/dev/nvidia-uvm")
_JETSON: Final = Path("/dev/nvmap")


def gpu_environment(entry: ProgramEntry) -> dict[str, str]:
    """Return the proplet's variables that select GPUs and libraries, if a program may use them."""
    names = GPU_VARIABLES if GPU in entry.devices else ()
    return {name: os.environ[name] for name in names if name in os.environ}


def find_driver_problem(entry: ProgramEntry) -> str | None:
    """Return why a program cannot start CUDA in the sandbox, with the fix, or None.

    CUDA loads its kernel module on first use through a setuid program, which the sandbox blocks.
    """
    needs_uvm = GPU in entry.devices and _NVIDIA_DRIVER.exists() and not _JETSON.exists()
    if entry.unconfined or not needs_uvm or _NVIDIA_UVM.exists():
        return None
    return (
        f"{_NVIDIA_UVM} is missing, so CUDA is unavailable in the sandbox and a script may fall "
        "back to the CPU. Run `nvidia-modprobe -u -c=0` after each boot"
    )
