"""The append-only history of an owner's decisions (OWNER-010 ff.).

Each folder with an owner's files has one history. Its entries are the differences between the
contents of those files, so a function that writes one cannot describe its change wrongly, and a
change made by hand is noticed.
"""

import getpass
import hashlib
import json
import os
import stat
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pydantic import BaseModel, ConfigDict
from roost.chassis.files import sync, sync_descriptor
from roost.client.errors import UsageError
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.history_redaction import redact

HISTORY_FILE_NAME: Final = ".decisions.jsonl"
MAX_NOTE_CHARS: Final = 2000
DAMAGED: Final = "damaged"
"""The action of an entry that stands for an unreadable line."""
_NOTE: Final = ContextVar[str | None]("note", default=None)


class Decision(BaseModel):
    """One entry of a history.

    Attributes:
        at: Its Unix time.
        kind: What it concerns, such as `project` or `terms`.
        action: What happened, such as `approved` or `removed`.
        subject: The name of the project, dataset, program or signer.
        digest: The digest of a project, or else of `details`.
        user: The local user who decided; None if the change was only found afterwards.
        note: That user's note, or None.
        details: What applies from now on.
        file: The name of the changed file; empty if the decision changed none.
        key: The subject's key in that file.
        state: A fingerprint of the subject's new state; None if the file no longer has it.
    """

    model_config = ConfigDict(frozen=True, defer_build=True, allow_inf_nan=False)

    at: float
    kind: str
    action: str
    subject: str
    digest: str | None = None
    user: str | None = None
    note: str | None = None
    details: str = ""
    file: str = ""
    key: str = ""
    state: str | None = None


@dataclass(frozen=True)
class Setting:
    """The state of one subject in an owner's file. The fields are those of `Decision`.

    Attributes:
        values: What the owner decided, without secrets. A difference makes a new entry.
        at: The Unix time that the file stores for the decision, or None.
        context: Facts for the reader, which are no part of the decision.
    """

    kind: str
    action: str
    subject: str
    values: Mapping[str, object]
    digest: str | None = None
    at: float | None = None
    context: Mapping[str, object] | None = None

    @property
    def state(self) -> str:
        """The fingerprint of the decision."""
        text = json.dumps([self.values, self.at], sort_keys=True, default=str)
        return hashlib.sha256(text.encode()).hexdigest()


Settings = Mapping[str, Setting]
"""The content of an owner's file, by a key for each subject."""


@contextmanager
def noting(note: str | None) -> Iterator[None]:
    """Attach a note to the decisions made in a block. None leaves an outer block's note in place.

    Raises:
        UsageError: If the note is too long.
    """
    if note and len(note) > MAX_NOTE_CHARS:
        raise UsageError(f"the note has {len(note)} characters; shorten it to {MAX_NOTE_CHARS}")
    token = _NOTE.set(note or _NOTE.get())
    try:
        yield
    finally:
        _NOTE.reset(token)


def history_file(file: Path) -> Path:
    """Return the history that covers an owner's file."""
    return (file.resolve() if file.is_symlink() else file).with_name(HISTORY_FILE_NAME)


def read_history(file: Path) -> list[Decision]:
    """Return the entries in the history that covers a file, including those of its neighbors.

    Raises:
        UsageError: If the history is unreadable.
    """
    path = history_file(file)
    try:
        lines = path.read_bytes().splitlines()
    except (FileNotFoundError, NotADirectoryError):
        return []
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror}{_sudo_hint(error)}") from error
    entries: list[Decision] = []
    for number, line in enumerate(lines, 1):
        try:
            entries.append(Decision.model_validate(json.loads(line)))
        except (ValueError, RecursionError):
            at = entries[-1].at if entries else 0.0
            details = f"line {number} of {path} is unreadable, as after a power loss"
            entries.append(
                Decision(at=at, kind="history", action=DAMAGED, subject="", details=details)
            )
    return entries


def find_unrecorded(file: Path, current: Settings) -> list[Decision]:
    """Return entries for what a file states and its history lacks, as after an edit by hand."""
    name = file.resolve().name
    last = {entry.key: entry for entry in read_history(file) if entry.file == name}
    modified_at = time.time()
    with suppress(OSError):
        modified_at = file.stat().st_mtime
    found = []
    for key in dict.fromkeys((*last, *current)):
        old, new = last.get(key), current.get(key)
        if new is not None and (old is None or old.state != new.state):
            at = max(new.at or modified_at, old.at if old else 0.0)
            found.append(_describe(name, key, new, at))
        elif new is None and old is not None and old.state is not None:
            at = max(modified_at, old.at)
            found.append(_describe_removal(old, at))
    return found


