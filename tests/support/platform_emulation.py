"""Emulates macOS or Windows by hiding Python's Linux-only features from Roost's modules.

    python -m tests.support.platform_emulation win32 roost.cli task list
    python -m tests.support.platform_emulation darwin program.py

run `python -m roost.cli task list` and `python program.py` so. Libraries and Python's own modules
are unchanged, since they support these systems. Child Python processes inherit the emulation.

Windows also has its ways with files and processes here: see `_files_as_on_windows`. The file that
ELSEWHERE_LAPTOP names says, as JSON, what a laptop's `battery` has, whether it is `plugged`, and
for how long it `slept_s`.
"""

import builtins
import contextlib
import errno
import fcntl
import importlib.abc
import importlib.machinery
import json
import os
import re
import runpy
import select
import signal
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import psutil

LAPTOP = "ELSEWHERE_LAPTOP"
#: /proc for psutil, which has other ways on those systems, and for this file.
_PROC = "/./proc"
_O_BINARY = 1 << 30
_JUNCTION = 0xA0000003
_NAME = r'(?i)(?!(con|prn|aux|nul|com\d|lpt\d)(\..*)?$)([^<>:"|?*]*[^<>:"|?*. ]|\.{0,2})'

#: What each system has not. macOS lacks what Linux alone has, Windows all that is Unix.
LINUX_MODULES = ("spwd", "ossaudiodev")
UNIX_MODULES = (
    "crypt", "curses", "fcntl", "grp", "nis", "posix", "pty", "pwd", "readline", "resource",
    "syslog", "termios", "tty",
)  # fmt: skip
LINUX = {
    "os": (
        "O_DIRECT", "O_NOATIME", "O_PATH", "O_TMPFILE", "copy_file_range", "eventfd", "fdatasync",
        "getrandom", "getxattr", "listxattr", "memfd_create", "pidfd_open", "posix_fadvise",
        "posix_fallocate", "removexattr", "sched_getaffinity", "sched_getparam",
        "sched_getscheduler", "sched_setaffinity", "sched_setscheduler", "setresgid", "setresuid",
        "setxattr", "splice", "unshare", "setns", "pipe2", "eventfd_write", "ST_NOEXEC", "waitid",
    ),
    "signal": ("SIGPOLL", "SIGPWR", "SIGRTMAX", "SIGRTMIN", "SIGSTKFLT", "pidfd_send_signal",
               "sigtimedwait", "sigwaitinfo"),
    "socket": ("AF_ALG", "AF_CAN", "AF_NETLINK", "AF_PACKET", "AF_VSOCK", "SOCK_CLOEXEC",
               "SOCK_NONBLOCK", "SO_BINDTODEVICE", "SO_PEERCRED", "TCP_USER_TIMEOUT"),
    "select": ("epoll",),
    "time": ("CLOCK_BOOTTIME", "CLOCK_TAI"),
}  # fmt: skip
UNIX = {
    "os": (
        "EX_OK", "O_ACCMODE", "O_ASYNC", "O_CLOEXEC", "O_DIRECTORY", "O_DSYNC", "O_NDELAY",
        "O_NOCTTY", "O_NOFOLLOW", "O_NONBLOCK", "O_SYNC", "WEXITSTATUS", "WIFEXITED", "WIFSIGNALED",
        "WNOHANG", "WTERMSIG", "chown", "chroot", "confstr", "ctermid", "fchdir", "fchmod",
        "fchown", "fork", "forkpty", "fpathconf", "fstatvfs", "getegid", "geteuid", "getgid",
        "getgroups", "getloadavg", "getpgid", "getpgrp", "getpriority", "getsid", "getuid",
        "initgroups", "killpg", "lchown", "lockf", "major", "minor", "mkfifo", "mknod", "nice",
        "openpty", "pathconf", "posix_spawn", "pread", "preadv", "pwrite", "pwritev", "readv",
        "register_at_fork", "sched_yield", "sendfile", "set_blocking", "setegid", "seteuid",
        "setgid", "setgroups", "setpgid", "setpriority", "setregid", "setreuid", "setsid", "setuid",
        "statvfs", "sync", "sysconf", "tcgetpgrp", "ttyname", "uname", "wait", "wait3", "wait4",
        "waitid", "writev",
    ),
    "signal": (
        "SIGALRM", "SIGBUS", "SIGCHLD", "SIGCONT", "SIGHUP", "SIGIO", "SIGKILL", "SIGPIPE",
        "SIGPROF", "SIGQUIT", "SIGSTOP", "SIGSYS", "SIGTRAP", "SIGTSTP", "SIGTTIN", "SIGTTOU",
        "SIGURG", "SIGUSR1", "SIGUSR2", "SIGVTALRM", "SIGWINCH", "SIGXCPU", "SIGXFSZ", "SIG_BLOCK",
        "SIG_SETMASK", "SIG_UNBLOCK", "alarm", "getitimer", "pause", "pthread_kill",
        "pthread_sigmask", "setitimer", "siginterrupt", "sigpending", "sigwait",
    ),
    "socket": ("AF_UNIX", "CMSG_LEN", "CMSG_SPACE", "SCM_RIGHTS", "SO_REUSEPORT", "recv_fds",
               "send_fds", "sethostname", "socketpair_unix"),
    "select": ("poll",),
    "time": ("CLOCK_MONOTONIC", "CLOCK_REALTIME", "clock_getres", "clock_gettime",
             "clock_settime", "pthread_getcpuclockid", "tzset"),
}  # fmt: skip


