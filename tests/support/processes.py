"""Starts the processes of the tests, and runs Roost's own programs in forks of the fork server."""

import marshal
import os
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from inspect import signature
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

FORK_SERVER: Final = "TESTS_FORK_SERVER"
"""The variable that holds the fork server's address. Without it, nothing is forked."""

#: Prefixes of the modules whose `python -m` runs in a fork.
_FORKED_MODULES: Final = ("roost.", "tests.system.faults.failpoint", "tests.system.cli.fast_clock")
#: The arguments of `Popen` that a fork does not imitate, with their defaults.
_NOT_IMITATED: Final = {
    "executable": None, "preexec_fn": None, "shell": False, "close_fds": True, "uid": None,
    "gid": None, "gids": None, "umask": -1, "process_group": -1,
}  # fmt: skip
_EXECUTE_CHILD: Final = signature(subprocess.Popen._execute_child)


class Process(subprocess.Popen):
    """A `subprocess.Popen` that starts `roost` and `python -m roost.…` without importing them.

    The fork is an ordinary child process, so waiting, signals and pipes work as usual. Any other
    program is executed, as is Roost in a test that is marked `new_interpreters`.
    """

    def __init__(self, *args: Any, server: str | None = None, **options: Any) -> None:
        """Start a program. `server` is the address of a fork server for any script or module."""
        self._server = server
        super().__init__(*args, **options)

    def _execute_child(self, *args: Any) -> None:
        call = _EXECUTE_CHILD.bind(self, *args)
        options = call.arguments
        if server := self._server:
            argv = list(map(os.fsdecode, options["args"]))
        else:
            server = os.environ.get(FORK_SERVER)
            argv = _python_arguments(options["args"]) if server else None
        if argv is None:
            super()._execute_child(*args)
            return
        env = dict(os.environ if options["env"] is None else options["env"])
        if (pid := _request_fork(server, argv, env, options)) is None:
            env.pop(FORK_SERVER, None)  # The caller expects the command itself, not a stand-in.
            call.arguments["env"] = env
            super()._execute_child(*call.args[1:])
            return
        self.pid, self._child_created = pid, True
        pipes = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
        self._close_pipe_fds(*(options[name] for name in pipes))


def _python_arguments(command: Sequence[object]) -> list[str] | None:
    """Return the interpreter and the arguments of a program to fork, or None for any other."""
    if isinstance(command, str | bytes | os.PathLike):
        return None
    argv = list(map(os.fsdecode, command))
    if argv[0] == str(Path(sys.executable).with_name("roost")):
        return [sys.executable, *argv]
    module = "".join(argv[2:3]) if argv[:2] == [sys.executable, "-m"] else ""
    return argv if module.startswith(_FORKED_MODULES) and module != "roost.train" else None


def _request_fork(
    server: str, argv: list[str], env: Mapping[str, Any], options: Mapping[str, Any]
) -> int | None:
    """Start a fork with the options of `Popen`. Return its ID, or None if it cannot be a fork."""
    cwd = Path(options["cwd"] or ".").absolute()
    if not cwd.is_dir() or any(options[name] != usual for name, usual in _NOT_IMITATED.items()):
        return None
    streams = enumerate(options[name] for name in ("p2cread", "c2pwrite", "errwrite"))
    fds = {target: target if fd == -1 else fd for target, fd in streams}
    fds |= {fd: fd for fd in options["pass_fds"]}
    env = {name: os.fsdecode(value) for name, value in env.items()}
    role = "session leader" if options["start_new_session"] else "child"
    request = marshal.dumps((argv, env, str(cwd), list(fds), role))
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as link, suppress(OSError):
        link.connect(server)
        socket.send_fds(link, [request], list(fds.values()))
        pid = int(link.recv(32) or 0)
        link.recv(1)  # The fork closes the connection when it has only the requested files.
        return pid or None
    return None


@contextmanager
def fork_server(
    python: Path | str = sys.executable,
    env: Mapping[str, str] | None = None,
    library: str | None = None,
) -> Iterator[str]:
    """Run a fork server, and yield its address.

    Requests wait until the server has imported `library`, or Roost if that is None.
    """
    script, preload = Path(__file__).with_name("fork_server"), [library] if library else []
    with TemporaryDirectory(prefix="forks-") as folder:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(f"{folder}/socket")
            listener.listen()
            server = Process(
                [python, "-P", script, str(listener.fileno()), *preload], env=env, cwd="/",
                pass_fds=[listener.fileno()], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
            )  # fmt: skip
        try:
            yield f"{folder}/socket"
        finally:
            has_failed = server.poll() is not None
            server.kill()
            server.wait()
        assert not has_failed, f"the fork server exited with {server.returncode}"


class LibraryServers(ExitStack):
    """The fork servers for training scripts: one for each library, from its first script.

    Attributes:
        is_enabled: Whether the current test's scripts may be forks.
    """

    def __init__(self) -> None:
        super().__init__()
        self.is_enabled = False
        self._addresses: dict[str, str] = {}

    def get_or_start(self, library: str, env: Mapping[str, str]) -> str | None:
        """Return the address of a library's server, or None if the test needs new interpreters."""
        if not self.is_enabled:
            return None
        if library not in self._addresses:
            self._addresses[library] = self.enter_context(fork_server(env=env, library=library))
        return self._addresses[library]


LIBRARY_SERVERS: Final = LibraryServers()


@contextmanager
def forks_of(python: Path, env: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Yield the variables that let another environment's commands be forks, if this test's are."""
    if FORK_SERVER not in os.environ:
        yield {}
        return
    with fork_server(python, env) as address:
        yield {FORK_SERVER: address}


def start_service(module: str, env: Mapping[str, str], log: Path | str) -> Process:
    """Run `python -m MODULE`, and append its output to `log`."""
    with Path(log).open("ab") as file:
        return Process([sys.executable, "-m", module], env=env, stdout=file, stderr=file)
