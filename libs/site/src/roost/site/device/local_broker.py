"""Storing the owner's declaration of a device's local broker (STREAM-020)."""

import os
import sys
from pathlib import Path

from roost.chassis.files import open_atomic
from roost.client.errors import UsageError
from roost.proplet.adapters.streams.local_broker_file import LocalBrokerDeclaration
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.mount_rules import state_dir_of_rules_file


def store_declaration(file: Path, declaration: LocalBrokerDeclaration | None) -> None:
    """Replace a declaration, or delete it for None. Only the proplet's user can read a password.

    Raises:
        UsageError: If the file cannot be written.
    """
    state = state_dir_of_rules_file(file)
    with lock_for_edit(file) as target:
        try:
            if declaration is None:
                target.unlink(missing_ok=True)
                return
            is_secret = declaration.password is not None
            with open_atomic(target, mode=0o600 if is_secret else 0o644) as out:
                out.write(declaration.to_toml())
                if sys.platform != "win32" and is_secret and os.geteuid() == 0 and state.exists():
                    os.fchown(out.fileno(), state.stat().st_uid, -1)
        except OSError as error:
            raise UsageError(f"cannot write {file}: {error.strerror}") from error