class _Poorer(ModuleType):
    """A module without some of its attributes; the others are those of the module itself."""

    def __init__(self, real: ModuleType, lacking: frozenset[str], own: Mapping[str, Any]) -> None:
        super().__init__(real.__name__)
        self.__dict__.update(_real=real, _lacking=lacking, **own)

    def __getattr__(self, name: str) -> Any:
        if name in self.__dict__["_lacking"]:
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return getattr(self.__dict__["_real"], name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self.__dict__["_real"], name, value)


class _Loader(importlib.abc.Loader):
    """Gives a module of Roost another `import` before its code runs."""

    def __init__(self, real: Any, importing: Callable[..., Any]) -> None:
        self._real, self._importing = real, importing

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)

    def create_module(self, spec: importlib.machinery.ModuleSpec) -> ModuleType | None:
        made: ModuleType | None = self._real.create_module(spec)
        return made

    def exec_module(self, module: ModuleType) -> None:
        module.__dict__["__builtins__"] = {**vars(builtins), "__import__": self._importing}
        self._real.exec_module(module)


class _Finder(importlib.abc.MetaPathFinder):
    """Finds modules of Roost as Python does, for `_Loader` to load."""

    def __init__(self, importing: Callable[..., Any]) -> None:
        self._importing = importing

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> importlib.machinery.ModuleSpec | None:
        if not name.startswith("roost."):
            return None
        spec = importlib.machinery.PathFinder.find_spec(name, path, target)
        if spec is not None and isinstance(spec.loader, importlib.machinery.SourceFileLoader):
            spec.loader = _Loader(spec.loader, self._importing)
        return spec


def emulate(system: str) -> None:
    """Let the modules of Roost that are imported from now on see `darwin` or `win32`."""
    windows = system == "win32"
    gone = frozenset(LINUX_MODULES + (UNIX_MODULES if windows else ()))
    own: dict[str, dict[str, Any]] = {"sys": {"platform": system}, "os": {}}
    own["time"] = {"time": lambda: time.time() + _slept_s()}
    if windows:
        own["os"] = {"name": "nt", "open": _open_files_alone, "lstat": _with_reparse_tag}
        own["os"] |= {"O_BINARY": _O_BINARY, "fstat": _without_owners}
        own["time"]["monotonic"] = lambda: time.monotonic() + _slept_s()
    else:
        own["time"]["clock_gettime"] = lambda clock: time.clock_gettime(clock) + _slept_s()
    windows_own = {
        "msvcrt": SimpleNamespace(LK_NBLCK=2, locking=_locking),
        "_winapi": SimpleNamespace(CreateJunction=os.symlink),
    }
    poorer = {
        name: _Poorer(
            sys.modules[name],
            frozenset(LINUX.get(name, ()) + (UNIX.get(name, ()) if windows else ())),
            own.get(name, {}),
        )
        for name in ("os", "select", "signal", "socket", "sys", "time")
    }

    def importing(name: str, *rest: Any, **more: Any) -> Any:
        if name.partition(".")[0] in gone:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        if windows and name in windows_own:
            return windows_own[name]
        found = builtins.__import__(name, *rest, **more)
        return poorer.get(found.__name__, found)

    assert not any(name.startswith("roost.") for name in sys.modules), "too late"
    sys.meta_path.insert(0, _Finder(importing))
    psutil.PROCFS_PATH, psutil.sensors_battery = _PROC, _battery
    _hide_proc()
    _children_play(system)
    if windows:
        _files_as_on_windows()


def _laptop() -> dict[str, Any]:
    named = os.environ.get(LAPTOP)
    return json.loads(Path(named).read_bytes()) if named else {}


def _slept_s() -> float:
    return float(_laptop().get("slept_s", 0))


def _battery() -> SimpleNamespace | None:
    said = _laptop()
    if "battery" not in said:
        return None
    return SimpleNamespace(percent=said["battery"], power_plugged=said["plugged"])


