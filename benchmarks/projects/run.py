"""Time from an owner's approval of a project until the waiting task has finished."""

import os
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from benchmarks.rounds.run import BIN, roost_up
from benchmarks.training.run import DEVICES, await_devices
from tests.support.package_index import serve_index, write_files

METHOD = (
    "`roost task run ./project --all` waits for two local devices. The time runs from the start of "
    "`roost program approve` until that task has finished on both. The project has 20 generated "
    "dependencies of 50 modules each, from a loopback index. The first approval installs them; "
    "five edits of one line follow, of which the slowest counts."
)
PACKAGES, MODULES, EDITS, TARGET_S = 20, 50, 5, 5.0


def measure() -> list[dict[str, Any]]:
    """Approve a project, then several edits of it."""
    with tempfile.TemporaryDirectory() as name, serve_index(Path(name, "index")) as index:
        state, packages = Path(name, "state"), [f"package{n}" for n in range(PACKAGES)]
        state.mkdir()
        for package in packages:
            index.add(package, files={f"{package}_{n}.py": "x = 1\n" * 200 for n in range(MODULES)})
        project = write_files(Path(name, "project"), {"requirements.txt": "\n".join(packages)})
        env = {**os.environ, "ROOST_PACKAGE_INDEX": index.url, "UV_CACHE_DIR": f"{name}/uv"}
        with roost_up(state, DEVICES, env):
            await_devices(state)
            first, *edits = (time_approval(state, project, n, env) for n in range(1 + EDITS))
    return [
        {
            "row": "code-only change, from approval to the task's result",
            "value": max(edits),
            "unit": "s",
            "peer": "first approval, with installation",
            "peer_value": first,
            "ratio": max(edits) / first,
            "budget": f"{TARGET_S:g} s",
            "met": max(edits) <= TARGET_S,
        }
    ]


def time_approval(state: Path, project: Path, edit: int, env: dict[str, str]) -> float:
    """Send and review an edit, and return the seconds from its approval to its result."""
    write_files(project, {"main.py": f"import package0\nprint({edit})\n"})

    def roost(*arguments: object) -> list[str]:
        return [str(word) for word in (BIN / "roost", *arguments, "--state", state)]

    request = roost("task", "run", project, "--all", "--approval-timeout", 120)
    with subprocess.Popen(
        request, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as task:
        assert task.stderr is not None
        assert any("proplet-1, proplet-2: awaiting" in line for line in task.stderr)
        subprocess.run(roost("program", "review"), capture_output=True, check=True)
        start = time.perf_counter()
        subprocess.run(roost("program", "approve"), capture_output=True, check=True)
        output, errors = task.communicate()
        assert f"proplet-2: {edit}" in output, output + errors
        return time.perf_counter() - start
