"""Lookup of the servers and tools that tests run."""

import os
import shutil
import sys
from pathlib import Path

import pytest

_SERVERS = Path(sys.prefix) / "servers" / "bin"
_DEBIAN_PACKAGES = {
    "ejabberdctl": "ejabberd",
    "epmd": "ejabberd",
    "erl": "ejabberd",
    "haproxy": "haproxy",
    "ip": "iproute2",
    "nginx": "nginx",
    "pgbouncer": "pgbouncer",
    "promtool": "prometheus",
    "squid": "squid-openssl",
}


def find_program(name: str) -> Path | None:
    """Return a program that `make servers` or the system installed, or None."""
    folders = [str(_SERVERS), os.environ.get("PATH", os.defpath), "/usr/sbin"]
    path = shutil.which(name, path=os.pathsep.join(folders))
    return None if path is None else Path(path)


def require_program(name: str) -> Path:
    """Return a program's path, or skip the test with the command that installs it."""
    path = find_program(name)
    if path is None:
        package = _DEBIAN_PACKAGES.get(name)
        command = f"apt install {package}" if package else "make servers"
        pytest.skip(f"SKIPPED LOUDLY: {name} is not installed ({command})")
    return path
