"""The servers and brokers of a site with a standby, as processes on loopback."""

import json
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

SERVICES = ["manager", "coordinator", "model-server", "sum-server"]


@dataclass
class Machine:
    """A running `roost up` or `roost broker serve`."""

    state: Path
    process: Process[bytes]

    @property
    def at(self) -> tuple[object, ...]:
        """The options that direct a command to this machine."""
        return "--state", self.state

    def events(self, name: str) -> list[dict[str, Any]]:
        """Return the events of a kind that the command has printed."""
        lines = self.state.with_suffix(".out").read_text().split("\n")[:-1]
        return [event for event in map(json.loads, lines) if event.get("event") == name]

    def wait_for(self, name: str, **fields: object) -> dict[str, Any]:
        """Wait for an event with the given fields, and return it."""

        def find() -> dict[str, Any] | None:
            assert self.process.poll() is None, self.state.with_suffix(".out").read_text()
            return next((e for e in self.events(name) if fields.items() <= e.items()), None)

        return wait_until(find)

    def kill(self) -> None:
        """Kill the supervisor and its children, as a power failure does."""
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGSTOP)
            ended = [event["service"] for event in self.events("ended")]
            for event in self.events("started"):
                if event["service"] in ended:
                    ended.remove(event["service"])
                    continue
                with suppress(ProcessLookupError):
                    os.kill(event["pid"], signal.SIGKILL)
            self.process.kill()
            self.process.wait(DEADLINE_S)


@contextmanager
def machine(state: Path, env: dict[str, str], *args: object) -> Iterator[Machine]:
    """Run a `roost` command on a state folder, and kill it afterwards."""
    argv = [sys.executable, "-m", "roost.cli", *map(str, args), "--json", "--state", str(state)]
    with state.with_suffix(".out").open("wb") as out:
        process = Process(argv, env={**os.environ, **env}, stdout=out, cwd=state.parent)
    running = Machine(state, process)
    try:
        yield running
    finally:
        running.kill()
