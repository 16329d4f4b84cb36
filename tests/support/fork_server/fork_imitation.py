"""Makes a fork behave like the new interpreter that its client would otherwise have started."""

# ruff: noqa: SIM115 - the standard streams stay open
import atexit
import builtins
import ctypes
import gc
import os
import platform
import resource
import runpy
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from fcntl import F_DUPFD, fcntl
from pathlib import Path
from types import ModuleType
from typing import NamedTuple, NoReturn

from roost.supervisor.processes.process_identity import set_process_identity

#: Prefixes of the variables that Python, the C library or a preloaded module reads at startup.
_STARTUP_VARIABLES = (
    "PYTHON", "LD_", "GLIBC_", "MALLOC_", "OMP_NUM_", "OPENBLAS_NUM_", "COVERAGE_", "NO_COLOR",
    "FORCE_COLOR",
)  # fmt: skip
#: Prefixes of the variables that `roost.train` reads on import.
_TASK_VARIABLES = ("ROOST_TASK=", "ROOST_CONTROL=", "TORCHELASTIC_")
_AS_INSTALLED = str(Path(__file__).parents[2] / "as_installed")
_CREDENTIALS = ("Uid", "Gid", "Groups", "CapEff", "NoNewPrivs", "Seccomp", "Cpus_allowed")
_LIMITS = {getattr(resource, name) for name in dir(resource) if name.startswith("RLIMIT_")}
_SYS_CLONE = {"x86_64": 56, "aarch64": 220}
_CLONE_PARENT, _CLONE_CHILD_CLEARTID, _CLONE_CHILD_SETTID = 0x8000, 0x200000, 0x1000000
_PR_SET_PDEATHSIG, _PR_GET_TID_ADDRESS = 1, 40
_LIBC = ctypes.PyDLL(None)


class Request(NamedTuple):
    """A command to run.

    Attributes:
        argv: The interpreter, then `-m MODULE` or a script, then the arguments.
        env: The complete environment.
        cwd: The working directory.
        fds: The number that each file descriptor of the message has in the fork.
        role: `child` or `session leader` for a child of the client; `stand-in` otherwise.
    """

    argv: list[str]
    env: dict[str, str]
    cwd: str
    fds: list[int]
    role: str


def exit_with_parent() -> None:
    """Have the kernel kill this process when its parent exits, so that it cannot outlive pytest."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def _status(pid: int | str) -> dict[str, str]:
    lines = Path(f"/proc/{pid}/status").read_text(errors="replace").splitlines()
    return {name: value for name, _, value in (line.partition(":") for line in lines)}


def _context(pid: int | str) -> list[object]:
    """Return the properties of a process that a fork cannot take over."""
    status, folder = _status(pid), Path(f"/proc/{pid}")
    links = [folder / "root", *(folder / "ns" / name for name in ("mnt", "net", "user", "uts"))]
    return [
        *map(status.get, _CREDENTIALS),
        *map(os.readlink, links),
        (folder / "cgroup").read_text(),
    ]


def _startup_settings(env: Mapping[str, str]) -> set[str]:
    paths = [path for path in env.get("PYTHONPATH", "").split(":") if path != _AS_INSTALLED]
    variables = {**env, "PYTHONPATH": ":".join(paths), "PYTHONUNBUFFERED": ""}
    settings = {f"{name}={value}" for name, value in variables.items()}
    prefixes = _STARTUP_VARIABLES + (_TASK_VARIABLES if "roost.train" in sys.modules else ())
    return {setting for setting in settings if setting.startswith(prefixes)}


def _locale(env: Mapping[str, str]) -> str:
    return env.get("LC_ALL") or env.get("LC_CTYPE") or env.get("LANG") or "C.UTF-8"


def can_imitate(request: Request, client: int, fds: list[int]) -> bool:
    """Return whether a fork would behave like a new interpreter that the client starts."""
    return (
        Path(request.argv[0]).parent == Path(sys.executable).parent
        and _startup_settings(request.env) == _startup_settings(os.environ)
        and _locale(request.env).endswith(".UTF-8")
        and (request.role == "stand-in" or client == os.getppid())
        and _context(client) == _context("self")
        and not any(map(os.isatty, fds))
    )


def fork_sibling() -> int:
    """Fork as `os.fork` does, but as a child of this process's parent. Return -1 on failure.

    The parent can then wait for the fork, and is charged with its CPU time, as with any child.
    """
    thread_id, word = ctypes.c_void_p(), ctypes.c_long
    number = _SYS_CLONE.get(platform.machine())
    if number is None or _LIBC.prctl(_PR_GET_TID_ADDRESS, ctypes.byref(thread_id), 0, 0, 0):
        return -1
    flags = _CLONE_PARENT | _CLONE_CHILD_SETTID | _CLONE_CHILD_CLEARTID | signal.SIGCHLD
    ctypes.pythonapi.PyOS_BeforeFork()
    # The kernel updates the C library's copy of the thread ID. Architectures disagree on whether
    # its address is the fourth argument or the fifth, and ignore the other.
    pid = _LIBC.syscall(word(number), word(flags), None, None, thread_id, thread_id)
    (ctypes.pythonapi.PyOS_AfterFork_Parent if pid else ctypes.pythonapi.PyOS_AfterFork_Child)()
    return pid


def _inherit_from(client: int) -> None:
    """Take over the client's umask, resource limits and ignored signals."""
    status = _status(client)
    os.umask(int(status["Umask"], 8))
    for limit in _LIMITS:
        resource.setrlimit(limit, resource.prlimit(client, limit))
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
        is_ignored = int(status["SigIgn"], 16) >> (number - 1) & 1
        signal.signal(number, signal.SIG_IGN if is_ignored else default)


