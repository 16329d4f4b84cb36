"""A background `roost up` process that lives as long as the command that started it."""

import json
import os
import queue
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from roost.client.errors import NoBroker, RoostError, UsageError, WaitTimeoutError
from roost.site.process_info import StartupTimeout
from roost.site.state_dir import StateDir
from roost.supervisor.processes.child_process import parent_death_hook, terminate_on_exit

_STARTUP_TIMEOUT_S = 90.0
_SHARED_STORAGE = ("ROOST_STORE_URL", "ROOST_BLOB_URL")
_POLL_S = 1.0
_SHUTDOWN_TIMEOUT_S = 20.0
Event = dict[str, Any]


class BackgroundRoost:
    """A `roost up --json` process whose events are read on a separate thread."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self._events: queue.SimpleQueue[Event | None] = queue.SimpleQueue()
        self.on_ended: Callable[[Event], None] = lambda _event: None
        threading.Thread(target=self._read, daemon=True).start()

    def ready(self, state: StateDir) -> Event:
        """Wait until all services and proplets are running, and return the `ready` event.

        Raises:
            RoostError: If the process reports an error or exits, or a proplet does not start.
            WaitTimeoutError: If startup stalls.
        """
        timeout = StartupTimeout(self.process.pid, _STARTUP_TIMEOUT_S)
        while True:
            if timeout.has_expired():
                raise WaitTimeoutError(
                    f"Roost did not start: no progress for {_STARTUP_TIMEOUT_S:g} s; see "
                    f"{state.logs}"
                )
            try:
                event = self._events.get(timeout=_POLL_S)
            except queue.Empty:
                continue
            if event is None:
                raise RoostError(
                    f"`roost up` exited before it was ready: see {state.logs / 'up.log'}"
                )
            if "error" in event:
                raise _as_error(event)
            if event.get("event") == "ready":
                if event["missing"]:
                    names = ", ".join(event["missing"])
                    raise RoostError(f"{names} did not start: see {state.logs}")
                return event

    def next(self, kind: str) -> Event:
        """Wait for the `roost up` process to print its next JSON event of the given kind.

        Raises:
            RoostError: If the process exits first.
            WaitTimeoutError: If no such event arrives in time.
        """
        deadline = time.monotonic() + _STARTUP_TIMEOUT_S
        while True:
            try:
                event = self._events.get(timeout=max(0.0, deadline - time.monotonic()))
            except queue.Empty:
                raise WaitTimeoutError(
                    f"timed out after {_STARTUP_TIMEOUT_S:g} s waiting for {kind!r}"
                ) from None
            if event is None:
                raise RoostError(f"`roost up` exited before the {kind!r} event")
            if event.get("event") == kind:
                return event

    def _read(self) -> None:
        assert self.process.stdout is not None
        with self.process.stdout as lines:
            for line in lines:
                event = json.loads(line)
                if event.get("event") == "ended":
                    self.on_ended(event)
                self._events.put(event)
        self._events.put(None)


def local_storage_environment() -> dict[str, str]:
    """Return this process's environment without the settings that lead to a real site's storage."""
    return {name: value for name, value in os.environ.items() if name not in _SHARED_STORAGE}


@contextmanager
def running_roost(
    state: StateDir, *options: str, env: Mapping[str, str] | None = None
) -> Iterator[BackgroundRoost]:
    """Run `roost up` for the duration of the `with` block, without `roost.toml`.

    Args:
        state: The state folder.
        options: Additional options for `roost up`.
        env: The environment, or None to inherit this process's.
    """
    state.logs.mkdir(parents=True, exist_ok=True)
    argv = [sys.executable, "-m", "roost.cli", "up", "--json", "--no-site-file"]
    argv += ["--state", str(state.root), *options]
    with (state.logs / "up.log").open("a") as log:
        process = subprocess.Popen(  # noqa: S603 - our own program
            argv,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
            process_group=0,
            preexec_fn=parent_death_hook(os.getpid()),  # noqa: PLW1509 - no thread runs yet
        )
    unwatch = terminate_on_exit(process.pid)
    try:
        yield BackgroundRoost(process)
    finally:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(_SHUTDOWN_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        unwatch()


def _as_error(event: Event) -> RoostError:
    """Convert the child's error event to the exception type that matches its exit code."""
    kinds = {kind.exit_code: kind for kind in (RoostError, UsageError, NoBroker, WaitTimeoutError)}
    return kinds.get(event.get("exit_code", 1), RoostError)(str(event["error"]))
