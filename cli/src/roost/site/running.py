"""Which mosquitto runs on a broker's folder, and when it can take a signal."""

import os
import signal
import socket
import sys
import time
from contextlib import suppress
from pathlib import Path

from roost.client.errors import RoostError
from roost.site.paths import SitePaths
from roost.site.settings import Site, reached_here

if sys.platform != "linux":
    import psutil

_STARTS_WITHIN_S = 20.0
_LOOK_S = 0.02
_STARTED_S = 3.0
_RELOADS_WITHIN_S = 10.0


def running_pid(paths: SitePaths) -> int | None:
    """The mosquitto that runs on this folder's configuration, or None.

    A pid file outlives a killed process: what has that pid now may be anything.
    """
    try:
        pid = int(paths.pid.read_text())
    except (OSError, ValueError):
        return None
    where = _working_folder(pid)
    named = {Path(os.path.normpath(where / word)) for word in _words(pid)}
    return pid if paths.config in named else None


def started_pid(paths: SitePaths) -> int | None:
    """The same as soon as it can take a SIGHUP, which would end one that just starts.

    Mosquitto writes its pid file, reads its users and listens before it handles signals.

    Raises:
        RoostError: it takes too long to start.
    """
    deadline = time.monotonic() + _STARTS_WITHIN_S
    while (pid := running_pid(paths)) is not None and not _handles_hangup(pid):
        if time.monotonic() > deadline:
            raise RoostError(
                f"mosquitto (pid {pid}) does not get to run: once it does, `kill -HUP {pid}` lets "
                "it read what changed"
            )
        time.sleep(_LOOK_S)
    return pid


def await_reload(site: Site) -> None:
    """Wait until mosquitto is through with a reload: it forgets a SIGHUP that comes during one.

    It has one thread, so it is through when it hangs up on somebody who has nothing to say.
    """
    place = reached_here(site.listen), site.port
    if site.loopback_port is not None:
        place = "127.0.0.1", site.loopback_port
    # One that cannot be asked gets its signal all the same.
    with suppress(OSError), socket.create_connection(place, _RELOADS_WITHIN_S) as line:
        line.shutdown(socket.SHUT_WR)
        line.recv(1)


def _words(pid: int) -> list[str]:
    """The command of a process; none if it has ended."""
    if sys.platform != "linux":
        with suppress(psutil.Error):
            return list(psutil.Process(pid).cmdline())
    else:
        with suppress(OSError):
            return os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).split("\0")
    return []


def _handles_hangup(pid: int) -> bool:
    """Whether a process handles SIGHUP: bit 0 is signal 1 in SigCgt's hex mask (proc(5))."""
    if sys.platform != "linux":  # nobody tells there, so it is given its time
        with suppress(psutil.Error):
            return bool(time.time() - psutil.Process(pid).create_time() > _STARTED_S)
        return False
    try:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    except OSError:  # it has just ended
        return False
    caught = next(line.partition(":")[2] for line in lines if line.startswith("SigCgt:"))
    return bool(int(caught, 16) >> (signal.SIGHUP - 1) & 1)


def _working_folder(pid: int) -> Path:
    """Where a process runs; the top, where that is another user's affair."""
    if sys.platform != "linux":
        with suppress(psutil.Error):
            return Path(psutil.Process(pid).cwd())
        return Path("/")
    try:
        return Path(f"/proc/{pid}/cwd").readlink()
    except OSError:
        return Path("/")
