"""A pytest plugin that measures each test file, and starts the longest files first.

All tests of a file run in one worker, so a long file that starts last delays the whole run.
`--slowest-files=N` prints lines in the format of tests/slowest.txt, by which files are sorted.
"""

import os
from collections import Counter
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.support.site_sharing import group_of

RECORDED = Path(__file__).parents[1] / "slowest.txt"
_CPU_AT_SETUP = pytest.StashKey[float]()


def _cpu_seconds() -> float:
    """Return the CPU time of this process and of the descendants that were waited for."""
    return sum(os.times()[:4])


def _file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


def recorded_seconds() -> dict[str, float]:
    """Return the recorded duration of each slow file."""
    lines = RECORDED.read_text("utf-8").splitlines()
    rows = [line.split() for line in lines if line and not line.startswith("#")]
    return {file: float(wall) for wall, _cpu, file in rows}


class FileTimings:
    """Wall and CPU seconds per test file, including fixtures."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._wall, self._cpu = Counter(), Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Add a test's setup, call or teardown to its file."""
        self._wall[_file_of(report.nodeid)] += report.duration
        self._cpu[_file_of(report.nodeid)] += getattr(report, "cpu_seconds", 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Print the slowest files and the total."""
        terminalreporter.section("slowest files: wall and CPU seconds")
        for file, wall in self._wall.most_common(self._count):
            terminalreporter.write_line(f"{wall:5.0f} {self._cpu[file]:5.0f}  {file}")
        total = f"{self._wall.total():5.0f} {self._cpu.total():5.0f}"
        terminalreporter.write_line(f"{total}  all {len(self._wall)} files")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--slowest-files", type=int, metavar="N", help="print the N slowest files")


def pytest_configure(config: pytest.Config) -> None:
    if count := config.getoption("--slowest-files"):
        config.pluginmanager.register(FileTimings(count))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    seconds = recorded_seconds()

    def position(item: pytest.Item) -> tuple[float, int]:
        group = group_of(item.nodeid)
        return -sum(seconds.get(file, 0.0) for file in group), group.index(_file_of(item.nodeid))

    items.sort(key=position)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    item.stash[_CPU_AT_SETUP] = _cpu_seconds()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "teardown":  # xdist sends a report's attributes to the main process.
        report.cpu_seconds = _cpu_seconds() - item.stash[_CPU_AT_SETUP]
    return report