def store_unrecorded(file: Path, read: Callable[[Path], Settings]) -> None:
    """Store what a file states and its history lacks, if this user may, so that it stays known."""
    with suppress(UsageError):
        if find_unrecorded(file, read(file)):
            with lock_for_edit(file):
                _append(history_file(file), find_unrecorded(file, read(file)))


def record_change(file: Path, old: Settings, new: Settings) -> None:
    """Record how a file is about to change. The caller holds its lock, and writes it afterwards.

    Raises:
        UsageError: If the history cannot be written, so that the change must not be made.
    """
    name, now = file.resolve().name, time.time()
    changes = [
        _describe(name, key, new[key], now)
        if key in new
        else _describe_removal(_describe(name, key, old[key], now), now)
        for key in dict.fromkeys((*old, *new))
        if key not in old or key not in new or old[key].state != new[key].state
    ]
    if changes:
        _append(history_file(file), [*find_unrecorded(file, old), *map(_sign, changes)])


def record_event(file: Path, kind: str, action: str, subject: str, details: str) -> None:
    """Record a decision that changes no file, in the history of a file whose lock is held."""
    entry = Decision(at=time.time(), kind=kind, action=action, subject=subject, details=details)
    _append(history_file(file), [_sign(entry)])


def record_findings(file: Path, entries: Sequence[Decision]) -> None:
    """Record changes that were found afterwards, in the history of a file whose lock is held."""
    _append(history_file(file), entries)


def _describe(file: str, key: str, setting: Setting, at: float) -> Decision:
    facts = {**(setting.context or {}), **setting.values}
    return Decision(
        at=at,
        kind=setting.kind,
        action=setting.action,
        subject=setting.subject,
        digest=setting.digest or f"sha256:{setting.state}",
        details=json.dumps(redact(facts), ensure_ascii=False, default=str) if facts else "",
        file=file,
        key=key,
        state=setting.state,
    )


def _describe_removal(last: Decision, at: float) -> Decision:
    changes = {"at": at, "action": "removed", "details": ""}
    return last.model_copy(update=changes | dict.fromkeys(("user", "note", "state")))


def _sign(entry: Decision) -> Decision:
    return entry.model_copy(update={"user": _find_local_user(), "note": _NOTE.get()})


def _find_local_user() -> str:
    """Return the name of this process's user, and of the user who ran `sudo`."""
    if sys.platform == "win32":
        return getpass.getuser()
    import pwd  # noqa: PLC0415 - not on Windows

    name = f"uid {os.geteuid()}"
    with suppress(KeyError):
        name = pwd.getpwuid(os.geteuid()).pw_name
    caller = os.environ.get("SUDO_USER")
    return f"{caller} (as {name})" if caller and caller != name else name


def _append(path: Path, entries: Sequence[Decision]) -> None:
    flags = os.O_RDWR | os.O_APPEND | os.O_CREAT
    flags |= getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_BINARY", 0)
    try:
        with open(os.open(path, flags, 0o600), "a+b") as out:  # noqa: PTH123 - a descriptor
            if size := out.seek(0, os.SEEK_END):
                out.seek(size - 1)
                out.write(b"" if out.read(1) == b"\n" else b"\n")  # End a torn line.
            else:
                _share_like_folder(out.fileno(), path.parent)
            out.writelines(_encode(entries))
            out.flush()
            sync_descriptor(out.fileno())
        if not size:
            sync(path.parent)
    except OSError as error:
        raise UsageError(
            f"cannot record the decision in {path}: {error.strerror}, so nothing was changed"
            f"{_sudo_hint(error)}"
        ) from error


def _encode(entries: Iterable[Decision]) -> Iterator[bytes]:
    for entry in entries:  # `json` also escapes the lone surrogates of undecodable arguments.
        yield json.dumps(entry.model_dump(exclude_defaults=True)).encode() + b"\n"


def _share_like_folder(descriptor: int, folder: Path) -> None:
    """Open a new history to the owner and group that may replace the files beside it."""
    if sys.platform != "win32":
        status = folder.stat()
        with suppress(OSError):
            os.fchown(descriptor, status.st_uid if os.geteuid() == 0 else -1, status.st_gid)
            if status.st_mode & stat.S_IWGRP:
                os.fchmod(descriptor, 0o660)


def _sudo_hint(error: OSError) -> str:
    return "; run this as the file's owner, or with sudo" * isinstance(error, PermissionError)
