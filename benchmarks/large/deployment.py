"""A Roost server and its devices, driven through the `roost` command with default settings.

Each device has its own folder, and exchanges files with the server only through the broker.
"""

import getpass
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Self

from benchmarks.comparison import tree_cpu_s
from tests.support.ports import free_port

ROOT = Path(__file__).parents[2]
SCRIPTS = Path(__file__).with_name("scripts")
PROGRAM = "large"
"""The name of the program and of its model."""
START_TIMEOUT_S = 120
COMMAND_TIMEOUT_S = 1800
_ROOST = (sys.executable, "-m", "roost.cli")

Event = dict[str, Any]


class CommandError(Exception):
    """A `roost` command that failed.

    Attributes:
        events: The JSON objects that the command printed.
    """

    def __init__(self, message: str, events: list[Event]) -> None:
        super().__init__(message)
        self.events = events


def roost(
    *arguments: object, cwd: Path | None = None, env: Mapping[str, str] | None = None
) -> list[Event]:
    """Run a command, and return its JSON objects with their monotonic time as `printed_at`."""
    words = [str(argument) for argument in arguments]
    words.insert(words.index("--") if "--" in words else len(words), "--json")
    with (
        tempfile.TemporaryFile("w+") as stderr,
        subprocess.Popen(
            [*_ROOST, *words], stdout=subprocess.PIPE, stderr=stderr, cwd=cwd, env=_environment(env)
        ) as process,
    ):
        watchdog = threading.Timer(COMMAND_TIMEOUT_S, process.terminate)
        watchdog.start()
        try:
            events = [
                {**json.loads(line), "printed_at": time.monotonic()} for line in process.stdout
            ]
            process.wait()
        finally:
            watchdog.cancel()
            process.terminate()
        if process.returncode:
            stderr.seek(0)
            raise CommandError(
                f"`roost {' '.join(words)}` exited with {process.returncode}:\n"
                f"{stderr.read()[-3000:]}\n{json.dumps(events[-2:])[-3000:]}",
                events,
            )
    return events


def _completed_rounds(events: list[Event], rounds: int, devices: int) -> list[Event]:
    """Return the outcomes of training rounds, asserting that every device counted in each."""
    outcomes = [event for event in events if "verdicts" in event and not event.get("measure_on")]
    assert len(outcomes) == rounds, f"expected {rounds} rounds: {events}"
    for outcome in outcomes:
        assert list(outcome["verdicts"].values()) == ["accepted"] * devices, outcome
    return outcomes


