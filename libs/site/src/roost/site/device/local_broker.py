"""Storing the owner's declaration of a device's local broker (STREAM-020)."""

import os
import sys
from contextlib import suppress
from pathlib import Path

from roost.chassis.files import open_atomic
from roost.client.errors import UsageError
from roost.proplet.adapters.streams.local_broker_file import (
    LocalBrokerDeclaration,
    read_declaration,
)
from roost.proplet.core.data_grants import InvalidRulesError
from roost.site.device.decision_history import Setting, Settings, record_change
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.mount_rules import state_dir_of_rules_file

_KIND = "local-broker"


def read_settings(file: Path) -> Settings:
    """Return the declaration, for the history. Raise `UsageError` if the file is invalid."""
    try:
        return _describe_declaration(read_declaration(file))
    except InvalidRulesError as error:
        raise UsageError(str(error)) from error


def _describe_declaration(declaration: LocalBrokerDeclaration | None) -> Settings:
    if declaration is None:
        return {}
    values = declaration.model_dump(mode="json", exclude={"password"}, exclude_defaults=True)
    return {_KIND: Setting(_KIND, "set", declaration.url, values)}


def store_declaration(file: Path, declaration: LocalBrokerDeclaration | None) -> None:
    """Replace a declaration, or delete it for None. Only the proplet's user can read a password.

    Raises:
        UsageError: If the file cannot be written.
    """
    state = state_dir_of_rules_file(file)
    with lock_for_edit(file) as target:
        before: Settings = {_KIND: Setting(_KIND, "set", "(invalid file)", {})}
        with suppress(UsageError):  # This function also replaces an invalid declaration.
            before = read_settings(target)
        record_change(target, before, _describe_declaration(declaration))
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
