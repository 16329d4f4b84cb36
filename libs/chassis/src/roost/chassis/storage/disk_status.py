"""The status of the disk that holds a server's state."""

import hashlib
import shlex
import shutil
import socket
from pathlib import Path
from typing import Final

from roost.chassis.clock import boot_id
from roost.chassis.storage.disk_faults import is_low_on_space
from roost.wire.service_messages import MAX_FAULT_CHARS, DiskStatus

_MB: Final = 1024 * 1024


def read_disk_status(folder: Path, write_error: str | None) -> DiskStatus:
    """Identify a state folder's disk, and report whether it is unwritable or nearly full.

    Args:
        folder: The server's state folder.
        write_error: The error that prevents the server from writing its state, or None.
    """
    device, symptom, cause = None, "cannot be written", write_error
    try:
        device, disk = folder.stat().st_dev, shutil.disk_usage(folder)
    except OSError as error:
        cause = cause or str(error)
    else:
        if cause is None and is_low_on_space(disk.free, disk.total):
            symptom, path = "is nearly full", shlex.quote(str(folder.absolute()))
            cause = f"{disk.free // _MB} of {disk.total // _MB} MB are free in {path}"
    machine = boot_id() or socket.gethostname()  # Containers share only the former.
    id_ = hashlib.sha256(f"{machine} {device}".encode()).hexdigest()[:16]
    if cause is None:
        return DiskStatus(id=id_)
    # A folder name may not be valid Unicode.
    cause = cause.encode(errors="replace").decode()[:MAX_FAULT_CHARS]
    return DiskStatus(id=id_, symptom=symptom, cause=cause)
