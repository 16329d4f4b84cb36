"""The client of `roost.train.simulated.import_server`, which a sweep's simulations share."""

import atexit
import json
import os
import socket
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.proplet.guest.process import READ_BYTES
from roost.simulation.workers.script_process import EXIT_S, ForkServerProcess, send_request
from roost.train.project.project_sources import SOURCES_VARIABLE
from roost.train.simulated.private_copy import LAYOUT_VARIABLE
from roost.train.simulated.write_guard import RULES_VARIABLE

IDLE_S: Final = 300.0
"""How long the libraries stay in memory after the last simulation."""
_RUN_VARIABLES: Final = ("ROOST_KEPT", SOURCES_VARIABLE, LAYOUT_VARIABLE, RULES_VARIABLE)
"""The variables that differ between the runs of a sweep, and that no library reads."""


class ImportServer:
    """At most one process that has imported libraries. It starts on demand, and stops when idle."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process: ForkServerProcess | None = None
        self._key: object = None
        self._users = 0
        self._timer: threading.Timer | None = None

    def acquire(
        self, command: Sequence[str], env: Mapping[str, str], folder: str, log: Path
    ) -> ForkServerProcess | None:
        """Return a process for this environment, or None while another simulation needs another."""
        shared = {name: value for name, value in env.items() if name not in _RUN_VARIABLES}
        key = os.getpid(), command[0], shared, folder
        with self._lock:
            if self._timer is not None:
                self._timer.cancel()
            if self._process is None or key != self._key or self._process.is_outdated:
                if self._users:
                    return None
                self._stop()
                own = {**env, "ROOST_IMPORT_SERVER": "1"}
                self._process, self._key = ForkServerProcess(command, own, folder, log), key
            self._users += 1
            return self._process

    def release(self) -> None:
        """Record that a simulation has ended."""
        with self._lock:
            self._users -= 1
            self._timer = threading.Timer(IDLE_S, self.stop_if_idle)
            self._timer.daemon = True
            self._timer.start()

    def stop_if_idle(self) -> None:
        """Stop the process, unless a simulation is using it."""
        with self._lock:
            if not self._users:
                self._stop()

    def _stop(self) -> None:
        if self._process is not None:
            self._process.close()
            self._process = None


IMPORT_SERVER: Final = ImportServer()
atexit.register(IMPORT_SERVER.stop_if_idle)


class ForkedServer:
    """A simulation's fork server that is itself a fork of the import server."""

    def __init__(
        self,
        parent: ForkServerProcess,
        command: Sequence[str],
        env: Mapping[str, str],
        folder: str,
        log: Path,
    ) -> None:
        self._requests, requests = socket.socketpair()
        self._status, status = socket.socketpair()
        log.parent.mkdir(parents=True, exist_ok=True)
        with requests, status, log.open("ab") as output:
            parent.request([status.fileno(), output.fileno(), output.fileno(), requests.fileno()])
        own = {name: env.get(name, "") for name in _RUN_VARIABLES}
        own |= {"ROOST_COMMAND": json.dumps(list(command)), "ROOST_FOLDER": folder}
        with suppress(OSError):  # The first task reports that the server is gone.
            self._status.sendall(json.dumps({"env": own}).encode() + b"\n")

    def request(self, descriptors: Sequence[int]) -> None:
        """Request a fork with these file descriptors. If the server is gone, they just close."""
        send_request(self._requests, descriptors)

    def close(self) -> None:
        """Stop the server and all of its forks."""
        self._requests.close()
        with self._status, suppress(OSError):  # Closing the status socket kills it.
            self._status.settimeout(EXIT_S)
            while self._status.recv(READ_BYTES):
                pass
        IMPORT_SERVER.release()


def start_fork_server(
    command: Sequence[str], env: Mapping[str, str], folder: str, log: Path, *, shares_imports: bool
) -> ForkServerProcess | ForkedServer:
    """Start a simulation's fork server, if allowed with the imports of an earlier simulation."""
    if shares_imports and (parent := IMPORT_SERVER.acquire(command, env, folder, log)):
        return ForkedServer(parent, command, env, folder, log)
    return ForkServerProcess(command, env, folder, log)
