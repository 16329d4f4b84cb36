"""A pytest plugin that prints progress every few seconds, even without a terminal."""

import os
import time
from typing import Final

import pytest

EVERY_S: Final = 10.0
ERROR_LINES: Final = 5


class Progress:
    """A reporter of the percentage and time, instead of dots, and of failures as they occur."""

    def __init__(self, reporter: pytest.TerminalReporter, began: float) -> None:
        self._reporter, self._began = reporter, began
        self._total = self._done = 0
        self._next = 0.0

    def _tell(self, text: str) -> None:
        minutes, seconds = divmod(int(time.time() - self._began), 60)
        self._reporter.ensure_newline()
        self._reporter.write_line(f"{minutes:>2}:{seconds:02}  {text}")
        self._reporter.flush()

    def pytest_sessionstart(self) -> None:
        """Before all tests are read, which takes a while."""
        self._tell("reading the tests")

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: list[str]) -> None:
        """Each process finds the same ones."""
        self._total = len(ids)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Without processes of its own, the run has found them here."""
        self._total = len(session.items) or self._total

    def pytest_runtest_logfinish(self) -> None:
        """Print the progress periodically."""
        self._done += 1
        if time.monotonic() >= self._next:
            self._next = time.monotonic() + EVERY_S
            self._tell(f"{self._done * 100 // max(self._total, 1):>3} % of {self._total:,} tests")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Report a failure and its cause immediately, since a run can take an hour."""
        if report.failed:
            self._tell(f"FAILED {report.nodeid}")
            errors = [line for line in report.longreprtext.splitlines() if line.startswith("E ")]
            for line in errors[:ERROR_LINES]:
                self._tell(f"{line:.200}")

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self, report: pytest.TestReport) -> tuple[str, str, str] | None:
        """Count tests without a letter for each."""
        if hasattr(report, "wasxfail"):
            return None
        in_test = report.when == "call"
        if report.passed:
            return ("passed", "", "PASSED") if in_test else ("", "", "")
        word = "skipped" if report.skipped else "failed" if in_test else "error"
        return word, "", word.upper()


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    """Only the process that people see has a terminal reporter and no parent."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if reporter is not None and not hasattr(config, "workerinput"):
        began = float(os.environ.get("TESTS_BEGAN", time.time()))
        config.pluginmanager.register(Progress(reporter, began))
