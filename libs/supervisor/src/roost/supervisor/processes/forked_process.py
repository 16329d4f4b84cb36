"""Services run in forks of this process, which has already imported most of what they need.

Forking saves about a second of CPU time per service, and the services share their modules' memory.
"""

import atexit
import gc
import os
import runpy
import signal
import sys
import threading
import traceback
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from typing import IO, NoReturn

from roost.chassis.import_gc import gc_paused_for_imports
from roost.supervisor.processes.process_identity import set_process_identity

_OUTPUT_FDS = (1, 2)


def preload_modules(modules: Iterable[str]) -> None:
    """Import the services' modules once, before forking."""
    with gc_paused_for_imports():
        import_module("roost.chassis.structlog_setup")  # Each service imports it once it runs.
        for main in dict.fromkeys(map(_main_module, modules)):
            import_module(main)
            del sys.modules[main]  # It is run again, as `__main__`.


def _main_module(module: str) -> str:
    package = import_module(module)
    return f"{module}.__main__" if hasattr(package, "__path__") else module


class ForkedProcess:
    """A fork that runs `python -m MODULE`, with the interface of `subprocess.Popen`.

    Args:
        name: The process name that `ps` and `top` show.
        argv: The command line: the interpreter, `-m`, the module and its arguments.
        env: The child's complete environment.
        pass_fds: The file descriptors that the child inherits.
        preexec: A hook that is called in the child before anything else.
    """

    pid: int

    def __init__(
        self,
        name: str,
        argv: Sequence[str],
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
        # The parent's handlers would swallow a signal that reaches the child before it is set up.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            self.pid = os.fork()
            if self.pid == 0:
                _run_child(name, argv, env, pass_fds, write_fd, preexec)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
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
    name: str,
    argv: Sequence[str],
    env: Mapping[str, str],
    pass_fds: Collection[int],
    output: int,
    preexec: Callable[[], None],
) -> NoReturn:
    """Run the service in the forked child, and exit without returning to the parent's code."""
    code = 1
    try:
        gc.freeze()  # Collecting would copy shared pages, and close reused file descriptors.
        preexec()
        _reset_signals()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for number in _OUTPUT_FDS:
            os.dup2(output, number)
        for number in map(int, os.listdir("/proc/self/fd")):  # noqa: PTH208 - numbers
            if number in pass_fds:
                os.set_inheritable(number, True)  # noqa: FBT003 - it has no keyword
            elif number > max(_OUTPUT_FDS):
                with suppress(OSError):
                    os.close(number)
        if not set_process_identity(name, argv, env):
            os.execve(argv[0], list(argv), env)  # noqa: S606 - slower, but `ps` names it
        sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
        os.environ.clear()
        os.environ.update(env)
        sys.argv = list(argv[2:])
        atexit._clear()  # noqa: SLF001 - drop the parent's exit handlers
        code = _run(sys.argv[0])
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
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for signum in (signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD):
        if signal.getsignal(signum) is not signal.SIG_IGN:  # as under nohup
            signal.signal(signum, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def _run(module: str) -> int:
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if end.code is None or isinstance(end.code, int):
            return end.code or 0
        print(end.code, file=sys.stderr)
        return 1
    return 0
