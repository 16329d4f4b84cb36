"""Running uv, which resolves and installs a project's dependencies."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Final

from roost.projects.errors import ProjectError

_TIMEOUT_S: Final = 4 * 3600
_URL_SECRETS: Final = re.compile(r"(?<=://)[^/\s]*@|\?[^\s`)]+")
_DECORATION: Final = re.compile(r"[\s\u00d7\u2500-\u25ff]+")


def run_uv_pip(*arguments: str | Path, index: str | None) -> None:
    """Run `uv pip` for wheels only, with this machine's proxy, CA certificates and uv settings.

    Args:
        arguments: The subcommand and its arguments. Paths must be absolute.
        index: The URL of the package index, or None for the one in uv's settings.

    Raises:
        ProjectError: If uv is missing or fails. The message contains no credentials.
    """
    folders = (sysconfig.get_path("scripts"), Path(sys.executable).parent, *os.get_exec_path())
    uv = shutil.which("uv", path=os.pathsep.join(map(str, folders)))
    if uv is None:
        raise ProjectError(f"uv is not installed; run `{sys.executable} -m pip install uv`")
    env = {
        "UV_SYSTEM_CERTS": "1",
        "UV_NATIVE_TLS": "1",  # the same setting in older releases
        **{name: value for name, value in os.environ.items() if not name.startswith("ROOST_")},
        **({"UV_DEFAULT_INDEX": index} if index else {}),
        "UV_PYTHON_DOWNLOADS": "never",
        "UV_NO_WRAP": "1",
    }
    try:
        result = subprocess.run(  # noqa: S603 - no argument comes from a project
            [uv, "pip", *arguments, "--only-binary", ":all:", "--quiet", "--color", "never"],
            cwd=Path(sys.executable).anchor,  # uv reads settings from all parent folders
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
