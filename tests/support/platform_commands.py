"""`roost` commands on macOS or Windows, as `tests.support.platform_emulation` emulates them."""

import json
import os
import queue
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

_EMULATOR = Path(__file__).with_name("platform_emulation.py")


def argv_on(system: str, *args: object) -> list[str]:
    """Return the arguments of a `roost` command on `darwin`, `win32` or `linux`."""
    how = ["-m"] if system == "linux" else ["-P", str(_EMULATOR), system]
    return [sys.executable, *how, "roost.cli", *map(str, args)]


def run_on(system: str, *args: object, **more: Any) -> subprocess.CompletedProcess[str]:
    """Run a command to its end."""
    return subprocess.run(
        argv_on(system, *args), capture_output=True, text=True, check=False, timeout=DEADLINE_S,
        **more,
    )  # fmt: skip


class BackgroundCommand:
    """A running command that prints JSON lines."""

    def __init__(self, process: Process[str]) -> None:
        self.process = process
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._heard: list[str] = []
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._heard.append(line)
            self._lines.put(line)
        self._lines.put(None)

    def await_line(self, wanted: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
        """Wait for the next matching line."""
        while True:
            try:
                line = self._lines.get(timeout=DEADLINE_S)
            except queue.Empty:
                line = None
            assert line is not None, "".join(self._heard)
            if line.startswith("{") and wanted(found := json.loads(line)):
                return dict(found)

    def await_note(self, words: str) -> str:
        """Wait for a note that contains this text."""
        return str(self.await_line(lambda said: words in said.get("note", ""))["note"])


@contextmanager
def running_on(
    system: str, name: str, *args: object, cwd: Path, **settings: str
) -> Iterator[BackgroundCommand]:
    """Run a command while the block runs, and end it with Ctrl-C."""
    with Process(
        argv_on(system, name, "--json", *args), stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, cwd=cwd, env={**os.environ, "ROOST_MDNS": "off", **settings},
    ) as process:  # fmt: skip
        talking = BackgroundCommand(process)
        try:
            yield talking
        finally:
            process.send_signal(signal.SIGCONT)
            process.send_signal(signal.SIGINT)
            process.wait(DEADLINE_S)
            talking.reader.join(DEADLINE_S)
