"""Diagnosis of the permission that a program lacked, based on its last error line.

The same command works when run by hand, so its own error ("Read-only file system") is misleading.
The fix is an option of `roost program allow`.
"""

import errno
import os
import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.proplet.runtimes.program.config import ProgramEntry, ProjectEntry

_ROOT: Final = "/"
_NO_NETWORK: Final = (
    os.strerror(errno.ECONNREFUSED),
    os.strerror(errno.ENETUNREACH),
    "name resolution",
    "Name or service not known",
    "Could not resolve host",
    "Failed to connect to",
)
"""Errors for unreachable local and remote services, including those of DNS, curl and ssh."""
_HUB_OFFLINE: Final = re.compile(
    r"find them in the cached files|HF_HUB_OFFLINE|LocalEntryNotFound|OfflineModeIsEnabled"
)
_NEW_FILE: Final = ("cannot create", "can't create", "cannot touch")
"""Errors from coreutils, dash and busybox. Directories outside the sandbox appear to be missing."""
_READ_ONLY_DATABASE: Final = "readonly database"
_NO_FOLDER: Final = (os.strerror(errno.ENOENT), "nonexistent")
_NOT_OPENED: Final = re.compile(r'FileNotFoundError: No such file or directory: "?([^"\0]+)')
"""The error of safetensors, whatever kept it from opening a file. Python's own has an errno."""


@dataclass(frozen=True, slots=True)
class ProjectSetup:
    """The resources that a device gave a project's task.

    Attributes:
        read_only: For each dataset without a writable view, the cause and the owner's fix.
        models: The names of the base models that the project lists.
    """

    read_only: Mapping[str, str] = field(default_factory=dict)
    models: tuple[str, ...] = ()


NO_SETUP: Final = ProjectSetup()


def permission_hint(
    error_line: str,
    entry: ProgramEntry,
    *,
    sandboxed: bool,
    own_user: bool,
    setup: ProjectSetup = NO_SETUP,
) -> str | None:
    """Return a hint on the missing permission and how to grant it, or None if none fits.

    Args:
        error_line: The last line that the program wrote to standard error.
        entry: The approved program.
        sandboxed: Whether it runs in a sandbox.
        own_user: Whether it runs as an automatically assigned user.
        setup: For a project, its datasets and base models.
    """
    if isinstance(entry, ProjectEntry):
        return (
            _download_hint(error_line, entry, setup.models)
            or _read_only_hint(error_line, setup.read_only)
            or _project_hint(error_line, entry, sandboxed=sandboxed)
        )
    return _program_hint(error_line, entry, sandboxed=sandboxed, own_user=own_user)


def _program_hint(
    error_line: str, entry: ProgramEntry, *, sandboxed: bool, own_user: bool
) -> str | None:
    if own_user and _may_be_unreadable(error_line, entry):
        return (
            "if the file exists, the program's dedicated user cannot read it; run `chmod a+r` on "
            "it, or `roost program allow` with --user"
        )
    if sandboxed:
        if _is_write_error(error_line) and not _may_write_there(error_line, entry):
            return _write_hint(own_user=own_user)
        if not entry.network and any(phrase in error_line for phrase in _NO_NETWORK):
            return "to give it network access, run `roost program allow` with --network"
        if os.strerror(errno.ENOENT) in error_line and "/dev/" in error_line:
            return _device_hint(error_line, entry)
        if os.strerror(errno.ENOENT) in error_line and _ROOT not in {entry.folder, *entry.read}:
            # Do not check whether the file exists: that would reveal files outside the sandbox.
            return (
                "if the file exists, it may be outside the sandbox; to expose it, run "
                "`roost program allow` with --read"
            )
    return (
        _denied_hint(entry, own_user=own_user) if os.strerror(errno.EACCES) in error_line else None
    )