def _replace_files(sources: list[int], targets: list[int], link: int) -> None:
    """Give the received file descriptors their numbers, and close all others.

    The connection to the client is closed last, because the client then uses the fork.
    """
    *copies, link_copy = [fcntl(fd, F_DUPFD, max(targets) + 1) for fd in (*sources, link)]
    for copy, target in zip(copies, targets, strict=True):
        os.dup2(copy, target)
    for fd in {int(entry.name) for entry in Path("/proc/self/fd").iterdir()} - {
        *targets,
        link_copy,
    }:
        with suppress(OSError):
            os.close(fd)
    os.close(link_copy)


def _open_streams(env: Mapping[str, str]) -> None:
    errors = "surrogateescape" if _locale(env) == "C.UTF-8" else "strict"
    buffering = 1 if env.get("PYTHONUNBUFFERED") else -1
    sys.stdin = sys.__stdin__ = open(0, encoding="utf-8", errors=errors, closefd=False)
    sys.stdout = sys.__stdout__ = open(1, "w", buffering, "utf-8", errors, closefd=False)
    sys.stderr = sys.__stderr__ = open(2, "w", 1, "utf-8", "backslashreplace", closefd=False)


def _become(request: Request, client: int, fds: list[int], link: socket.socket) -> None:
    """Turn this fork into the requested process, and send its ID to the client."""
    exit_with_parent()
    if request.role != "child":  # A stand-in forwards the signals that its group receives.
        os.setsid()
    _inherit_from(client)
    os.chdir(request.cwd)
    program = request.argv[0 if request.argv[1] == "-m" else 1]
    set_process_identity(Path(program).name, request.argv, request.env)
    link.send(b"%d" % os.getpid())
    _replace_files(fds, request.fds, link.fileno())
    _open_streams(request.env)
    os.environ.clear()
    os.environ.update(request.env)
    time.tzset()
    tempfile.tempdir = None
    if generator := sys.modules.get("numpy.random"):
        generator.seed()
    if torch := sys.modules.get("torch"):
        torch.default_generator.seed()
    gc.enable()


def _run_main(argv: list[str]) -> int:
    """Run a module or a script as the main program, and return its exit code."""
    sys.orig_argv = argv
    main = sys.modules["__main__"] = ModuleType("__main__")
    main.__builtins__ = builtins
    try:
        if argv[1] == "-m":
            sys.argv = ["-m", *argv[3:]]  # Packages see this, until the module has been found.
            sys.path.insert(0, str(Path.cwd()))
            if not hasattr(sys.modules.get(argv[2]), "__path__"):
                sys.modules.pop(argv[2], None)  # It runs again, as the main program.
            runpy._run_module_as_main(argv[2])
        else:
            sys.argv = argv[1:]
            script = Path(argv[1]).absolute()
            main.__file__ = str(script)
            sys.path.insert(0, str(script.resolve().parent))
            exec(compile(script.read_bytes(), script, "exec"), vars(main))
    except SystemExit as end:
        if end.code is None or isinstance(end.code, int):
            return end.code or 0
        print(end.code, file=sys.stderr)
        return 1
    return 0


def run_fork(request: Request, client: int, fds: list[int], link: socket.socket) -> NoReturn:
    """Run a request in this fork, and exit as an interpreter does, without freeing each object."""
    code = 1
    try:
        _become(request, client, fds, link)
        code = _run_main(request.argv)
    except BaseException as error:  # noqa: BLE001 - it must not unwind into the server's loop
        sys.last_type, sys.last_value, sys.last_traceback = sys.exc_info()
        sys.excepthook(*sys.exc_info())
        code = -signal.SIGINT if isinstance(error, KeyboardInterrupt) else 1
    finally:
        with suppress(BaseException):
            threading._shutdown()
            atexit._run_exitfuncs()
            sys.stdout.flush()
            sys.stderr.flush()
        if code == -signal.SIGINT:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            signal.raise_signal(signal.SIGINT)
        os._exit(code)
