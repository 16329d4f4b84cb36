"""A device that runs a training script, as the contract between proplet and program says."""

import json
import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from roost.protocol.round.formats.model import (
    Model,
    ModelFormat,
    Tensors,
    encode_model,
    parse_model,
)
from roost.protocol.round.formats.update import Update, parse_update
from roost.train.weights.model_files import read_model

from tests.support.processes import LIBRARY_SERVERS, Process
from tests.support.waiting import DEADLINE_S

#: Two at most: other tests run beside these.
THREADS = {"OMP_NUM_THREADS": "2", "MKL_NUM_THREADS": "2"}
PROPLET = "device-1"
#: The libraries that have a fork server besides NumPy, starting with the slowest import.
_SLOW_LIBRARIES = ("torch", "flax", "sklearn")

Script = Path | tuple[Path | str, ...]
"""A script's file, or all arguments of the interpreter."""


@dataclass
class ScriptTask:
    """One task's inputs and output paths."""

    folder: Path
    base: Tensors | None = None
    number: int = 1
    settings: Mapping[str, Any] = field(default_factory=dict)
    args: tuple[str, ...] = ()
    proplet: str = PROPLET
    metadata: Mapping[str, Any] = field(default_factory=dict)
    env: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Write the files."""
        for name in ("in", "out", "data"):
            (self.folder / name).mkdir(parents=True, exist_ok=True)
        if self.base is not None:
            model = Model(ModelFormat.SAFETENSORS, self.base, {**self.metadata, "name": "m"})
            name = self.settings.get("dp_sgd", {}).get("input", "model")
            (self.folder / "in" / name).write_bytes(encode_model(model))
        env = {
            "ROUND_ID": f"r-{self.number}",
            "MODEL_URI": f"fl/models/m_v{self.number - 1}",
            "HYPERPARAMS": json.dumps(dict(self.settings)),
            "PROPLET_ID": self.proplet,
            **self.env,
        }
        told = {"task_id": f"t-{self.number}", "attempt": 1, "args": list(self.args), "env": env}
        (self.folder / "task.json").write_text(json.dumps(told))

    @property
    def paths(self) -> dict[str, str]:
        """The task's paths, as a program that stays loaded receives them."""
        return {
            "task": str(self.folder / "task.json"),
            "in": str(self.folder / "in"),
            "out": str(self.folder / "out"),
            "data": str(self.folder / "data"),
        }

    @property
    def environ(self) -> dict[str, str]:
        """The task's paths, as the environment of a new process whose owner allows public seeds."""
        paths = {f"ROOST_{name.upper()}": path for name, path in self.paths.items()}
        return {**paths, "ROOST_PUBLIC_SEEDS": "1"}

    def update(self) -> Update:
        """Read the update as the coordinator does."""
        return parse_update((self.folder / "out/update").read_bytes())

    def updated_tensors(self) -> dict[str, np.ndarray[Any, Any]]:
        """Return the update's tensors."""
        file = self.folder / "new"
        file.write_bytes(self.update().file)
        return read_model(file)

    def initial_model(self) -> Model:
        """Read the first version of a model, as the model server does."""
        return parse_model((self.folder / "out/model").read_bytes())


def environment(given: ScriptTask, **more: str) -> dict[str, str]:
    """Return the environment of a program: nothing of this process's Roost but what it needs."""
    kept = {k: v for k, v in os.environ.items() if not k.startswith("ROOST_")}
    return {**kept, **THREADS, "ROOST_KEPT": str(given.folder.parent), **given.environ, **more}


def _slowest_library(words: Sequence[Path | str]) -> str:
    """Return the slowest library that the script in these arguments imports at its top level."""
    script = next(Path(word) for word in words if str(word).endswith(".py"))
    source = script.read_text("utf-8") if script.exists() else ""
    imports = " ".join(re.findall(r"^(?:import|from) .*", source, re.MULTILINE))
    return next((name for name in _SLOW_LIBRARIES if re.search(rf"\b{name}\b", imports)), "numpy")


def _start(
    script: Script, python: Path | str, library: str | None = None, **options: Any
) -> Process[str]:
    """Start a script with pipes for its output, if possible in a fork that has its library."""
    words = script if isinstance(script, tuple) else (script,)
    # What `tests/conftest.py` puts on the path hides packages that Flax needs.
    server_env = {**os.environ, **THREADS, "PYTHONPATH": ""}
    server = LIBRARY_SERVERS.get_or_start(library or _slowest_library(words), server_env)
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    return Process([python, *words], server=server, text=True, **pipes, **options)


def run(
    script: Script,
    given: ScriptTask,
    *,
    python: Path | str = sys.executable,
    library: str | None = None,
    cwd: Path | None = None,
    **env: str,
) -> subprocess.CompletedProcess[str]:
    """Run a script for one task and wait for its end.

    `library` is the library to preload. With None, the script's own imports decide.
    """
    with _start(script, python, library, cwd=cwd, env=environment(given, **env)) as process:
        try:
            stdout, stderr = process.communicate(timeout=2 * DEADLINE_S)
        finally:
            process.kill()
    return subprocess.CompletedProcess(process.args, process.returncode, stdout, stderr)


class WarmScript:
    """A script that stays loaded."""

    def __init__(self, process: Process[str], control: socket.socket) -> None:
        self.process = process
        self._control = control
        self._lines = control.makefile("r")

    def await_done(self) -> None:
        """Wait until the script reports that the current task is done."""
        line = self._lines.readline()
        assert line, self.process.communicate(timeout=2 * DEADLINE_S)
        assert json.loads(line) == {"done": True}

    def run_task(self, given: ScriptTask) -> None:
        """Send another task, and wait until it is done."""
        self._control.sendall(json.dumps(given.paths).encode() + b"\n")
        self.await_done()

    def finish(self) -> tuple[str, str]:
        """Send no further task, and return the script's output."""
        self._control.shutdown(socket.SHUT_WR)
        return self.process.communicate(timeout=2 * DEADLINE_S)


@contextmanager
def warm_script(
    script: Script, given: ScriptTask, *, python: Path | str = sys.executable, **env: str
) -> Iterator[WarmScript]:
    """Start a script, or Python with other arguments, that can run several tasks."""
    ours, theirs = socket.socketpair()
    ours.settimeout(2 * DEADLINE_S)
    with ours, theirs:
        variables = environment(given, ROOST_CONTROL=str(theirs.fileno()), **env)
        process = _start(script, python, env=variables, pass_fds=(theirs.fileno(),))
        theirs.close()
        with process:
            try:
                yield WarmScript(process, ours)
            finally:
                process.kill()
