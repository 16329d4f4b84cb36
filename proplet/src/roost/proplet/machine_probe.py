"""The probe of what this machine lets programs do: sandbox, overlays, file modes and SELinux."""

import stat
import sys
from functools import cache
from pathlib import Path
from typing import Final

from roost.chassis.compose import is_in_compose_container
from roost.proplet.file_modes import STATE_FIX, forced_mode, nearest_folder
from roost.proplet.runtimes.program.overlay_filesystem import overlay_problem
from roost.proplet.runtimes.program.sandbox import sandbox_unavailable_reason
from roost.protocol.task.presence import Machine

SELINUX_ADVICE: Final = (
    "Roost is untested under an enforcing SELinux policy; if its service does not start, install "
    "Roost in /opt/roost and enroll with sudo"
)
_SELINUX_ENFORCE: Final = Path("/sys/fs/selinux/enforce")


@cache
def probe_machine(state: Path) -> Machine:
    """Probe this machine for a proplet whose state folder is `state`, which need not exist.

    The limitations contain no path, because they are published.
    """
    sandbox, mode = sandbox_unavailable_reason(), forced_mode(state)
    overlays = overlay_problem(nearest_folder(state))
    limitations = {}
    if mode is not None:
        limitations["file_modes"] = (
            f"the state folder's file system gives every file the mode {mode:o}, as a Windows "
            "drive in WSL does, so passwords and keys are not private"
            f"{', and no program or project can run' if mode & stat.S_IWOTH else ''}; {STATE_FIX}"
        )
    # Compose's containers cannot install a sandbox; an approval there names the cause.
    if sandbox is not None and not is_in_compose_container():
        limitations["sandbox"] = (
            "programs and projects run without a sandbox, so code from the server needs the "
            f"owner's --no-sandbox, and can then change the original data: {sandbox}"
        )
    # Without a sandbox, a project uses the dataset's folder itself.
    if sandbox is None and overlays is not None:
        limitations["overlays"] = f"projects cannot write beside their data: {overlays}"
    return Machine(
        sandbox=sandbox is None,
        overlays=overlays is None,
        file_modes=mode is None,
        selinux=_selinux_mode(),
        limitations=limitations,
    )


def _selinux_mode() -> str | None:
    """Return `enforcing` or `permissive`, or None if SELinux is disabled."""
    if sys.platform != "linux":
        return None
    try:
        return "enforcing" if _SELINUX_ENFORCE.read_bytes().strip() == b"1" else "permissive"
    except OSError:
        return None
