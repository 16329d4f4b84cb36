"""One process at a time uses a state folder."""

import os
from pathlib import Path

from roost.chassis.disk_faults import is_temporary
from roost.chassis.errors import SettingUnusable, StateLocked
from roost.chassis.locks import try_lock


def lock_state(folder: Path) -> int:
    """Lock a state folder for this process and return the lock's file descriptor.

    Raises:
        SettingUnusable: there is no such folder, and it cannot be made; or it is somebody else's.
        StateLocked: another process holds it; the message names its pid.
    """
    try:
        folder.mkdir(parents=True, exist_ok=True)
        handle = os.open(folder / "lock", os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        if is_temporary(error):
            raise
        text = f"ROOST_STATE_DIR {folder}: {error.strerror} ({error.filename})"
        raise SettingUnusable(f"{text}; name a folder that this user may write to") from error
    if not try_lock(handle):
        pid = os.read(handle, 32).decode(errors="replace").strip() or "unknown"
        os.close(handle)
        raise StateLocked(
            f"{folder} is used by process {pid}: stop it, or choose another state folder"
        )
    os.ftruncate(handle, 0)
    os.write(handle, f"{os.getpid()}\n".encode())
    return handle
