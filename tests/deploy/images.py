"""What the Dockerfile builds, built by its own commands, outside Docker."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.waiting import DEADLINE_S

from . import dockerfile
from .compose import ROOT
from .machine import ENTER


def find_uv() -> Path | None:
    """Uv: next to the running interpreter, or on PATH."""
    beside = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", "")])
    found = shutil.which("uv", path=beside)
    return None if found is None else Path(found)


def context(folder: Path) -> Path:
    """Copy what `COPY . .` copies: what git knows or would know, but for .dockerignore."""
    listed = subprocess.run(
        ["git", "ls-files", "-co", "--exclude-standard", "-z"],
        cwd=ROOT, capture_output=True, check=True,
    )  # fmt: skip
    ignored = {line for line in _ignored() if "*" not in line}
    for name in listed.stdout.decode().split("\0"):
        if name and (ROOT / name).is_file() and Path(name).parts[0] not in ignored:
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, folder / name)
    return folder


def _ignored() -> list[str]:
    return (ROOT / ".dockerignore").read_text(encoding="utf-8").splitlines()


def build(package: str, source: Path, folder: Path, uv: Path) -> Path:
    """Run the commands of the build stage that call uv; returns what becomes /opt/roost.

    They run as written, but with this machine's Python and package cache, and without compiling
    everything: that takes a minute, and a process compiles what it needs.
    """
    stage = dockerfile.read()["build"]
    home, place, base = Path.home(), folder / package, Path(sys.base_prefix)
    place.mkdir()
    binds = [(home, str(home), False), (source, "/src", False), (place, "/opt/roost", False)]
    binds += [(uv.parent, "/uv", True), (base, str(base), True)]
    python = base / "bin" / f"python{sys.version_info.major}.{sys.version_info.minor}"
    kept = {k: v for k, v in os.environ.items() if k not in ("VIRTUAL_ENV", "PYTHONPATH")}
    environment = {
        **kept, **stage.environment, "PACKAGE": package, "UV_PYTHON": str(python),
        "UV_COMPILE_BYTECODE": "0",
        "PATH": f"/uv:{kept['PATH']}",
    }  # fmt: skip
    for number, words in enumerate(stage.all("RUN")):
        command = re.sub(r"--mount=\S+\s*", "", words)
        if not command.startswith("uv "):
            continue
        root = folder / f"root-{package}-{number}"
        root.mkdir()
        spec = {
            "root": str(root), "uid": 0, "gid": 0, "folder": stage.all("WORKDIR")[-1],
            "read_only": False, "tmpfs": ["/tmp"], "environment": environment,
            "binds": [(str(each), *rest) for each, *rest in binds],
            "argv": ["sh", "-euc", command],
        }  # fmt: skip
        file = folder / f"{package}-{number}.json"
        file.write_text(json.dumps(spec))
        told = subprocess.run(
            ["unshare", "--mount", sys.executable, str(ENTER), str(file)],
            capture_output=True, text=True, check=False, timeout=2 * DEADLINE_S,
        )  # fmt: skip
        assert told.returncode == 0, told.stdout + told.stderr
    return place
