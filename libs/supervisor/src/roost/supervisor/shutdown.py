"""`roost down`: stopping the supervisor of a state folder, and waiting for its processes."""

import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from roost.client.errors import RoostError, UsageError, WaitTimeoutError
from roost.site.broker.selection import stop_orphaned_broker
from roost.site.process_info import command_line, has_exited, has_open_file, sample_process_tree
from roost.site.reporting import Reporter
from roost.site.state_dir import StateDir
from roost.site.supervision import Compose, RoostUp, find_supervisor

STOP_TIMEOUT_S: Final = 90.0
"""More than the time that the supervisor allows its services and then its broker."""
_IDENTIFY_S: Final = 1.0
_POLL_S: Final = 0.05
_SUPERVISOR_COMMANDS: Final = {"up", "serve"}


def stop_site(out: Reporter, state: StateDir, timeout_s: float = STOP_TIMEOUT_S) -> int | None:
    """Stop the `roost up` of a state folder. Return its pid, or None if none was running.

    Raises:
        UsageError: If something other than `roost up` runs the site or uses its folder.
        RoostError: If this user cannot stop it.
        WaitTimeoutError: If some of its processes do not exit.
    """
    if not isinstance(supervisor := find_supervisor(state), RoostUp):
        is_compose = isinstance(supervisor, Compose)
        command = "docker compose stop" if is_compose else "sudo systemctl stop roost.target"
        raise UsageError(f"{supervisor.name} runs this site: stop it with `{command}`")
    pid = _find_supervisor_pid(state)
    processes = [] if pid is None else _stop_supervisor(out, state, pid, timeout_s)
    instance = state.read_instance()
    if instance is not None and instance.kind != "external" and state.running_pid() is None:
        orphan = stop_orphaned_broker(instance.port, state)
        processes += [] if orphan is None else [orphan]
    if not _wait_until(lambda: all(map(has_exited, processes)), STOP_TIMEOUT_S):
        left = ", ".join(str(process) for process in processes if not has_exited(process))
        raise WaitTimeoutError(f"timed out waiting for these processes to exit: {left}")
    return pid or next(iter(processes), None)


def _find_supervisor_pid(state: StateDir) -> int | None:
    """Return the pid in the folder's lock, after checking that this process holds that lock.

    The pid alone may be stale: status checks take the lock briefly, and do not write theirs.
    """
    pid = None

    def is_identified() -> bool:
        nonlocal pid
        pid = state.running_pid()
        return pid is None or _holds_lock(pid, state)

    if not _wait_until(is_identified, _IDENTIFY_S):
        raise RoostError(
            f"cannot stop the Roost in {state.root}: it runs as another user, in a container or on "
            "another machine; run `roost down` there"
        )
    if pid is not None and _SUPERVISOR_COMMANDS.isdisjoint(command_line(pid)):
        raise UsageError(
            f"{state.root} is in use by pid {pid}, which is not `roost up`: wait for that command, "
            "or stop it with Ctrl-C"
        )
    return pid


def _holds_lock(pid: int, state: StateDir) -> bool:
    return pid > 0 and has_open_file(pid, state.root / "lock")


def _stop_supervisor(out: Reporter, state: StateDir, pid: int, timeout_s: float) -> list[int]:
    """Stop the supervisor, by force after `timeout_s`, and return the processes to wait for."""
    if sys.platform == "win32":
        raise NotImplementedError
    processes = [process.pid for process in sample_process_tree(pid)]
    out.status("stopping …")
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGTERM)
        os.kill(pid, signal.SIGCONT)  # It may be suspended with Ctrl-Z.
        if not _wait_until(lambda: has_exited(pid), timeout_s) and _holds_lock(pid, state):
            out.note(f"Roost did not stop within {timeout_s:g} s, so its processes are killed")
            for process in list(sample_process_tree(pid)):
                with suppress(ProcessLookupError):
                    os.kill(process.pid, signal.SIGKILL)
    return processes


def _wait_until(condition: Callable[[], bool], timeout_s: float) -> bool:
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(_POLL_S)
    return True
