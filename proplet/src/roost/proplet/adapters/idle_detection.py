"""Idle detection, which frees the memory of a proplet that has had no work for a while."""

import json
import os
import sqlite3
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.background import PeriodicTask
from roost.chassis.clock import boot_time
from roost.chassis.effects import Publish
from roost.chassis.files import write_atomic
from roost.chassis.logs import get_logger
from roost.chassis.mqtt.session import SESSION_EXPIRY_S, Session
from roost.chassis.storage.store import STORE_NAME, open_readonly
from roost.proplet.adapters.fleet_pace import PaceFollower
from roost.proplet.adapters.input_cache import REPORT_STEP_MB, InputCache
from roost.proplet.adapters.last_will import clean_shutdown_presence
from roost.proplet.adapters.owner_alerts import CHANNELS_FILE
from roost.proplet.adapters.owner_requests import REQUESTS_DIR
from roost.proplet.device_resources import DISK_RESERVE_MB
from roost.proplet.guest.derived_cache import DERIVED_DIR, DerivedCache, source_files
from roost.proplet.runtimes.consent.store import DECISIONS_FILE_NAME
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.proplet.settings import PropletSettings
from roost.proplet.worker.process_tree import descendant_pids
from roost.protocol.task.topics import TELEMETRY

POLL_S: Final = 5.0
MAX_IDLE_S: Final = 6 * 3600.0
"""The longest idle period. Waking refreshes the CA certificate and the broker's addresses."""
_MIN_IDLE_S: Final = 60.0
_THREADS: Final = Path("/proc/self/task")
_HANDOVER_FILE: Final = "idle.json"
_PENDING_EFFECTS_SQL: Final = "SELECT count(*) FROM outbox WHERE kind != 'Execute'"
"""Counts pending effects. ``Execute`` rows last a whole run, and runs are tracked separately."""


@dataclass
class IdleWatcher:
    """A watcher that replaces an idle proplet with a smaller process that waits for work.

    Attributes:
        settings: The proplet's settings.
        session: The proplet's broker connection.
        is_busy: Returns whether anything is running, apart from Roost's version maintenance.
        will: Returns the proplet's last will.
        exec_command: Shuts down the proplet and replaces this process with the given command.
        clock: Returns Unix time in seconds, as used by timers.
        pace: The follower of the manager's pace, or None to ignore it.
    """

    settings: PropletSettings
    session: Session
    is_busy: Callable[[], bool]
    will: Callable[[], Publish]
    exec_command: Callable[[Sequence[str]], None]
    clock: Callable[[], float]
    pace: PaceFollower | None = None
    _since: float = field(default_factory=boot_time)

    @property
    def periodic_task(self) -> PeriodicTask:
        """The periodic job that checks for idleness."""
        return PeriodicTask(POLL_S, "idle", self.poll)

    def poll(self) -> None:
        """Replace the proplet with a low-memory process if it has had no work for long enough."""
        now, due_s = boot_time(), self._due_s()
        peer = self.session.peer
        if self.is_busy() or _has_children() or due_s is None or peer is None:
            self._since = now
        elif now >= self._since + self.settings.idle_s:
            get_logger().info("proplet.idle", wakes_in_s=round(due_s))
            self.exec_command(self._prepare_idle_command(peer, now + due_s))

    def _due_s(self) -> float | None:
        """Return the seconds until the proplet has scheduled work, or None if it must stay up."""
        if time.time() < self.settings.least_time:
            return None  # only the full proplet can validate certificates without a correct clock
        try:
            with open_readonly(self.settings.state_dir / STORE_NAME) as state:
                (pending,) = state.execute(_PENDING_EFFECTS_SQL).fetchone()
                (next_at,) = state.execute("SELECT min(at) FROM timers").fetchone()
        except sqlite3.Error:
            return None
        due_s = MAX_IDLE_S if next_at is None else min(MAX_IDLE_S, next_at - self.clock())
        return None if pending or due_s < _MIN_IDLE_S else due_s

    def _prepare_idle_command(self, peer: tuple[str, int], until: float) -> list[str]:
        """Write the idle process's configuration file and return its command line."""
        settings, will, prefix = self.settings, self.will(), self.settings.topic_prefix
        data = settings.data_dir
        program_files = settings.programs or (() if data is None else (data / "programs.toml",))
        files = [*program_files, *([] if data is None else [data, data / "mounts.toml"])]
        projects = ProjectStore(settings.state_dir)
        files += [projects.decisions_file, projects.trust_file]
        files.append(settings.state_dir / DECISIONS_FILE_NAME)
        files.append(settings.state_dir / REQUESTS_DIR)
        files.append(settings.state_dir.absolute() / CHANNELS_FILE)
        derived = settings.state_dir / DERIVED_DIR
        DerivedCache(derived, self.clock).sweep()  # The idle process sees only later changes.
        files += source_files(derived)
        config = {
            "host": peer[0],
            "port": peer[1],
            "tunnel_url": settings.tunnel_url if settings.tunnel else None,
            "server_name": settings.server_name,
            "ca_file": str(settings.ca_file) if settings.tls else None,
            "client_id": prefix + settings.proplet_id,
            "username": settings.username,
            "keepalive_s": settings.keepalive_s,
            "session_s": SESSION_EXPIRY_S,
            "presence": [
                prefix + will.topic,
                will.payload.decode(),
                clean_shutdown_presence(will).payload.decode(),
            ],
            "telemetry": prefix + TELEMETRY.format(proplet_id=settings.proplet_id),
            "telemetry_s": settings.telemetry_s,
            "disk": {
                "folder": str(settings.state_dir.absolute()),
                "reserve_mb": DISK_RESERVE_MB,
                "cache_mb": InputCache.from_settings(settings).size_mb(),
                "step_mb": REPORT_STEP_MB,
            },
            "files": [str(file.absolute()) for file in files],
            "lock": str(settings.state_dir.absolute() / "lock"),
            "until": until,
        }  # fmt: skip
        if self.pace is not None:
            config["schedule"] = [self.pace.schedule.phase, self.pace.schedule.idle_period_s]
            config["reconnect_delay_s"] = self.pace.reconnect_delay_s
        file = settings.state_dir.absolute() / _HANDOVER_FILE
        write_atomic(file, json.dumps(config).encode(), mode=0o600)
        return [sys.executable, "-m", "roost.proplet.idle", str(file)]


def _has_children() -> bool:
    """Return whether this process has live children, such as a worker waiting for a guest."""
    pids: list[str] = []
    for thread in _THREADS.iterdir():
        try:
            pids += (thread / "children").read_text().split()
        except OSError:  # the thread has exited, and another one has its children
            if thread.name == str(os.getpid()):  # or the kernel lacks CONFIG_PROC_CHILDREN
                pids += map(str, descendant_pids(os.getpid()))
    return any(map(_is_alive, pids))


def _is_alive(pid: str) -> bool:
    """Return whether a process is alive. An exited process has an empty command line."""
    try:
        return bool(Path("/proc", pid, "cmdline").read_bytes())
    except OSError:
        return False
