"""Services in copies of this process, which has loaded most of what they import.

Each starts a second of processor time sooner. It has the name of this process in `ps`, so this is
for a Roost that ends soon.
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

_OUTPUTS = (1, 2)


def load(modules: Iterable[str]) -> None:
    """Import what will run, once for all copies."""
    for module in modules:
        import_module(_main_of(module))
        del sys.modules[_main_of(module)]  # it runs anew, as the main program
    gc.freeze()  # a collection in one copy would write to memory that all share


def _main_of(module: str) -> str:
    package = import_module(module)
    return f"{module}.__main__" if hasattr(package, "__path__") else module


class Forked:
    """`python -m MODULE` without a new interpreter, as `subprocess.Popen` shows a process.

    Args:
        module: what runs.
        env: all of its environment.
        keeps: descriptors of this process that it gets.
        first: called in the new process.
    """

    pid: int

    def __init__(
        self, module: str, env: Mapping[str, str], keeps: Collection[int], first: Callable[[], None]
    ) -> None:
        if sys.platform == "win32":
            raise NotImplementedError
        reads, writes = os.pipe()
        sys.stdout.flush()
        sys.stderr.flush()
        self.pid = os.fork()
        if self.pid == 0:
            _become(module, env, {writes, *keeps}, writes, first)
        with suppress(OSError):  # whoever is first; a signal to the group must not miss it
            os.setpgid(self.pid, self.pid)
        os.close(writes)
        self.stdout: IO[bytes] = open(reads, "rb", buffering=0)  # noqa: PTH123, SIM115 - a pipe
        self._code: int | None = None

    def poll(self) -> int | None:
        """Its exit code if it has ended."""
        if sys.platform == "win32":
            raise NotImplementedError
        if self._code is None:
            found, status = os.waitpid(self.pid, os.WNOHANG)
            self._code = os.waitstatus_to_exitcode(status) if found else None
        return self._code

    def send_signal(self, number: int) -> None:
        """Send it a signal, unless it has ended."""
        if self.poll() is None:
            os.kill(self.pid, number)


def _become(
    module: str, env: Mapping[str, str], keeps: set[int], output: int, first: Callable[[], None]
) -> NoReturn:
    """Turn this copy into the service; it never returns to the code of the process it was."""
    code = 1
    try:
        first()
        _leave_signals()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for number in _OUTPUTS:
            os.dup2(output, number)
        for name in os.listdir("/proc/self/fd"):  # noqa: PTH208 - numbers
            if int(name) > max(_OUTPUTS) and int(name) not in keeps - {output}:
                with suppress(OSError):
                    os.close(int(name))
        sys.stdout.reconfigure(write_through=True)  # type: ignore[union-attr]
        os.environ.clear()
        os.environ.update(env)
        sys.argv = [module]
        atexit._clear()  # noqa: SLF001 - what this process was to do at its end
        code = _run(module)
    except BaseException:  # noqa: BLE001 - nothing may go on as the process that this was
        traceback.print_exc()
    finally:
        with suppress(Exception):
            threading._shutdown()  # type: ignore[attr-defined]  # noqa: SLF001 - as an interpreter
            atexit._run_exitfuncs()  # noqa: SLF001 - as above
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(code)


def _leave_signals() -> None:
    """Take no more part in the signals of the process that this was, nor in their handlers."""
    if sys.platform == "win32":
        raise NotImplementedError
    os.setpgid(0, 0)
    signal.set_wakeup_fd(-1)
    for ending in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD):
        signal.signal(ending, signal.SIG_DFL)


def _run(module: str) -> int:
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if end.code is None or isinstance(end.code, int):
            return end.code or 0
        print(end.code, file=sys.stderr)
        return 1
    return 0
