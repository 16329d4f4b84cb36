"""The files of a Git working tree, and those that differ from a base commit."""

import subprocess
from collections.abc import Collection
from pathlib import Path

from scripts.changed.selection import Selector


class UnknownBaseError(Exception):
    """The base is not a commit that shares history with HEAD."""


def _git(root: Path, *arguments: str) -> str:
    command = ["git", *arguments]
    return subprocess.check_output(command, cwd=root, text=True, stderr=subprocess.PIPE)  # noqa: S603


def _list_paths(root: Path, command: str, *arguments: str) -> set[str]:
    return set(_git(root, command, "-z", *arguments).split("\0")) - {""}


def _merge_base(root: Path, revision: str) -> str | None:
    try:
        return _git(root, "merge-base", "--end-of-options", revision, "HEAD").strip()
    except subprocess.CalledProcessError:
        return None


def changed_paths(root: Path, base: str) -> set[str]:
    """Return the paths changed since HEAD left `base`. A renamed file has both of its paths."""
    commit = _merge_base(root, base)
    if commit is None:
        raise UnknownBaseError(f"{base!r} is not a commit that shares history with HEAD")
    untracked = _list_paths(root, "ls-files", "--others", "--exclude-standard")
    return untracked | _list_paths(root, "diff", "--name-only", "--no-renames", commit, "--")


def default_base(root: Path) -> str:
    """Return the upstream branch, or else `main` or HEAD; if nothing differs, HEAD's parent."""
    base = next((name for name in ("@{upstream}", "main") if _merge_base(root, name)), "HEAD")
    return base if changed_paths(root, base) or not _merge_base(root, "HEAD~") else "HEAD~"


def read_selector(root: Path, changed: Collection[str] = ()) -> Selector:
    """Index the working tree. Paths in `changed` that no longer exist count as deleted."""
    listed = _list_paths(root, "ls-files", "--cached", "--others", "--exclude-standard")
    paths = {path for path in listed if (root / path).is_file()}
    sources = {p: (root / p).read_text("utf-8", "replace") for p in paths if p.endswith(".py")}
    return Selector(paths, sources, deleted=set(changed) - paths)