def _children_play(system: str) -> None:
    """Start each Python through this file; on Windows without what `subprocess` refuses there."""
    start = subprocess.Popen.__init__

    def playing(self: Any, args: Any, *more: Any, **options: Any) -> None:
        if system == "win32":
            assert not options.get("pass_fds"), "pass_fds not supported on Windows"
            assert not options.get("preexec_fn"), "preexec_fn is not supported on Windows"
            options["start_new_session"] = bool(options.pop("creationflags", 0))
        if not isinstance(args, str) and Path(args[0]).name.startswith("python"):
            words = [str(each) for each in args if each != "-S"]  # psutil lies in site-packages
            flags = 1
            while words[flags][0] == "-" and words[flags] not in ("-c", "-m"):
                flags += 2 if words[flags] in ("-X", "-W") else 1
            rest = words[flags + (words[flags] == "-m") :]
            args = [*words[:flags], "-P", __file__, system, *rest]
        start(self, args, *more, **options)

    subprocess.Popen.__init__ = playing  # type: ignore[method-assign, assignment]


def _files_as_on_windows() -> None:
    """Let this process neither move nor remove what it has open, nor make a symbolic link.

    Nor can it name a file as a device is called, or sync one that it only reads.
    """

    def refuse(path: Any, number: int = errno.EACCES) -> None:
        raise OSError(number, f"{os.strerror(number)} (on Windows)", str(path))

    def heard(event: str, args: tuple[Any, ...]) -> None:
        if event in ("os.remove", "os.rename"):
            for path in filter(_is_open, args[: 2 if event == "os.rename" else 1]):
                refuse(path)
        elif event == "os.mkdir" and not re.fullmatch(_NAME, Path(os.fsdecode(args[0])).name):
            refuse(args[0], errno.EINVAL)

    def synced(handle: int, sync: Callable[[int], None] = os.fsync) -> None:
        if fcntl.fcntl(handle, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY:
            refuse(handle, errno.EBADF)
        sync(handle)

    sys.addaudithook(heard)
    os.fsync = synced  # type: ignore[assignment]
    os.symlink = lambda _target, link, *_, **__: refuse(link, errno.EPERM)  # type: ignore[assignment]


def _is_open(path: Any) -> bool:
    """Whether this process has a file open, or one in a folder."""
    whole = os.path.abspath(os.fsdecode(path))  # noqa: PTH100 - links stay what they are
    for name in os.listdir(f"{_PROC}/self/fd"):  # noqa: PTH208 - Path would drop the dot
        with contextlib.suppress(OSError):
            if f"{os.readlink(f'{_PROC}/self/fd/{name}')}/".startswith(f"{whole}/"):  # noqa: PTH115
                return True
    return False


def _locking(handle: int, _how: int, _size: int) -> None:
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES)) from None


def _with_reparse_tag(path: Any) -> SimpleNamespace:
    found = os.lstat(path)
    tag = _JUNCTION if stat.S_ISLNK(found.st_mode) else 0
    return SimpleNamespace(st_mode=found.st_mode, st_reparse_tag=tag)


def _without_owners(handle: int) -> os.stat_result:
    """Return an open file's status as on Windows: writable by everybody or nobody."""
    found = os.fstat(handle)
    mode = found.st_mode | (0o666 if found.st_mode & stat.S_IWUSR else 0o444)
    return os.stat_result((mode, *found[1:]))


def _open_files_alone(path: Any, flags: int, mode: int = 0o777) -> int:
    """Open a file as Windows does: never a folder, and as text by default.

    A text that is opened to read and write loses a Ctrl-Z at its end.
    """
    if Path(path).is_dir():
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
    handle = os.open(path, flags & ~_O_BINARY, mode)
    last = os.fstat(handle).st_size - 1
    is_text = flags & (os.O_ACCMODE | _O_BINARY) == os.O_RDWR
    if is_text and last >= 0 and os.pread(handle, 1, last) == b"\x1a":
        os.ftruncate(handle, last)
    return handle


def _hide_proc() -> None:
    """Let /proc be missing, for this whole process."""

    def refuse(path: object) -> None:
        if isinstance(path, str | os.PathLike) and str(path).startswith("/proc"):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))

    def heard(event: str, args: tuple[Any, ...]) -> None:
        if event in ("open", "os.listdir", "os.scandir"):
            refuse(args[0])

    def without(call: Callable[..., Any]) -> Callable[..., Any]:
        def called(path: Any, *args: Any, **more: Any) -> Any:
            refuse(path)
            return call(path, *args, **more)

        return called

    sys.addaudithook(heard)
    for name in ("lstat", "readlink", "stat"):  # which no hook hears of
        setattr(os, name, without(getattr(os, name)))


if __name__ == "__main__":
    del select, signal, socket  # imported to be in sys.modules
    emulate(sys.argv[1])
    sys.argv[:] = sys.argv[2:]
    if sys.argv[0] == "-c":
        exec(sys.argv.pop(1), {"__name__": "__main__"})
    elif sys.argv[0].endswith(".py"):
        sys.path.insert(0, str(Path(sys.argv[0]).absolute().parent))
        runpy.run_path(sys.argv[0], run_name="__main__")
    else:
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
