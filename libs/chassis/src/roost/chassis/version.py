"""Roost's version, the commit that it was built from, and the installed distribution.

The build reads and runs this file, so it imports only the standard library.
"""

import re
from importlib.metadata import Distribution
from pathlib import Path

VERSION = "0.7.0"
"""The release number of every distribution. Change it with `python scripts/set_version.py`."""
COMMIT_FILE = "commit.txt"
"""The file next to this module in which the build stores the commit."""

_PACKAGE = Path(__file__).absolute().parent
_PACKAGE_IN_CLONE = Path("libs/chassis/src/roost/chassis")
_COMMIT = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
_SERVER_DISTRIBUTIONS = ("roost-chassis", "roost")
"""A clone installs each workspace member; a release bundles them in one distribution."""


def roost_version() -> str:
    """Return the version, with the commit if it is known, as in `0.3.0+g1a2b3c4d`.

    After an over-the-air update, this is the release name that the server assigned.
    """
    for dist in Distribution.discover(name="roost-board", path=[str(_PACKAGE.parents[1])]):
        if "+" in dist.version:
            return dist.version
    commit = _installed_commit()
    return VERSION if commit is None else f"{VERSION}+g{commit[:8]}"


def release_name(digest: str) -> str:
    """Return the name of an over-the-air release of this Roost, given its content's digest."""
    commit = _installed_commit()
    return f"{VERSION}+{digest[:8]}" if commit is None else f"{VERSION}+g{commit[:8]}.{digest[:8]}"


def is_board_package() -> bool:
    """Return whether Roost was installed as `roost-board`, without the server's dependencies."""
    return not any(any(Distribution.discover(name=name)) for name in _SERVER_DISTRIBUTIONS)


def _installed_commit() -> str | None:
    """Return the commit that the build stored or that Roost's clone has checked out, or None."""
    commit, depth = _read(_PACKAGE / COMMIT_FILE), len(_PACKAGE_IN_CLONE.parts)
    if not commit and _PACKAGE.parts[-depth:] == _PACKAGE_IN_CLONE.parts:
        commit = read_head(_PACKAGE.parents[depth - 1]) or ""
    return commit if _COMMIT.fullmatch(commit) else None


def read_head(root: Path) -> str | None:
    """Return the commit that is checked out in `root`, or None if it cannot be read.

    This starts no process. It ignores parent directories, which may belong to another repository.
    """
    git = root / ".git"
    if link := _read(git):  # In a worktree or submodule, `.git` is a file.
        git = root / link.removeprefix("gitdir: ")
    head = _read(git / "HEAD")
    if head.startswith("ref: "):
        ref, shared = head.removeprefix("ref: "), git / _read(git / "commondir")
        packed = re.search(
            rf"^(\w+) {re.escape(ref)}$", _read(shared / "packed-refs"), re.MULTILINE
        )
        head = _read(shared / ref) or (packed[1] if packed else "")
    return head if _COMMIT.fullmatch(head) else None


def _read(file: Path) -> str:
    """Return a file's text without surrounding whitespace, or "" if it is unreadable."""
    try:
        return file.read_text(encoding="utf-8").strip()
    except (OSError, ValueError):
        return ""
