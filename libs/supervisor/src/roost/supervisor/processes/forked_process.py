"""Services run in forks of this process, which has already imported most of what they need.

Forking saves about a second of CPU time per service. The forks have this process's name in `ps`,
so this is meant for a short-lived Roost.
"""

import atexit
import gc
import os
import runpy
import signal
import sys
import threading
import traceback
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from importlib import import_module
from typing import IO, NoReturn

_OUTPUT_FDS = (1, 2)


def preload_modules(modules: Iterable[str]) -> None:
    """Import the services' modules once, before forking."""
    for module in modules:
        import_module(_main_module(module))
        del sys.modules[_main_module(module)]  # It is run again, as `__main__`.
    gc.freeze()  # A collection in a fork would write to shared pages.


def _main_module(module: str) -> str:
    package = import_module(module)
    return f"{module}.__main__" if hasattr(package, "__path__") else module


class ForkedProcess:
    """A fork that runs `python -m MODULE`, with the interface of `subprocess.Popen`.

    Args:
        module: The module to run.
        env: The child's complete environment.
        pass_fds: The file descriptors that the child inherits.
        preexec: A hook that is called in the child before anything else.
    """

    pid: int

    def __init__(
        self,
        module: str,
        env: Mapping[str, str],
        pass_fds: Collection[int],
        preexec: Callable[[], None],
    ) -> None:
        if sys.platform == "win32":
            raise NotImplementedError
        read_fd, write_fd = os.pipe()
        with suppress(OSError):  # They may be redirected to a full disk.
            sys.stdout.flush()
            sys.stderr.flush()
        self.pid = os.fork()
        if self.pid == 0:
            _run_child(module, env, {write_fd, *pass_fds}, write_fd, preexec)
        with suppress(OSError):  # Both sides set the group, so no group signal misses the child.
            os.setpgid(self.pid, self.pid)
        os.close(write_fd)
        self.stdout: IO[bytes] = open(read_fd, "rb", buffering=0)  # noqa: PTH123, SIM115 - a pipe
        self._code: int | None = None

    def poll(self) -> int | None:
        """Return the exit code, or None if the process is still running."""
        if sys.platform == "win32":
            raise NotImplementedError
        if self._code is None:
            exited_pid, status = os.waitpid(self.pid, os.WNOHANG)
            self._code = os.waitstatus_to_exitcode(status) if exited_pid else None
        return self._code

    def send_signal(self, number: int) -> None:
        """Send a signal to the process, unless it has exited."""
        if self.poll() is None:
            os.kill(self.pid, number)


def _run_child(
    module: str,
    env: Mapping[str, str],
    pass_fds: set[int],
    output: int,
    preexec: Callable[[], None],
) -> NoReturn:
    """Run the service in the forked child, and exit without returning to the parent's code."""
    code = 1
    try:
        preexec()
        _reset_signals()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for number in _OUTPUT_FDS:
            os.dup2(output, number)
        for name in os.listdir("/proc/self/fd"):  # noqa: PTH208 - numbers
            if int(name) > max(_OUTPUT_FDS) and int(name) not in pass_fds - {output}:
                with suppress(OSError):
                    os.close(int(name))
        sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
        os.environ.clear()
        os.environ.update(env)
        sys.argv = [module]
        atexit._clear()  # noqa: SLF001 - drop the parent's exit handlers
        code = _run(module)
    except BaseException:  # noqa: BLE001 - must not unwind into the parent's code
        traceback.print_exc()
    finally:
        with suppress(Exception):
            threading._shutdown()  # type: ignore[attr-defined]  # noqa: SLF001 - as an interpreter
            atexit._run_exitfuncs()  # noqa: SLF001 - as above
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(code)


def _reset_signals() -> None:
    """Leave the parent's process group and reset its signal handlers."""
    if sys.platform == "win32":
        raise NotImplementedError
    os.setpgid(0, 0)
    signal.set_wakeup_fd(-1)
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD):
        signal.signal(signum, signal.SIG_DFL)


def _run(module: str) -> int:
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if end.code is None or isinstance(end.code, int):
            return end.code or 0
        print(end.code, file=sys.stderr)
        return 1
    return 0
