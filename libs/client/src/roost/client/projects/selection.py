"""Selection of the files that belong to a project, without its data and secrets (PROJ-002)."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from pathspec import GitIgnoreSpec
from roost.projects.bundle import check_size, is_compiled
from roost.projects.errors import ProjectError

LOCK_FILE: Final = "roost.lock"
_SOURCE: Final = re.compile(r".*\.(py|pyi|sh)")
_SETTINGS: Final = re.compile(
    r".*\.(toml|ya?ml|cfg|ini|gin|j2|jinja)|.*(conf|param|setting).*\.json"
    r"|.*requirements.*\.txt|readme(\.\w+)?"
)
_DATA_FOLDERS: Final = re.compile(
    r"(.*/)?(data|datasets?|checkpoints?|outputs?|results?|runs|mlruns|wandb|(\w+_)?logs)/.*"
)
_CONFIG_FOLDERS: Final = ("conf/", "config/", "configs/")
_TOOL_FILES: Final = re.compile(
    r"\.(git|gitignore|hg|roost|ds_store|\w+_cache)|node_modules|.*\.egg-info|__pycache__"
    r"|uv\.toml|pip\.(conf|ini)|(roost|uv|poetry)\.lock"
)
_SECRET_NAME: Final = re.compile(
    r"\.env(\..*)?|\.netrc|\.pypirc|id_(rsa|ecdsa|ed25519)|.*\.(env|pem|key|p12|pfx)"
    r"|(.*[._-])?(secrets?|credentials?|passwords?)([._-].*)?"
)
_SECRET_CONTENT: Final = re.compile(
    rb"-----BEGIN [A-Z ]*PRIVATE KEY-----|\b(AKIA[0-9A-Z]{16}|(ghp|hf)_[A-Za-z0-9]{34,})\b"
)

_IgnoreFiles = list[tuple[Path, GitIgnoreSpec]]


def select_files(folder: Path, include: Sequence[str]) -> tuple[dict[str, bytes], dict[str, str]]:
    """Return the content of a project's files, and the reason for each path that is left out.

    Args:
        folder: The project's folder, as a resolved path.
        include: Patterns, as in .gitignore, of files to pack besides code and configuration.

    Raises:
        ProjectError: If the project is too large, or a source file contains a secret.
        OSError: If a file cannot be read.
    """
    included = GitIgnoreSpec.from_lines(include)
    files, left_out, size = dict[str, bytes](), dict[str, str](), 0
    for path, skipped in _walk(folder, _outer_ignore_files(folder)):
        name = path.relative_to(folder).as_posix()
        if reason := skipped or _exclusion_reason(name, is_included=included.match_file(name)):
            left_out[name + "/" * path.is_dir()] = reason
            continue
        size += path.stat().st_size
        try:
            check_size(len(files) + 1, size)
        except ProjectError as error:
            raise ProjectError(f"cannot add {name!r}: {error}") from None
        content = path.read_bytes()
        if (secret := _SECRET_CONTENT.search(content)) is None:
            files[name] = content
        elif _SOURCE.fullmatch(name):
            line = content.count(b"\n", 0, secret.start()) + 1
            raise ProjectError(f"{name}:{line} contains a private key or access token; remove it")
        else:
            left_out[name] = "secret"
    return files, left_out


def _exclusion_reason(name: str, *, is_included: bool) -> str | None:
    path = name.lower()
    parts = path.split("/")
    if _SOURCE.fullmatch(path) and not parts[-1].startswith("."):
        is_secret = parts[-1] in ("secrets.py", "credentials.py", "secrets.sh") and not is_included
        return "secret" if is_secret else None
    if _SECRET_NAME.fullmatch(parts[-1]) or {"secrets", "credentials"} & set(parts):
        return "secret"
    if is_compiled(parts[-1]):
        return "compiled code"
    if is_included:
        return None
    if parts[-1].startswith("."):
        return "hidden"
    is_data = _DATA_FOLDERS.fullmatch(path) and not path.startswith(_CONFIG_FOLDERS)
    return None if _SETTINGS.fullmatch(path) and not is_data else "data"


def _walk(folder: Path, outer: _IgnoreFiles) -> Iterator[tuple[Path, str | None]]:
    """Yield each file and each skipped folder, with the reason if it is skipped."""
    ignore_files = [*_read_ignore_file(folder), *outer]
    for path in sorted(folder.iterdir()):
        if _TOOL_FILES.fullmatch(path.name.lower()):
            continue
        if _is_ignored(path, ignore_files):
            yield path, "in .gitignore"
        elif path.is_symlink():
            yield path, "symbolic link"
        elif not path.is_dir():
            yield path, None if path.is_file() else "not a regular file"
        elif (path / "pyvenv.cfg").exists() or (path / "conda-meta").exists():
            yield path, "virtual environment"
        elif path.name.startswith("."):
            yield path, "hidden"
        else:
            yield from _walk(path, ignore_files)


def _is_ignored(path: Path, ignore_files: _IgnoreFiles) -> bool:
    """Apply the innermost .gitignore that has a matching pattern."""
    for folder, patterns in ignore_files:
        name = path.relative_to(folder).as_posix() + "/" * path.is_dir()
        if (verdict := patterns.check_file(name).include) is not None:
            return verdict
    return False


def _read_ignore_file(folder: Path) -> _IgnoreFiles:
    file = folder / ".gitignore"
    if not file.is_file():
        return []
    try:
        return [(folder, GitIgnoreSpec.from_lines(read_lines(file)))]
    except ValueError as error:
        raise ProjectError(f"{file}: {error}") from None


def _outer_ignore_files(folder: Path) -> _IgnoreFiles:
    """Return the repository's outer .gitignore files, except any that ignores all of `folder`."""
    root = next((path for path in (folder, *folder.parents) if (path / ".git").exists()), folder)
    parents = (parent for parent in folder.parents if parent.is_relative_to(root))
    files = (file for parent in parents for file in _read_ignore_file(parent))
    return [file for file in files if not _is_ignored(folder, [file])]


def read_lines(file: Path) -> list[str]:
    """Read a text file in UTF-8, or in the UTF-16 that PowerShell's `>` writes."""
    content = file.read_bytes()
    is_utf16 = content.startswith((b"\xff\xfe", b"\xfe\xff"))
    return content.decode("utf-16" if is_utf16 else "utf-8-sig", "replace").splitlines()
