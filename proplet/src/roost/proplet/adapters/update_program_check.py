"""Checks that the programs which could be started before an update still can.

The owner's commands have side effects, so they are never run for this. Instead, `true` is run with
each program's folder, user, environment and sandbox.
"""

import json
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Final

from roost.chassis.files import write_atomic
from roost.proplet.errors import PropletError
from roost.proplet.guest import Stopper
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.runtime import Program, ProgramRuntime
from roost.protocol.task.request import Limits

_MAX_PROGRAMS: Final = 16
_PROBE_S: Final = 20.0


@dataclass(frozen=True)
class ProgramRegressionCheck:
    """A check that probes the approved programs before and after an update.

    Attributes:
        programs: The program runtime.
        baseline: The file in which the previous release lists the programs that it could start.
    """

    programs: ProgramRuntime
    baseline: Path

    def record_baseline(self, order: str) -> None:
        """Record which approved programs can be started now, for comparison after an update."""
        working = [name for name, entry in self._entries() if self._probe(name, entry) is None]
        with suppress(OSError):  # Without a baseline the check is only more lenient.
            write_atomic(self.baseline, json.dumps({"order": order, "working": working}).encode())

    # Stored: 0.2.0, for a missing baseline.
    def failure(self, order: str) -> str | None:
        """Return why a newly installed release fails to start approved programs, or None.

        Earlier releases leave no baseline. Then only an unexpected exception counts, because other
        failures may be due to the program's settings.
        """
        working = self._read_baseline(order)
        for name, entry in self._entries():
            if working is not None and name not in working:
                continue
            error = self._probe(name, entry)
            if error is None or (working is None and isinstance(error, PropletError | OSError)):
                continue
            return f"cannot start the program {name}: {error!r:.300}"
        return None

    def _entries(self) -> Iterator[tuple[str, ProgramEntry]]:
        return islice(self.programs.files.current().entries.items(), _MAX_PROGRAMS)

    def _read_baseline(self, order: str) -> list[str] | None:
        try:
            stored = json.loads(self.baseline.read_bytes())
        except (OSError, ValueError):
            return None
        return list(stored["working"]) if stored["order"] == order else None

    def _probe(self, name: str, entry: ProgramEntry) -> Exception | None:
        """Try to start a program with `true` in place of its command; return any error."""
        command = (shutil.which("true", path="/usr/bin:/bin") or "/bin/true",)
        probe = entry.model_copy(update={"command": command, "script": False, "stay": False})
        try:
            with tempfile.TemporaryDirectory(prefix="probe-", dir=self._folder()) as temporary:
                folder = Path(temporary)
                (folder / "in").mkdir()
                run = RunRequest(
                    "probe", 1, (), {}, folder / "in", folder / "out", folder / "stdout", {},
                    Limits(), _PROBE_S,
                )  # fmt: skip
                outcome = Program(name, probe, self.programs).run(run, Stopper(), None)
        except Exception as error:  # noqa: BLE001 - a broken release may raise anything
            return error
        return None if outcome.reason is None else OSError(outcome.message)

    def _folder(self) -> Path:
        """Return a probe folder on the programs' file system, since inputs move by renaming."""
        self.programs.folder.mkdir(parents=True, exist_ok=True)
        return self.programs.folder
