"""A client for the fork server that starts workers, which is launched and relaunched on demand."""

import contextlib
import os
import socket
import subprocess
import sys
import threading
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from roost.proplet.guest.wasmtime_discovery import (
    bytecode_flags,
    engine_library,
    engine_version,
    worker_import_paths,
)

START_LIMIT_S: Final = 60.0
_CODE: Final = (
    "import sys; sys.path[1:1] = sys.argv[3:]; "
    "from roost.proplet.worker.fork_server import main; main()"
)
_ANSWER_BYTES: Final = 16


class ForkServerClient:
    """A handle to a ``roost.proplet.worker.fork_server`` process, which exits with this object."""

    def __init__(self) -> None:
        """Initialize the handle without launching the process."""
        self._lock = threading.Lock()
        self._control: socket.socket | None = None
        self._end: weakref.finalize[..., ForkServerClient] | None = None

    def start(self, files: Sequence[int], bytecode: Path) -> int:
        """Start a worker and return its process id.

        Args:
            files: The file descriptors to pass to it; see ``roost.proplet.worker.fork_server``.
            bytecode: The directory for Python bytecode, without which startup takes three times
                as long.

        Raises:
            OSError: If the process cannot be started.
        """
        with self._lock:
            reply = self._request_worker(files)
            if not reply:  # the starter was never launched, or exited after being idle
                self._launch(bytecode)
                reply = self._request_worker(files)
        if not reply:
            raise OSError("the process that starts guests exited immediately")
        worker = int(reply)
        if worker < 0:
            raise OSError(-worker, os.strerror(-worker))
        return worker

    def kill(self, worker: int) -> None:
        """Kill a worker, unless it has already exited."""
        with self._lock, contextlib.suppress(OSError):  # on error, it died with the starter
            if self._control is not None:
                self._control.send(str(worker).encode())

    def _request_worker(self, files: Sequence[int]) -> bytes:
        if sys.platform == "win32" or self._control is None:
            return b""
        try:
            socket.send_fds(self._control, [b"start"], files)
            return self._control.recv(_ANSWER_BYTES)
        except ConnectionError:
            return b""
        except TimeoutError:  # a late reply would be mistaken for the next worker's
            self._control = None
            raise

    def _launch(self, bytecode: Path) -> None:
        if sys.platform == "win32":
            raise OSError("Windows cannot pass file descriptors to a running process")
        if self._end is not None:
            self._end()
        control, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        control.settimeout(START_LIMIT_S)
        flags = ["-I", "-S", *bytecode_flags(bytecode)]
        engine = engine_library(), engine_version().partition(".")[0]
        with child_end:
            process = subprocess.Popen(  # noqa: S603 - runs the current interpreter
                [sys.executable, *flags, "-c", _CODE, *engine, *worker_import_paths()],
                stdin=child_end.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
                env={"TOKIO_WORKER_THREADS": "1"},  # WASI starts a thread per core otherwise.
                cwd="/",
            )
        self._control = control
        self._end = weakref.finalize(self, _end, process, control)


def _end(process: "subprocess.Popen[bytes]", control: socket.socket) -> None:
    control.close()
    process.kill()
    process.wait()
