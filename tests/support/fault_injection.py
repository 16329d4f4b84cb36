"""A site for fault injection: services are paused, killed, duplicated or denied disk space."""

from __future__ import annotations

import os
import resource
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from roost.simulation.digits_data import partition_digits
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir

from tests.support.child_processes import children
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

from .cli import Roost, kill_and_wait, start

COMMAND_TIMEOUT_S = 60.0
# Said always: a broker that was killed may come back with the presence of a board long gone.
BOTH = ("--on", "proplet-1,proplet-2")
MODEL = ("model", "init", "--arch", "mlp", "--layers", "64,16,10")


@dataclass(frozen=True)
class FaultSite:
    """A running `roost up` whose output goes to a file.

    Attributes:
        state: its state folder.
        terminal: what it printed.
        process: the supervisor.
        port: its broker's.
    """

    state: StateDir
    terminal: Path
    process: Process[bytes]
    port: int

    @property
    def at(self) -> list[object]:
        """The options that direct a command to this site."""
        return ["--state", self.state.root]

    def read_output(self) -> str:
        """Return the output so far."""
        return self.terminal.read_text(errors="replace")

    def pid(self, program: str) -> int:
        """Return the pid of a program, found by the end of its command line or by a setting."""
        return wait_until(
            lambda: [pid for pid in children(self.process.pid) if program in command(pid)],
            f"{program} runs",
        )[0]

    @contextmanager
    def paused(self, program: str) -> Iterator[None]:
        """Pause a process for the duration of a block, as if its machine hung."""
        pid = self.pid(program)
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    def kill(self, program: str) -> None:
        """Kill a process, which the supervisor then restarts."""
        kill_and_wait(self.pid(program))

    @contextmanager
    def extra_service(self, module: str, log: Path, **settings: object) -> Iterator[Process[bytes]]:
        """Run an additional service on the same broker.

        Args:
            module: which service.
            log: gets what it prints.
            settings: without their ROOST_.
        """
        broker = {"ROOST_BROKER": f"mqtt://127.0.0.1:{self.port}"}
        env = {f"ROOST_{name.upper()}": str(value) for name, value in settings.items()}
        with log.open("wb") as out:
            process = Process(
                [sys.executable, "-m", f"roost.{module}"],
                env={**os.environ, **broker, **env},
                stdout=out,
                stderr=out,
            )
        try:
            yield process
        finally:
            process.kill()
            process.wait(DEADLINE_S)

    def await_output(
        self, words: Callable[[str], bool], since: int, log: Path | None = None
    ) -> str:
        """Wait until the site or an additional service has printed a text."""

        def read() -> str:
            beside = log.read_text(errors="replace") if log is not None else ""
            return self.read_output()[since:] + beside

        return wait_until(read, "the expected text is printed", accept=words)


def limit_files(pid: int, size: int) -> None:
    """Let no file of a process become larger, as on a full disk; the limit can be lifted again."""
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))


def pid_of(supervisor: int, name: str) -> int:
    """Return the current pid of a service or proplet, ignoring zombies."""
    shown = {f"ROOST_PROPLET_ID={name}", f"roost.{name}"}
    return wait_until(
        lambda: [pid for pid in children(supervisor) if shown & set(command(pid).split())],
        f"{name} runs",
    )[0]


def command(pid: int) -> str:
    """A process's command line and the proplet it is; empty if it is gone."""
    try:
        argv = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode()
        env = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError:
        return ""
    ids = [each.decode() for each in env if each.startswith(b"ROOST_PROPLET_ID=")]
    return " ".join([argv.strip(), *ids])


@contextmanager
def running_fault_site(folder: Path) -> Iterator[FaultSite]:
    """Two proplets with digits, a model, a broker, all started by `roost up`."""
    state, port, terminal = StateDir.at(folder / "state"), free_port(), folder / "terminal"
    partition_digits(state, ["proplet-1", "proplet-2"], 0)
    broker = "mosquitto" if find_mosquitto() else "embedded"
    options = ["--proplets", 2, "--port", port, "--broker", broker, "--state", state.root]
    with terminal.open("wb") as out:
        process = Process(
            [sys.executable, "-m", "roost.cli", "up", *map(str, options)], stdout=out, stderr=out
        )
    place = FaultSite(state, terminal, process, port)
    try:
        place.await_output(lambda text: "Roost is up: 2 proplets" in text, 0)
        with start(*MODEL, "--state", state.root) as init:
            assert init.wait(DEADLINE_S) == 0
        yield place
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(DEADLINE_S)


def run_round(place: FaultSite, roost: Roost, *args: object) -> str:
    """Return the output of `roost round start`, by default with two participants.

    It waits longer than a person: what the scenario before killed may only be starting.
    """
    who = () if "--on" in args else BOTH
    answer = roost("round", "start", *who, "--timeout", COMMAND_TIMEOUT_S, *args, *place.at)
    return answer.out + answer.err
