"""Mounting a simulated device's writable layer in the script's process, on Linux."""

import ctypes
import os
import runpy
import sys
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

_CAPABILITY_VERSION: Final = 0x2008_0522
_MNT_DETACH: Final = 2
_MOUNTED: list[str] = []


@cache
def load_mount_function(file: str) -> Callable[..., None]:
    """Load the proplet's overlay code by path, since this interpreter may lack its package."""
    function: Callable[..., None] = runpy.run_path(file)["mount_overlays"]
    return function


def mount_layer(job: Mapping[str, Any]) -> None:
    """Mount a job's overlays, instead of any that this process has mounted before."""
    folder, is_first = Path.cwd(), not _MOUNTED
    if not is_first:
        unmount_layer()
    mount = load_mount_function(job["mount_module"])
    mount(job["overlays"], job["passthrough"], volatile=True, unshare=is_first)
    _MOUNTED.extend(overlay[0] for overlay in job["overlays"])
    os.chdir(folder)  # Enter the overlay, which now covers it.
    _set_capabilities(are_effective=False)


def unmount_layer() -> None:
    """Unmount this process's overlays. The caller must enter its working directory again."""
    _set_capabilities(are_effective=True)
    while _MOUNTED:
        if ctypes.CDLL(None).umount2(os.fsencode(folder := _MOUNTED.pop()), _MNT_DETACH):
            raise OSError(f"cannot unmount the overlay of {folder}")


def _set_capabilities(*, are_effective: bool) -> None:
    """Switch the capabilities of a user namespace, which would override file permissions."""
    if sys.platform == "linux" and os.geteuid():
        header, sets = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION), (ctypes.c_uint32 * 6)()
        libc = ctypes.CDLL(None)
        libc.capget(header, sets)
        sets[0], sets[3] = (sets[1], sets[4]) if are_effective else (0, 0)
        libc.capset(header, sets)
