"""The Swift command as a process, and a network between it and its bridge that can fail."""

import json
import queue
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from roost.site.state_dir import StateDir

from scripts import swift_build
from tests.ios_bridge.conftest import Operator
from tests.support.network import Network
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

WITH_SWIFT = [
    pytest.mark.system,
    pytest.mark.thorough,
    pytest.mark.skipif(
        not (swift_build.is_available() and swift_build.COMMAND.exists()),
        reason="SKIPPED LOUDLY: the Swift package is not built; `make swift` builds and tests it",
    ),
]


class Command:
    """A running `roost-phone`."""

    def __init__(self, *words: object, program: Path = swift_build.COMMAND) -> None:
        self.process = Process(
            swift_build.with_swift(program, *words), text=True, bufsize=1,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            print("roost-phone:", line, end="")
            self._lines.put(line)
        self._lines.put("")

    def send_line(self, line: str) -> None:
        """Send a line that simulates an action of the user or the system."""
        print(line, file=self.process.stdin)

    def expect(self, begin: str) -> str:
        """Return the next line with this prefix."""
        while not (line := self._lines.get(timeout=DEADLINE_S)).startswith(begin):
            assert line, f"it ended with {self.process.wait()} before it said {begin!r}"
        return line

    def kill(self) -> None:
        """End it as iOS does, without warning."""
        with self.process:
            self.process.kill()
            self._reader.join(DEADLINE_S)


class AppDriver(Command):
    """The example app's logic and the package's data preparation, in a process."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, program=swift_build.COMMAND.with_name("AppDriver"))

    def request(self, action: str, **fields: object) -> Any:
        """Perform an action, and return the reply."""
        self.send_line(json.dumps({"action": action, **fields}, default=str))
        return json.loads(self.expect("{"))


@dataclass
class Roost:
    """A running `roost up --phones`."""

    state: StateDir
    operator: Operator
    port: int

    def run(self, *words: object) -> Any:
        """Run a command, and return its last JSON object."""
        options = ("--json", "--state", self.state.root)
        done = subprocess.run(
            [sys.executable, "-m", "roost.cli", *map(str, words), *options],
            capture_output=True, text=True, check=False, timeout=2 * DEADLINE_S,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout.splitlines()[-1])

    def start_round(
        self, round_id: str, *participants: str, options: tuple[object, ...] = ()
    ) -> None:
        """Start a round, and do not wait for it."""
        who = ",".join(participants)
        self.run("round", "start", "--id", round_id, "--on", who, "--detach", *options)

    def finish(self, round_id: str) -> dict[str, list[bytes]]:
        """Return what was published until a round ended, which it must do with all updates."""
        end = f"fl/rounds/{round_id}/complete"
        heard = self.operator.collect_until(end)
        outcome = json.loads(heard[end][0])
        assert outcome["outcome"] == "completed", outcome
        assert set(outcome["verdicts"].values()) == {"accepted"}, outcome
        return heard

    def await_presence(self, device: str, status: str) -> None:
        """Wait until a phone's presence has these values."""
        self.operator.wait(f"proplets/{device}/presence", lambda said: said["status"] == status)

    @contextmanager
    def app(self, device: str, folder: Path, **mounts: Path) -> Iterator["App"]:
        """Invite a phone, and run the command with the link until it waits for tasks."""
        app = App(device, folder / device, Network(self.port), mounts)
        link = self.run("phone", "invite", device)["link"]
        try:
            app.launch(link.replace(f":{self.port}/", f":{app.network.port}/")).expect("waiting")
            yield app
        finally:
            for each in app.commands:
                each.kill()
            app.network.close()


@dataclass
class App:
    """A phone with the Swift package."""

    device: str
    folder: Path
    network: Network
    mounts: dict[str, Path]
    commands: list[Command] = field(default_factory=list)

    @property
    def command(self) -> Command:
        """The one that was launched last."""
        return self.commands[-1]

    def launch(self, *words: object) -> Command:
        """Run the command."""
        mounts = [
            each for name, path in self.mounts.items() for each in ("--mount", f"{name}={path}")
        ]
        self.commands.append(Command("--state", self.folder, *mounts, *words))
        return self.command
