"""Selection of the files that belong to a project, without its data and secrets (PROJ-002)."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from pathspec import GitIgnoreSpec
from roost.client.projects.ignored_files import IgnoreRules
from roost.projects.bundle import check_size, is_compiled
from roost.projects.errors import ProjectError

LOCK_FILE: Final = "roost.lock"
_SOURCE: Final = re.compile(r".*\.(py|pyi|sh)")
_SETTINGS: Final = re.compile(
    r".*\.(toml|ya?ml|cfg|ini|gin|j2|jinja)|readme(\.\w+)?"
    r"|((conf|configs?)/.*|config|settings|h?params)\.json"
    r"|(requirements/[^/]*|(.*/)?((dev|test)[-_])?requirements([-_.][^/]*)?)\.txt"
)
# Stored: 0.3.0
_FORMER_SETTINGS: Final = re.compile(r".*(conf|param|setting).*\.json|.*requirements.*\.txt")
NO_LONGER_PACKED: Final = "possibly data"
"""The reason for files that earlier releases packed because of a word in their path."""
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
    for path, skipped in _walk(folder, IgnoreRules.read(folder)):
        name = path.relative_to(folder).as_posix()
        if reason := skipped or exclusion_reason(name, is_included=included.match_file(name)):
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


def exclusion_reason(name: str, *, is_included: bool) -> str | None:
    """Return why a file is left out because of its path, or None."""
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
    return _data_reason(path)


def _data_reason(path: str) -> str | None:
    is_data = _DATA_FOLDERS.fullmatch(path) and not path.startswith(_CONFIG_FOLDERS)
    if _SETTINGS.fullmatch(path) and not is_data:
        return None
    return NO_LONGER_PACKED if _FORMER_SETTINGS.fullmatch(path) and not is_data else "data"


def _walk(folder: Path, rules: IgnoreRules) -> Iterator[tuple[Path, str | None]]:
    """Yield each file and each skipped folder, with the reason if it is skipped."""
    for path in sorted(folder.iterdir()):
        if _TOOL_FILES.fullmatch(path.name.lower()):
            continue
        if reason := rules.find_reason(path):
            yield path, reason
        elif path.is_symlink():
            yield path, "symbolic link"
        elif not path.is_dir():
            yield path, None if path.is_file() else "not a regular file"
        elif (path / "pyvenv.cfg").exists() or (path / "conda-meta").exists():
            yield path, "virtual environment"
        elif path.name.startswith("."):
            yield path, "hidden"
        else:
            yield from _walk(path, rules.enter(path))
