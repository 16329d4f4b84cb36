"""Files that hold secrets: whole or not at all, and readable by their owner alone."""

import os
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from roost.chassis.files import write_together

_OWNER_ONLY = 0o600
_OWNER_FOLDER = 0o700
_PASSABLE_FOLDER = 0o711


def is_root() -> bool:
    """Whether this process runs as root, who can give files to others."""
    return sys.platform != "win32" and os.geteuid() == 0


def write_private(file: Path, content: bytes | str, *, owner: str | None = None) -> None:
    """Replace a file; readers see the old or the new one, whole.

    Args:
        file: Where it goes; only its owner may read it.
        content: What it holds.
        owner: Who shall own it, with the group of that user; None leaves it with who writes.
    """
    data = content.encode() if isinstance(content, str) else content
    write_pair({file: data}, owner=owner)


def write_pair(files: Mapping[Path, bytes], *, owner: str | None = None) -> None:
    """Replace a certificate and its key, or other files of which each is useless without the rest.

    On a full disk all of them stay as they were.

    Args:
        files: What each shall hold; only its owner may read it.
        owner: As for `write_private`.
    """
    write_together(files, mode=_OWNER_ONLY, owner=owner)
    give(files, owner)


def give(files: Iterable[Path], owner: str | None) -> None:
    """Let files that are there belong to a user; None leaves them as they are."""
    if owner is not None:
        # Mosquitto wants its own group as well: it warns of another, and will refuse the file.
        for file in filter(Path.exists, files):
            shutil.chown(file, owner, _group_of(owner))


def private_folder(folder: Path, *, owner: str | None = None, passable: bool = False) -> Path:
    """Make a folder that only its owner may look into; one that is there keeps what is in it.

    Args:
        folder: Where.
        owner: Who shall own it; None leaves it with who makes it.
        passable: Whether others may get to what is theirs in it.
    """
    folder.mkdir(parents=True, exist_ok=True)
    folder.chmod(_PASSABLE_FOLDER if passable else _OWNER_FOLDER)
    if owner is not None:
        shutil.chown(folder, owner, _group_of(owner))
    return folder


def _group_of(user: str) -> int:
    if sys.platform == "win32":
        raise LookupError(f"Windows has no group of the user {user}")
    import pwd  # noqa: PLC0415 - Windows has none

    return pwd.getpwnam(user).pw_gid


def setting_in(file: Path, name: str) -> str | None:
    """The value of NAME=VALUE in a file of settings; None where there is none."""
    lines = file.read_text().splitlines() if file.exists() else []
    mark = f"{name}="
    return next((line.removeprefix(mark) for line in lines if line.startswith(mark)), None)


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Let one process at a time change what is in a folder; others wait."""
    if sys.platform == "win32":
        raise OSError("no broker of Roost's runs on Windows")
    import fcntl  # noqa: PLC0415 - Windows has none

    with (folder / "lock").open("a") as lock:
        fcntl.flock(lock.fileno(), fcntl.LOCK_EX)
        yield
