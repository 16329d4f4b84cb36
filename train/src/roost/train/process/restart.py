"""Restarting a training process for its current task, when its sources or inputs are stale."""

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO, NoReturn, Self

from roost.train.output.output_suppression import OUTPUT_SUPPRESSOR
from roost.train.process.leftovers import flush_open_files
from roost.train.tasks import TaskSource

RESTARTED_VARIABLE = "ROOST_RESTARTED"
"""Variable that makes `python -m roost.train` run the script itself, without forking.

Its value is the name of the script's module if Python was started with ``-m``, and otherwise empty.
"""


@dataclass(frozen=True)
class ProcessStart:
    """The circumstances in which this process started, before the script could change them.

    Attributes:
        folder: The working directory.
        environ: The environment, except for Roost's variables.
        launcher: The interpreter arguments that run the script under `python -m roost.train`.
        module: The value for `RESTARTED_VARIABLE`.
        handover: The file in which a fork returns a task to its parent, which has the libraries
            loaded. None if this process must execute a new interpreter instead.
    """

    folder: Path
    environ: Mapping[str, str]
    launcher: tuple[str, ...]
    module: str
    handover: IO[bytes] | None = None

    @classmethod
    def capture(cls, *, is_launched: bool, module: str = "") -> Self:
        """Record the start. `is_launched` is whether `python -m roost.train` runs the script."""
        arguments = sys.orig_argv[1:]
        if not is_launched:
            main = sys.modules["__main__"]
            module = main.__spec__.name if main.__spec__ else ""
            options = [word for word in arguments[: -len(sys.argv)] if word != "-m"]
            arguments = [*options, "-m", "roost.train", str(main.__file__), *sys.argv[1:]]
        environ = {name: value for name, value in os.environ.items() if not _is_roost(name)}
        return cls(Path.cwd(), environ, tuple(arguments), module)

    def restart(self, variables: Mapping[str, str] | None, *, needs_snapshot: bool) -> NoReturn:
        """Replace this process with a new one that runs the current task.

        Args:
            variables: The environment variables that describe the task; None for the first task.
            needs_snapshot: Whether the sources differ from the files, which Python would load.
        """
        current = {name: value for name, value in os.environ.items() if _is_roost(name)}
        environ = {**self.environ, **current, **(variables or {}), RESTARTED_VARIABLE: self.module}
        command = [sys.executable, *(self.launcher if needs_snapshot else sys.orig_argv[1:])]
        if multiprocessing := sys.modules.get("multiprocessing"):
            for worker in multiprocessing.active_children():
                worker.kill()
        sys.stdout.flush()
        flush_open_files()
        if self.handover is not None and variables:
            self.handover.write(json.dumps(dict(variables)).encode())
            os._exit(0)
        OUTPUT_SUPPRESSOR.end()
        os.chdir(self.folder)
        if sys.platform == "win32":  # There, `exec` looks to the proplet like an exit.
            os._exit(subprocess.call(command, env=environ))  # noqa: S603 - this program
        if TaskSource(environ).stays_loaded:
            os.set_inheritable(int(environ["ROOST_CONTROL"]), True)  # noqa: FBT003 - no keyword
        os.execve(sys.executable, command, environ)  # noqa: S606 - this program


def _is_roost(variable: str) -> bool:
    return variable.startswith("ROOST_")
