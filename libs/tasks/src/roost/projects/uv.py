"""Running uv, which resolves and installs a project's dependencies."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Sequence
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from roost.projects.errors import ProjectError

_TIMEOUT_S: Final = 4 * 3600
_URL_SECRETS: Final = re.compile(r"(?<=://)[^/\s]*@|\?[^\s`)]+")
_DECORATION: Final = re.compile(r"[\s\u00d7\u2500-\u25ff]+")


def split_indexes(setting: str | None) -> list[str]:
    """Return the space-separated URLs in ROOST_PACKAGE_INDEX. A path may contain spaces."""
    return re.split(r"\s+(?=https?:|file:)", setting.strip()) if setting else []


def find_uv() -> str:
    """Return the path of the uv command. Raise `ProjectError` if it is not installed."""
    folders = [sysconfig.get_path("scripts"), Path(sys.executable).parent, *os.get_exec_path()]
    if (package := find_spec("uv")) and package.origin:
        # An over-the-air upgrade unpacks the command beside its package, without permissions.
        command = Path(package.origin).parents[1] / "bin/uv"
        if not os.access(command, os.X_OK):
            with suppress(OSError):
                command.chmod(0o755)
        folders.insert(0, command.parent)
    if uv := shutil.which("uv", path=os.pathsep.join(map(str, folders))):
        return uv
    raise ProjectError(f"uv is not installed; run `{sys.executable} -m pip install uv`")


def run_uv_pip(
    *arguments: str | Path, indexes: Sequence[str] | None, folder: Path | None = None
) -> None:
    """Run `uv pip` for wheels only, with this machine's proxy, CA certificates and uv settings.

    Args:
        arguments: The subcommand and its arguments. Paths must be absolute.
        indexes: The URLs of the indexes by priority. The last one replaces the default index.
            With None, not even the environment replaces the project's default index.
        folder: The project whose uv settings apply, or None for only the machine's.

    Raises:
        ProjectError: If uv is missing or fails. The message contains no credentials.
    """
    env = {
        "UV_SYSTEM_CERTS": "1",
        "UV_NATIVE_TLS": "1",  # the same setting in older releases
        **{name: value for name, value in os.environ.items() if not name.startswith("ROOST_")},
        "UV_PYTHON_DOWNLOADS": "never",
        "UV_NO_WRAP": "1",
    }
    if indexes is None:
        env = {k: v for k, v in env.items() if k not in ("UV_DEFAULT_INDEX", "UV_INDEX_URL")}
    elif indexes:
        *first, env["UV_DEFAULT_INDEX"] = indexes
        env |= {"UV_INDEX": " ".join(first)} if first else {}
    uv = find_uv()
    try:
        result = subprocess.run(  # noqa: S603 - on a device, no argument is from a project
            [uv, "pip", *arguments, "--only-binary", ":all:", "--quiet", "--color", "never"],
            cwd=folder or Path(sys.executable).anchor,  # uv reads settings from parent folders
            env=env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_TIMEOUT_S,
            umask=0o022,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise ProjectError(f"uv timed out after {_TIMEOUT_S} s") from None
    if result.returncode:
        message = _URL_SECRETS.sub("", result.stderr.decode(errors="replace"))
        message = _DECORATION.sub(" ", message).strip().removeprefix("error: ")
        raise ProjectError(message or f"uv exited with code {result.returncode}")
