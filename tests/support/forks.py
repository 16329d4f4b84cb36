"""Services forked from a server process that has preloaded their code.

The tests start services hundreds of times, and a new interpreter takes a second for its
imports. A fork has its own process id, environment and exit code.
"""

import ctypes
import multiprocessing
import os
import runpy
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

_PR_SET_PDEATHSIG: Final = 1
_CLONE_NEWNET: Final = 0x40000000
_SERVICES: Final = ("manager", "coordinator", "model_server", "sum_server", "proplet", "ios_bridge")
_MAINS: Final = [f"roost.{name}.__main__" for name in _SERVICES]
_PYTHONPATH: Final = os.environ.get("PYTHONPATH")

_CONTEXT: Final = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload([*_MAINS, "cryptography.hazmat.primitives.asymmetric.ec"])


class Fork:
    """A function in a forked process, with the interface of ``subprocess.Popen``."""

    def __init__(
        self, run: Callable[[], None], env: Mapping[str, str], log: Path, netns: Path | None = None
    ) -> None:
        """Start the process, in the network namespace `netns` if one is given."""
        log.touch()
        args = (run, dict(env), log, netns)
        self._process = _CONTEXT.Process(target=_become, args=args, daemon=True)
        self._process.start()
        assert self._process.pid is not None
        self.pid: int = self._process.pid

    def poll(self) -> int | None:
        """Return its exit code if it has ended."""
        return self._process.exitcode

    returncode = property(poll)

    def send_signal(self, number: int) -> None:
        """Send it a signal, unless it has ended."""
        if self.poll() is None:
            os.kill(self.pid, number)

    def wait(self, timeout: float | None = None) -> int:
        """Return its exit code."""
        self._process.join(timeout)
        if self._process.exitcode is None:
            raise subprocess.TimeoutExpired(str(self.pid), timeout)
        return self._process.exitcode

    def terminate(self) -> None:
        """Send it SIGTERM, unless it has ended."""
        self._process.terminate()

    def kill(self) -> None:
        """Send it SIGKILL, unless it has ended."""
        self._process.kill()


ServiceProcess = Fork | subprocess.Popen[bytes]


def start_service(module: str, env: Mapping[str, str], log: Path | str) -> ServiceProcess:
    """Run `python -m MODULE`, appending its output to `log`. Fork if its code is preloaded."""
    is_preloaded = f"{module}.__main__" in _MAINS and env.get("PYTHONPATH") in (None, _PYTHONPATH)
    if is_preloaded and sys.platform == "linux":
        return Fork(partial(runpy.run_module, module, run_name="__main__"), env, Path(log))
    with Path(log).open("ab") as file:
        return subprocess.Popen([sys.executable, "-m", module], env=env, stdout=file, stderr=file)


def _become(run: Callable[[], None], env: dict[str, str], log: Path, netns: Path | None) -> None:
    libc = ctypes.CDLL(None)
    libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if netns is not None and libc.setns(os.open(netns, os.O_RDONLY), _CLONE_NEWNET):
        raise OSError(f"cannot enter the network namespace {netns}")
    with log.open("ab") as file:
        for output in (1, 2):
            os.dup2(file.fileno(), output)
    # Among them the pipe at whose end the original, and so each copy, ends with the tests.
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    os.environ.clear()
    os.environ.update(env)
    for main in _MAINS:
        sys.modules.pop(main, None)  # it runs anew, as the main program
    run()