def _download_hint(error_line: str, entry: ProjectEntry, models: tuple[str, ...]) -> str | None:
    if entry.network and "Proxy Authentication Required" in error_line:
        return "the owner can grant the proxy's login with `roost program approve --proxy-password`"
    return hub_hint(error_line, models)


def hub_hint(error_line: str, models: tuple[str, ...]) -> str | None:
    """Return a hint if a project that lists `models` failed to reach Hugging Face, else None."""
    if not _HUB_OFFLINE.search(error_line):
        return None
    if models:
        return (
            "remove any `cache_dir` or `local_dir` argument, since the device has "
            f"{', '.join(models)} only in the default cache; list any other model or revision "
            "under `models` in [tool.roost]"
        )
    return 'to send a Hugging Face model, list it under [tool.roost]: models = ["ORG/MODEL"]'


def _read_only_hint(error_line: str, read_only: Mapping[str, str]) -> str | None:
    """Return a hint if a write failed in a read-only dataset, or at a path that is not shown."""
    if _is_write_error(error_line) or _READ_ONLY_DATABASE in error_line:
        for name, cause in read_only.items():
            if "/" not in error_line or re.search(rf"/data/{re.escape(name)}(?![\w-])", error_line):
                return (
                    f"the dataset '{name}' is read-only on this device: {cause}. Otherwise, write "
                    "to the working directory instead"
                )
    return None


def _project_hint(error_line: str, entry: ProjectEntry, *, sandboxed: bool) -> str | None:
    """Return a hint for a project, to which the options of `roost program allow` do not apply."""
    if _is_write_error(error_line):
        return "a project can always write to its working directory, HOME and /tmp"
    if os.strerror(errno.EACCES) in error_line:
        return "the project's user must be able to read the data, and cannot overwrite its files"
    if sandboxed and not entry.network and any(phrase in error_line for phrase in _NO_NETWORK):
        return "to request network access, set `network = true` under [tool.roost]"
    if sandboxed and os.strerror(errno.ENOENT) in error_line:
        return (
            "a project sees only its packed files, and the dataset that `data_folder` returns. "
            "An owner offers files as they are with `roost data add FOLDER`"
        )
    return None


def _may_be_unreadable(error_line: str, entry: ProgramEntry) -> bool:
    """Return whether a file in an allowed path could not be opened, for an unknown reason."""
    match = _NOT_OPENED.search(error_line)
    if match is None:
        return False
    file = Path(os.path.realpath(Path(entry.folder, match[1])))
    allowed = (entry.folder, *entry.read, *entry.overlay, *entry.write)
    return any(file.is_relative_to(os.path.realpath(path)) for path in allowed)


def _denied_hint(entry: ProgramEntry, *, own_user: bool) -> str | None:
    if not os.access(entry.command[0], os.X_OK):
        return f"`chmod +x {shlex.quote(entry.command[0])}` makes the file executable"
    if own_user:
        return "it runs as a dedicated user; to change that, run `roost program allow` with --user"
    return None


def _device_hint(error_line: str, entry: ProgramEntry) -> str:
    if any(device in error_line for device in entry.devices if device.startswith("/dev/")):
        return "that device is allowed but does not exist; is it plugged in?"
    return "to let it use a device, run `roost program allow` with --device"


def _is_write_error(error_line: str) -> bool:
    created = any(phrase in error_line for phrase in _NEW_FILE) and any(
        phrase in error_line for phrase in _NO_FOLDER
    )
    return created or os.strerror(errno.EROFS) in error_line


def _may_write_there(error_line: str, entry: ProgramEntry) -> bool:
    """Return whether the path is approved for writing, so the disk is read-only or missing."""
    return _ROOT in entry.write or any(path in error_line for path in entry.write)


def _write_hint(*, own_user: bool) -> str:
    if own_user:  # name both options, or the next run would fail for lack of the other
        return (
            "to let it modify files, run `roost program allow` with --user for their owner "
            "and --write for their paths"
        )
    return "to let it modify files, run `roost program allow` with --write"
