"""The process that keeps a script's installed libraries imported between simulations (PROG-098).

It forks each simulation's own fork server, and so never runs a script or a user's module. Its
protocol is that of `fork_server`: the control socket becomes the new server's
``ROOST_FORK_SERVER``, and the job sets its command line in ``ROOST_COMMAND``.
"""

import gc
import importlib
import json
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.train.process.module_changes import ModuleChangeDetector
from roost.train.project.preload import is_fork_unsafe, list_preamble, preload_imports
from roost.train.project.project_imports import ScriptProject
from roost.train.project.project_sources import SOURCES_VARIABLE, is_installed
from roost.train.simulated import fork_server

assert sys.platform != "win32"

_ROOST_FOLDERS: Final = tuple(sys.modules["roost"].__path__)


class _UserModules(ScriptProject):
    """All modules that are not installed, in any folder. Each simulation imports them afresh."""

    def has(self, file: str | None) -> bool:
        """Return whether a module's file is the user's."""
        return file is not None and not (is_installed(file) or file.startswith(_ROOST_FOLDERS))


def serve_simulations(descriptor: int) -> None:
    """Import the libraries, and return in a fork for each simulation, set up as if just started.

    If the libraries have changed or the script imports others, the fork executes a new interpreter.
    It first writes a byte to the request socket, so that the client replaces this process.
    """
    script = _select_script()
    modules = _UserModules(script.parent)
    gc.disable()  # Modules live forever, and scanning them takes a fifth of the import time.
    preamble = list_preamble(script, _read_copy(script), modules)
    preload_imports(script, _read_copy(script), modules)
    is_safe, files, client = not is_fork_unsafe(), ModuleChangeDetector(), os.dup(descriptor)

    server = fork_server.ForkServer(descriptor, modules, is_preloaded=True, is_loaded=True)
    server.serve().close()

    sys.orig_argv = json.loads(os.environ.pop("ROOST_COMMAND"))
    sys.argv[1:] = sys.orig_argv[sys.orig_argv.index("roost.train") + 1 :]
    os.environ.update(ROOST_FORK_SERVER=os.environ["ROOST_CONTROL"], ROOST_CONTROL="")
    os.chdir(os.environ.pop("ROOST_FOLDER"))
    script = _select_script()
    importlib.invalidate_caches()
    is_current = list_preamble(script, _read_copy(script), modules) == preamble
    if not (is_safe and is_current) or files.have_changed():
        with suppress(OSError):
            os.write(client, b".")
        os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - this program
    os.close(client)


def _select_script() -> Path:
    """Return the script on the command line, and make the modules beside it importable."""
    script = Path(sys.argv[1]).resolve()
    sys.path[0] = str(script.parent)
    return script


def _read_copy(script: Path) -> bytes:
    return Path(os.environ[SOURCES_VARIABLE], script.name).read_bytes()
