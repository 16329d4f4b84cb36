"""A simulation worker that runs a script for one device after another (PROG-077).

The script and its project's modules start afresh for each task. Libraries and the results of
`@fl.cache` stay loaded. A failing task ends the process.
"""

import gc
import json
import logging
import os
import sys
import warnings
from collections.abc import Callable
from functools import cache
from itertools import count, takewhile
from pathlib import Path
from typing import Any, Final, NoReturn

from roost.train.output.progress_output import ProgressStdout, reset_progress
from roost.train.process.leftovers import close_logs, files_open_for_writing, stop_child_processes
from roost.train.project.project_imports import ScriptProject
from roost.train.simulated.caching import ACTIVE_CACHES, LoaderCache
from roost.train.simulated.layer_mounts import mount_layer
from roost.train.simulated.private_copy import COPY_VARIABLE
from roost.train.tasks import NextTaskSocket
from roost.train.trainer import Trainer

REUSE_VARIABLE: Final = "ROOST_REUSE"
LEFTOVER_FILE: Final = ".leftover"
"""An output that explains why the worker must not serve another device."""


def serve_devices(run: Callable[[], None], trainer: Trainer, project: ScriptProject) -> NoReturn:
    """Run the script for the task in the environment, then for each on the control socket."""
    control = NextTaskSocket(int(os.environ.pop("ROOST_CONTROL")))

    library = Path(__file__).parent

    @cache
    def is_own(file: str | None) -> bool:
        path = Path(file or "")
        is_library = path.suffix in (".so", ".pyd") or path.is_relative_to(library)
        return bool(file) and project.has(str(path.resolve())) and not is_library

    ACTIVE_CACHES.append(LoaderCache(Path(os.environ.pop(REUSE_VARIABLE)), is_own))
    folder, argv, path, streams = Path.cwd(), sys.argv[:], sys.path[:], (sys.stdout, sys.stderr)
    mounts = json.loads(os.environ.pop("ROOST_MOUNTS", "null"))
    environ, handlers = dict(os.environ), logging.root.handlers[:]
    inherited = files_open_for_writing()
    for number in count():
        newest = next(reversed(sys.modules))
        trainer.reset()
        with warnings.catch_warnings():
            run()
        trainer.finish()
        sys.stdout, sys.stderr = streams
        if isinstance(sys.stdout, ProgressStdout):
            sys.stdout.finish()
        trainer.reset()
        sys.modules["__main__"] = type(sys)("__main__")
        _forget_modules(newest, is_own)
        close_logs(handlers)
        gc.collect()  # This also closes the files that the script left open.
        if leftover := _find_leftover(mounts, inherited):
            Path(environ["ROOST_OUT"], LEFTOVER_FILE).write_bytes(os.fsencode(leftover))
        if number == 0:
            gc.freeze()  # Later collections skip the libraries.
        if (task := control.next()) is None:
            break
        reset_progress()
        if mounts := json.loads(task.pop("mounts", "null")):
            os.chdir("/")  # The previous device's folders may be gone.
            mount_layer(mounts)
        os.chdir(folder)
        sys.argv, sys.path[:] = argv[:], path
        environ |= {f"ROOST_{name.upper()}": value for name, value in task.items()}
        current = dict(os.environ)
        for name in current.keys() - environ.keys():
            del os.environ[name]
        os.environ.update(environ.items() - current.items())
    os._exit(0)


def _find_leftover(mounts: dict[str, Any] | None, inherited: set[Path]) -> str | None:
    """Stop the task's processes, and describe one that remains, or an open file in its layer."""
    if not stop_child_processes():
        return "it leaves a child process running"
    if copy := os.environ.get(COPY_VARIABLE):
        for file in files_open_for_writing() - inherited:
            if file.is_relative_to(copy):
                return f"it leaves {str(file).removeprefix(copy)} open"
    elif mounts:
        for file in files_open_for_writing() - inherited:
            if not any(map(file.is_relative_to, ("/dev", *mounts["passthrough"]))):
                return f"it leaves {file} open"
    return None


def _forget_modules(newest: str, is_own: Callable[[str | None], bool]) -> None:
    """Remove the project's modules that were imported after the module `newest`."""
    for name in list(takewhile(newest.__ne__, reversed(sys.modules))):
        if is_own(getattr(sys.modules[name], "__dict__", {}).get("__file__")):
            del sys.modules[name]
            package, _, child = name.rpartition(".")  # A namespace package has no file.
            getattr(sys.modules.get(package), "__dict__", {}).pop(child, None)
