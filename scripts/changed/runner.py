"""Run the static checks and batches of test files until the time is used up."""

import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from scripts.changed.plugin import FAILURE
from scripts.changed.selection import fit_budget

LIMIT_S: Final = 300.0
STARTUP_S: Final = 15.0
"""The time that pytest and its workers take before the first test."""

_NO_TESTS_COLLECTED: Final = 5
_PYTEST: Final = (
    sys.executable, "-m", "pytest", "-q", "--no-header", "-m", "not thorough",
    "-p", "tests.support.progress", "-p", "scripts.changed.plugin",
    "--continue-on-collection-errors", "--dist=loadfile", "--no-loadscope-reorder",
)  # fmt: skip


@dataclass
class Runner:
    """One run against a deadline.

    Attributes:
        seconds_left: Returns the time until the deadline.
        run: Runs a command for at most the given seconds; returns None if it did not finish.
        cores: The number of test files that run at once.
        failed: The names of the steps that have failed.
    """

    seconds_left: Callable[[], float]
    run: Callable[[Sequence[str], float], int | None]
    cores: int
    failed: list[str] = field(default_factory=list)

    def run_checks(self, checks: Mapping[str, Sequence[str]]) -> list[str]:
        """Run the named commands, also after a failure. Return the names that did not finish."""
        unfinished = []
        for name, command in checks.items():
            left_s = self.seconds_left()
            code = self.run(command, left_s) if left_s > 0 else None
            if code is None:
                unfinished.append(name)
            elif code:
                self.failed.append(name)
        return unfinished

    def run_tests(self, tests: Sequence[str], costs: Mapping[str, float]) -> list[str]:
        """Run test files in order, and return the files that did not finish.

        Each batch holds only what should fit, because collecting every file could take a minute.
        On a fast machine, further batches use the remaining time.
        """
        pending = list(tests)
        while True:
            usable_s = self.seconds_left() - STARTUP_S
            # One file runs on one core, so a longer file cannot finish.
            short = [test for test in pending if costs.get(test, 0) <= usable_s]
            batch = fit_budget(short, costs, usable_s * self.cores)
            finished = self._run_batch(batch) if batch else set()
            pending = [test for test in pending if test not in finished]
            if not batch or not finished.issuperset(batch):
                return pending

    def _run_batch(self, batch: Sequence[str]) -> set[str]:
        with tempfile.TemporaryDirectory(prefix="roost-changed-") as folder:
            journal = Path(folder, "journal")
            journal.touch()
            options = (f"--journal={journal}", f"--numprocesses={min(self.cores, len(batch))}")
            code = self.run([*_PYTEST, *options, *batch], self.seconds_left())
            lines = set(journal.read_text("utf-8").splitlines())
        is_complete = code in (0, _NO_TESTS_COLLECTED)
        if FAILURE in lines or not (is_complete or code is None):
            self.failed.append("tests")
        return set(batch) if is_complete else lines - {FAILURE}
