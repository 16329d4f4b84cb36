"""Gives the memory back of a proplet that had nothing to do for a while."""

import json
import os
import sqlite3
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.clock import boot_time
from roost.chassis.effects import Publish
from roost.chassis.files import write_whole
from roost.chassis.logs import get_logger
from roost.chassis.service import STORE_NAME, Every
from roost.chassis.session import SESSION_EXPIRY_S, Session
from roost.chassis.store import reading
from roost.proplet.adapters.last_will import last_word
from roost.proplet.settings import PropletSettings
from roost.proplet.worker.processes import below
from roost.protocol.task.topics import TELEMETRY

LOOK_S: Final = 5.0
LONGEST_S: Final = 6 * 3600.0
"""So often it wakes in any case: a newer authority is asked for, and the broker's addresses."""
_SOON_S: Final = 60.0
_THREADS: Final = Path("/proc/self/task")
_PLACE: Final = "idle.json"
#: A run stays there until it ends, and whether one goes on is known otherwise.
_LEFT: Final = "SELECT count(*) FROM outbox WHERE kind != 'Execute'"


@dataclass
class IdleWatch:
    """Finds out that there is nothing to do, and lets a smaller program wait for work.

    Attributes:
        settings: The proplet's.
        session: Its connection.
        is_busy: Whether anything runs here but what keeps the version of Roost.
        will: Returns its last will.
        become: Ends this process' work and lets it go on as another program.
        clock: Unix seconds, as timers have them.
    """

    settings: PropletSettings
    session: Session
    is_busy: Callable[[], bool]
    will: Callable[[], Publish]
    become: Callable[[Sequence[str]], None]
    clock: Callable[[], float]
    _since: float = field(default_factory=boot_time)

    @property
    def every(self) -> Every:
        """What looks again and again."""
        return Every(LOOK_S, "idle", self.look)

    def look(self) -> None:
        """Become smaller if nothing was to do for long enough."""
        now, due_s = boot_time(), self._due_s()
        peer = self.session.peer
        if self.is_busy() or _children() or due_s is None or peer is None:
            self._since = now
        elif now >= self._since + self.settings.idle_s:
            get_logger().info("proplet.idle", wakes_in_s=round(due_s))
            self.become(self._program(peer, now + due_s))

    def _due_s(self) -> float | None:
        """Return the seconds until this proplet itself has to do something; None: now, or soon."""
        if time.time() < self.settings.least_time:
            return None  # only the proplet can judge certificates without a clock
        try:
            with reading(self.settings.state_dir / STORE_NAME) as state:
                (left,) = state.execute(_LEFT).fetchone()
                (next_at,) = state.execute("SELECT min(at) FROM timers").fetchone()
        except sqlite3.Error:
            return None
        due_s = LONGEST_S if next_at is None else min(LONGEST_S, next_at - self.clock())
        return None if left or due_s < _SOON_S else due_s

    def _program(self, peer: tuple[str, int], until: float) -> list[str]:
        """Write down what the smaller program needs, and return its command."""
        settings, will, prefix = self.settings, self.will(), self.settings.topic_prefix
        data = settings.data_dir
        named = settings.programs or (() if data is None else (data / "programs.toml",))
        files = [*named, *([] if data is None else [data, data / "mounts.toml"])]
        place = {
            "host": peer[0],
            "port": peer[1],
            "server_name": settings.server_name,
            "ca_file": str(settings.ca_file) if settings.tls else None,
            "client_id": prefix + settings.proplet_id,
            "username": settings.username,
            "keepalive_s": settings.keepalive_s,
            "session_s": SESSION_EXPIRY_S,
            "presence": [
                prefix + will.topic, will.payload.decode(), last_word(will).payload.decode()
            ],
            "telemetry": prefix + TELEMETRY.format(proplet_id=settings.proplet_id),
            "telemetry_s": settings.telemetry_s,
            "files": [str(file.absolute()) for file in files],
            "lock": str(settings.state_dir.absolute() / "lock"),
            "until": until,
        }  # fmt: skip
        file = settings.state_dir.absolute() / _PLACE
        write_whole(file, json.dumps(place).encode(), mode=0o600)
        return [sys.executable, "-m", "roost.proplet.idle", str(file)]


def _children() -> bool:
    """Tell whether this process has others, such as one that waits for the next guest."""
    found: list[str] = []
    for thread in _THREADS.iterdir():
        try:
            found += (thread / "children").read_text().split()
        except OSError:  # the thread has exited, and another one has its children
            if thread.name == str(os.getpid()):  # or the kernel lacks CONFIG_PROC_CHILDREN
                found += map(str, below(os.getpid()))
    return any(map(_lives, found))


def _lives(pid: str) -> bool:
    """Tell whether a process still does something: one that has ended has no command any more."""
    try:
        return bool(Path("/proc", pid, "cmdline").read_bytes())
    except OSError:
        return False
