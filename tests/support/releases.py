"""Running the code of a released version, exported from the repository's history."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.seccomp import PIDFD_OPEN
from tests.support.uv import uv

RELEASES = {
    "f7e1246": "0.1.0",
    "aaa6c3a": "0.1.0",
    "d25cc5a": "0.2.0",
    "74215343": "0.2.0",
    "800f087e": "0.3.0",
    "30ccddfa": "0.4.0",
    "f58996fd": "0.5.0",
    "cc641a43c": "0.6.0",
}
"""The version of each released commit, oldest first."""
*_, LAST_RELEASE = RELEASES
TRAINING_GUESTS = {
    "f7e1246": "980de94c756b0b1aade12d0d58cbd48b14333c2d7ba88b6982070cb7ec63eab3",
    "aaa6c3a": "db9afb645da025d02e71c0125d628ddff095313d5d86e7aa19675ef8687428f6",
    "d25cc5a": "701c8990fe104610366578c9f6c87e0348180241ebfdb78e589be62eab0f8445",
    "74215343": "194a8a96c5a1b1a6590436e59239325e00b3818e18f3329fe0c0007725ed954c",
    "800f087e": "c2e725bee7937502cdb13a08d826b4044164292ef4764331119d068bf3fd29d0",
    "30ccddfa": "53a08cc825d68846e09fe968dde902f536cb0f68cebce3fc0fabb966dd7c73bd",
    "f58996fd": "9d3722d72800c958ba55e082279b45ef6d0030886a60daf6f520395d336ca24b",
    "cc641a43c": "f70c2c60f085bdcf0e1956f9058032d0a65a9e45d3748d15a8c0067c8393fe12",
}
"""The digest of each release's training guest."""


def export_release(folder: Path, *members: str, release: str = "d25cc5a") -> str:
    """Export workspace members of a release, and return the PYTHONPATH that selects them.

    Without `members`, export the whole repository.
    """
    archive, sources = folder / "release.tar", [f"{member}/src" for member in members]
    command = ["git", "archive", "-o", str(archive), release, *sources]
    if subprocess.run(command, cwd=Path(__file__).parents[2], check=False).returncode:
        pytest.skip(f"SKIPPED LOUDLY: this checkout lacks commit {release}")
    subprocess.run(["tar", "-xf", str(archive), "-C", str(folder)], check=True)
    _replace_missing_system_calls(folder)
    _disable_suback_override(folder)
    paths = [folder / source for source in sources]
    return os.pathsep.join(map(str, paths or (path.parent for path in folder.glob("**/src/roost"))))


def read_training_guest(release: str) -> bytes:
    """Return a release's training guest from the repository's history."""
    command = ["git", "show", f"{release}:client-wasm/src/roost/client_wasm/fl-client.wasm"]
    shown = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, check=False)
    if shown.returncode:
        pytest.skip(f"SKIPPED LOUDLY: this checkout lacks commit {release}")
    return shown.stdout


def _replace_missing_system_calls(folder: Path) -> None:
    """Let a proplet before 0.3.0 call libc for the `os` functions that conda's Python lacks."""
    if hasattr(os, "memfd_create") or sys.platform != "linux":
        return
    libc = '__import__("ctypes").CDLL(None)'
    replacements = {
        r'os\.memfd_create\(("\w+"), os\.MFD_CLOEXEC\)': rf"{libc}.memfd_create(b\1, 1)",
        r"= os\.pidfd_open\(([\w.]+)\)": rf"= {libc}.syscall({PIDFD_OPEN}, \1, 0)",
    }
    for path in folder.glob("proplet/src/**/*.py"):
        source = path.read_text(encoding="utf-8")
        for call, replacement in replacements.items():
            source = re.sub(call, replacement, source)
        path.write_text(source, encoding="utf-8")


def _disable_suback_override(folder: Path) -> None:
    """Let 74215343 run on paho 2.2.1, which expects a result from the method that it overrides."""
    for path in folder.glob("libs/chassis/src/roost/chassis/mqtt/client.py"):
        source = path.read_text(encoding="utf-8")
        path.write_text(source.replace("def _handle_suback(", "def _unused("), encoding="utf-8")


def call_in_release(release: str, module: str, function: str) -> None:
    """Call `function(release)` of a test module in a process that has a release's Roost."""
    with tempfile.TemporaryDirectory() as code:
        environment = os.environ | {"PYTHONPATH": export_release(Path(code), release=release)}
        script = f"from {module} import {function}; {function}({release!r})"
        subprocess.run([sys.executable, "-c", script], env=environment, check=True)


def install_release(folder: Path, release: str, *packages: str) -> str:
    """Install a release and other packages in a new environment, and return its Python."""
    export_release(folder, release=release)
    python = str(folder / "venv/bin/python")
    uv(["venv", "--python", sys.executable, folder / "venv"])
    uv(["pip", "install", "--python", python, f"{folder}[stats]", *packages])
    return python


def activated(python: str) -> dict[str, str]:
    """Return the variables that activate a Python's environment, in which scripts then run."""
    scripts = Path(python).parent
    path = os.pathsep.join([str(scripts), os.environ["PATH"]])
    return os.environ | {"VIRTUAL_ENV": str(scripts.parent), "PATH": path}
