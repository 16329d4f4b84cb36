"""Which right a program lacked, told by what it said last.

By hand the same command works, so its own words ("Read-only file system") mislead: the cure is an
option of `roost program allow`.
"""

import errno
import os
import shlex
from typing import Final

from roost.proplet.runtimes.program.entries import Entry

_ROOT: Final = "/"
#: Of this device's own services as of others, and as the resolver, curl and ssh say it.
_NO_NETWORK: Final = (
    os.strerror(errno.ECONNREFUSED),
    os.strerror(errno.ENETUNREACH),
    "name resolution",
    "Name or service not known",
    "Could not resolve host",
    "Failed to connect to",
)
#: As coreutils, dash and busybox say it: folders that a program does not see are missing for it.
_NEW_FILE: Final = ("cannot create", "can't create", "cannot touch")
_NO_FOLDER: Final = (os.strerror(errno.ENOENT), "nonexistent")


def missing_right(said: str, entry: Entry, *, shut_in: bool, own_user: bool) -> str | None:
    """Return what the owner did not allow and how to allow it; None: nothing points to that.

    Args:
        said: The last line that the program wrote to standard error.
        entry: What its owner allows it.
        shut_in: Whether it runs in a sandbox.
        own_user: Whether it runs as a user that nobody named.
    """
    if shut_in:
        if _wrote_in_vain(said) and not _may_write_there(said, entry):
            return _write(own_user=own_user)
        if not entry.network and any(each in said for each in _NO_NETWORK):
            return "it reaches the network only if `roost program allow` has --network"
        if os.strerror(errno.ENOENT) in said and "/dev/" in said:
            return _device(said, entry)
        if os.strerror(errno.ENOENT) in said and _ROOT not in {entry.folder, *entry.read}:
            # Whether the file is there is not looked up: that would tell of files it may not see.
            return (
                "if it is there: a program sees its folder, and what `roost program allow` names "
                "with --read"
            )
    return _denied(entry, own_user=own_user) if os.strerror(errno.EACCES) in said else None


def _denied(entry: Entry, *, own_user: bool) -> str | None:
    if not os.access(entry.command[0], os.X_OK):
        return f"`chmod +x {shlex.quote(entry.command[0])}` lets that file be run"
    if own_user:
        return "it runs as a user of its own unless `roost program allow` names one with --user"
    return None


def _device(said: str, entry: Entry) -> str:
    if any(each in said for each in entry.devices if each.startswith("/dev/")):
        return "its owner allows that device, and it is not there: is it plugged in?"
    return "it uses only devices that `roost program allow` names with --device"


def _wrote_in_vain(said: str) -> bool:
    created = any(each in said for each in _NEW_FILE) and any(each in said for each in _NO_FOLDER)
    return created or os.strerror(errno.EROFS) in said


def _may_write_there(said: str, entry: Entry) -> bool:
    """Tell whether the owner allowed it: then the disk is read-only, or gone."""
    return _ROOT in entry.write or any(path in said for path in entry.write)


def _write(*, own_user: bool) -> str:
    if own_user:  # both at once: else the next run would fail for want of the other
        return (
            "it may change files only if `roost program allow` names their owner with --user, "
            "and them with --write"
        )
    return "it may change only what `roost program allow` names with --write"
