"""The restartable processes of a fleet: Mosquitto and the services."""

import os
import signal
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from roost.site.broker_config.mosquitto import find_mosquitto, mosquitto_config

from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

POLL_S = 0.02
LOOPBACK = "127.0.0.1"
ROOT = Path(__file__).parents[3]
WORKLOADS = ROOT / "workloads"
PROPLETS = ("proplet-1", "proplet-2", "proplet-3")
SERVICES = ("manager", "model-server", "coordinator", *PROPLETS)


class DiedError(AssertionError):
    """A process exited unexpectedly."""


@dataclass
class ManagedProcess:
    """A service's process, which can be killed and restarted.

    Attributes:
        name: The service.
        begin: Starts a process of it.
        log: The log file.
        pids: All processes it ever was.
        process: The present one, None after a kill.
    """

    name: str
    begin: Callable[[], Process[bytes]]
    log: Path
    pids: list[int] = field(default_factory=list)
    process: Process[bytes] | None = None

    def start(self) -> None:
        """Start a new process, and write its pid to a file for the failpoints."""
        self.process = self.begin()
        self.pids.append(self.process.pid)
        self.log.with_name(f"{self.name}.pid").write_text(str(self.process.pid))

    def kill(self) -> None:
        """Kill the process with SIGKILL."""
        assert self.process is not None
        self.process.kill()
        self.reap()

    def reap(self) -> None:
        """Wait until the killed process has exited."""
        assert self.process is not None
        code = self.process.wait(DEADLINE_S)
        assert code == -signal.SIGKILL, f"{self.name} ended with {code}\n{self.log_tail()}"
        self.process = None

    def stop(self) -> int:
        """Stop the process cleanly and return its exit code."""
        if self.process is None:
            return 0
        self.process.terminate()
        try:
            return self.process.wait(DEADLINE_S)
        finally:
            self.process.kill()

    def log_tail(self, lines: int = 40) -> str:
        """Return the end of the log."""
        text = self.log.read_text(errors="replace").splitlines()[-lines:]
        return "\n".join([f"--- {self.name}", *text])


class Broker(ManagedProcess):
    """A real Mosquitto with the configuration of `roost up`, optionally without persistence."""

    def __init__(self, folder: Path, *, persistence: bool, address: str = LOOPBACK) -> None:
        program = find_mosquitto()
        assert program is not None
        self.address, self.port = address, free_port()
        self.folder = folder
        self.persistence = persistence
        store = folder / "store"
        store.mkdir(parents=True, exist_ok=True)
        config = mosquitto_config(store, self.port).replace(LOOPBACK, address)
        if not persistence:
            config = config.replace("persistence true", "persistence false")
        (folder / "mosquitto.conf").write_text(config)
        super().__init__("broker", partial(self._run, program), folder / "broker.log")

    def _run(self, program: str) -> Process[bytes]:
        with self.log.open("ab") as log:
            argv = (program, "-c", self.folder / "mosquitto.conf")
            return Process(argv, stdout=log, stderr=log)

    @property
    def url(self) -> str:
        """The broker's URL."""
        return f"mqtt://{self.address}:{self.port}"

    def start(self) -> None:
        """Begin, and wait until it listens."""
        super().start()
        assert wait_open(self.address, self.port, DEADLINE_S), self.log_tail()

    def has_saved(self, topic: str) -> bool:
        """Return whether a topic is in the saved store, which the broker restores after a kill."""
        store = self.folder / "store" / "mosquitto.db"
        return store.exists() and topic.encode() in store.read_bytes()

    def save(self) -> None:
        """Make the broker save its store now. A kill loses all later messages."""
        assert self.process is not None
        store = self.folder / "store" / "mosquitto.db"
        store.unlink(missing_ok=True)
        os.kill(self.process.pid, signal.SIGUSR1)
        wait_until(store.exists, "the store is saved", max_pause_s=POLL_S)  # an atomic rename


def check_running(watched: Iterable[ManagedProcess]) -> None:
    """Check that no process has exited without being killed by the test.

    Raises:
        DiedError: If a watched process has exited; the message includes its log.
    """
    for life in watched:
        if life.process is not None and life.process.poll() is not None:
            raise DiedError(f"{life.name} ended, and nobody had killed it\n{life.log_tail()}")


def service(
    name: str, url: str, folder: Path, netns: Path | None = None, **settings: Any
) -> ManagedProcess:
    """Return a service that is not started yet, below a launcher that can kill it at an instant."""
    home = folder / name
    (home / "state").mkdir(parents=True, exist_ok=True)
    is_proplet = name.startswith("proplet-")
    module = f"roost.{'proplet' if is_proplet else name.replace('-', '_')}"
    env = {
        "ROOST_BROKER": url,
        "ROOST_STATE_DIR": str(home / "state"),
        "ROOST_LOG_FORMAT": "json",
        "ROOST_WORKLOADS": str(WORKLOADS),
        **{name: str(value) for name, value in settings.items()},
    }
    if is_proplet:
        env |= {"ROOST_PROPLET_ID": name, "ROOST_DATA_DIR": str(home / "data"), "ROOST_SLOTS": "2"}
    argv = [
        sys.executable,
        "-m",
        "tests.system.faults.failpoint",
        module,
        folder,
        name,
        netns or "",
    ]
    log = folder / f"{name}.log"

    def begin() -> Process[bytes]:
        with log.open("ab") as file:
            return Process(argv, cwd=ROOT, env=os.environ | env, stdout=file, stderr=file)

    return ManagedProcess(name, begin, log)