class Deployment:
    """A context manager that runs `roost up` without local proplets.

    Args:
        folder: The folder for the server's and the devices' files.
        *options: More options of `roost up`.
        tls: Whether devices enroll and use TLS. Otherwise they use the plain loopback port.
        env: The environment of its processes, which can select a version of Roost.
    """

    def __init__(
        self, folder: Path, *options: str, tls: bool = True, env: Mapping[str, str] | None = None
    ) -> None:
        self.folder, self.state = folder, folder / "server"
        self.port = free_port()
        self.tls_port = free_port(others=2) if tls else None
        self.devices: list[str] = []
        self._options, self._env = options, env
        self._stack = ExitStack()
        self._processes: dict[Path, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        """Start the server, and wait until it is ready."""
        self.folder.mkdir(parents=True, exist_ok=True)
        options = ["--state", self.state, "--port", self.port, "--proplets", 0, "--json"]
        options += ["--dashboard-port", free_port(), *self._options]
        if self.tls_port:
            options += ["--listen", f"0.0.0.0:{self.tls_port}", "--host", "127.0.0.1"]
        log = self.folder / "up.log"
        with ExitStack() as on_failure:
            on_failure.callback(self._stack.close)
            self._start([*_ROOST, "up", *map(str, options)], log, {})
            self._wait(lambda: '"ready"' in log.read_text(), "the server")
            on_failure.pop_all()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Stop all processes, and fail if one of them crashed in the meantime."""
        with self._stack:
            if error_type is not None:
                self._print_logged_problems()
                return
            self._check_running()
            log = (self.folder / "up.log").read_text()
            assert '"restart_in_s"' not in log, f"a service crashed:\n{log}"

    def roost(self, *arguments: object) -> list[Event]:
        """Run a command against this server."""
        return roost(*arguments, "--state", self.state, env=self._env)

    def cpu_s(self) -> float:
        """Return the CPU seconds that the server and the devices have used, with their children."""
        return sum(tree_cpu_s(process.pid) for process in self._processes.values())

    def invite(self, name: str) -> str:
        """Return an invitation for a device or a site."""
        return self.roost("device", "invite", name)[-1]["line"]

    def device_folder(self, name: str) -> Path:
        """Return the folder with a device's state and data."""
        return self.folder / "proplets" / name

    def add_device(
        self, script: Sequence[object] = (), *, read: Sequence[Path] = (), port: int | None = None
    ) -> None:
        """Start a device.

        Args:
            script: The interpreter, the script and its arguments; empty to allow no program.
            read: More folders that the script may read.
            port: The port of a proxy to connect through, or None to connect directly.
        """
        name = f"device-{len(self.devices) + 1}"
        folder = self.device_folder(name)
        if self.tls_port:
            roost("device", "join", self.invite(name), "--dir", folder)
            lines = (folder / "proplet.env").read_text().splitlines()
            env = dict(line.split("=", 1) for line in lines if line.startswith("ROOST_"))
        else:
            env = {
                "ROOST_BROKER": f"mqtt://127.0.0.1:{self.port}",
                "ROOST_PROPLET_ID": name,
                "ROOST_TRUST_SITE": "true",
                "ROOST_STATE_DIR": str(folder / "state"),
                "ROOST_DATA_DIR": str(folder / "data"),
            }
        if port is not None:
            env["ROOST_BROKER"] = f"{env['ROOST_BROKER'].rpartition(':')[0]}:{port}"
        (folder / "data").mkdir(parents=True, exist_ok=True)
        if script:
            options = ["--file", folder / "data/programs.toml", "--user", getpass.getuser()]
            options += ["--stay", "--folder", SCRIPTS, "--env", "OMP_NUM_THREADS=1"]
            options += [word for path in (ROOT, *read) for word in ("--read", path)]
            command = [script[0], "-m", "roost.train", *script[1:]]
            roost("program", "allow", PROGRAM, *options, "--", *command)
        self._start([sys.executable, "-m", "roost.proplet"], folder / "proplet.log", env)
        self.devices.append(name)

    def await_devices(self) -> None:
        """Wait until all devices are online."""

        def are_online() -> bool:
            return json.dumps(self.roost("device", "list")).count('"online"') >= len(self.devices)

        self._wait(are_online, "the devices")

    def train(self, rounds: int, *options: str, program: str = PROGRAM) -> list[Event]:
        """Run an experiment on all devices, and return the outcome of each round."""
        self.await_devices()
        request = ["--program", program, "--model", PROGRAM, "--rounds", rounds, *options]
        events = self.roost("experiment", "start", *request)
        return _completed_rounds(events, rounds, len(self.devices))

    def pull(self, target: Path, version: int | str = "latest") -> Path:
        """Download a version of the model."""
        self.roost("model", "pull", version, "--model", PROGRAM, "-o", target)
        return target

    def _start(self, command: list[str], log: Path, env: Mapping[str, str]) -> None:
        with log.open("wb") as output:
            process = subprocess.Popen(
                command,
                stdout=output,
                stderr=output,
                cwd=self.folder,
                env={**_environment(self._env), **env},
            )
        self._processes[log] = process
        self._stack.callback(_stop, process)

    def _wait(self, condition: Callable[[], bool], subject: str) -> None:
        deadline = time.monotonic() + START_TIMEOUT_S
        while not condition():
            self._check_running()
            assert time.monotonic() < deadline, f"timed out waiting for {subject} to start"
            time.sleep(0.5)

    def _check_running(self) -> None:
        for log, process in self._processes.items():
            assert process.poll() is None, f"a process exited; {log}:\n{log.read_text()[-3000:]}"

    def _print_logged_problems(self) -> None:
        for log in [*self._processes, *self.state.glob("logs/*.log")]:
            lines = log.read_text(errors="replace").splitlines()
            problems = [line for line in lines if "warning" in line or "error" in line.lower()]
            for line in problems[-5:]:
                print(f"{log.relative_to(self.folder)}: {line[-1000:]}", file=sys.stderr)


def _environment(base: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return `base`, or this process's environment, with default settings except for mDNS.

    With mDNS, the broker would be advertised on the local network, and a device could bypass its
    proxy during an outage.
    """
    env = {
        name: value for name, value in (base or os.environ).items() if not name.startswith("ROOST_")
    }
    return {**env, "ROOST_MDNS": "off"}


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.send_signal(signal.SIGINT)
    try:
        process.wait(60)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
