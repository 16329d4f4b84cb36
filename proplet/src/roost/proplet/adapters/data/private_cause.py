"""The cause of a failure that only the device's owner may see (GUEST-118)."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.proplet.guest.untrusted_dirs import open_regular_file
from roost.protocol.task.owner_policy import PRIVATE_CAUSE_FILE

MAX_CAUSE_BYTES: Final = 4096


def take_private_cause(out: Path) -> str:
    """Return and delete the cause that a failed program wrote; empty if it wrote none."""
    content = b""
    with suppress(OSError):
        if (handle := open_regular_file(out, PRIVATE_CAUSE_FILE)) is not None:
            with os.fdopen(handle, "rb") as file:
                content = file.read(MAX_CAUSE_BYTES)
            (out / PRIVATE_CAUSE_FILE).unlink()
    return content.decode(errors="replace").strip()
