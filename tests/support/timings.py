"""A pytest plugin that measures the CPU time of each test file, and starts the longest files first.

All tests of a file run in one worker, so a long file that starts last delays the whole run.
`--slowest-files=N` measures each worker's whole process tree, as CI measures a job. It prints the N
most expensive files, and saves all of them in build/timings. After a run of CI,
`python -m tests.support.timings` generates tests/slowest.txt from the saved timings.
"""

import os
import shlex
import sys
from collections import Counter
from collections.abc import Generator, Iterable
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from scripts import cpu_meter
from tests.support.parts import CI_PARTS
from tests.support.site_sharing import group_of

RECORDED = Path(__file__).parents[1] / "slowest.txt"
_SAVED = Path("build/timings")
_HEADER = "# CPU seconds, wall seconds and test file. Generated: python -m tests.support.timings\n"
#: tests/slowest.txt omits the files that stay below both of these.
_LEAST_CPU_S, _LEAST_WALL_S = 2, 10


class Timings(NamedTuple):
    """CPU and wall seconds by test file, including fixtures and child processes."""

    cpu: Counter[str]
    wall: Counter[str]

    @classmethod
    def read(cls, paths: Iterable[Path]) -> "Timings":
        """Read tables in the format of `lines`, and add up the rows of each test file."""
        timings = cls(Counter(), Counter())
        lines = (line for path in paths for line in path.read_text("utf-8").splitlines())
        for cpu, wall, file in (line.split() for line in lines if not line.startswith("#")):
            timings.cpu[file] += float(cpu)
            timings.wall[file] += float(wall)
        return timings

    def lines(self, files: Iterable[str], decimals: int = 0) -> list[str]:
        """Return a row for each of the files, starting with the most CPU time."""
        return [
            f"{self.cpu[file]:5.{decimals}f} {self.wall[file]:5.{decimals}f}  {file}\n"
            for file in sorted(files, key=lambda file: (-self.cpu[file], file))
        ]


def recorded_seconds() -> dict[str, float]:
    """Return the recorded CPU seconds of each slow file."""
    return dict(Timings.read([RECORDED]).cpu)


def _file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


class Meter:
    """Attaches the CPU time that a file has used to the last report of its tests."""

    def __init__(self, root: int) -> None:
        """Measure the tree of the process `root`."""
        self._root, self._reported_s, self._is_last = root, 0.0, False

    def _measure(self) -> float:
        before, self._reported_s = self._reported_s, cpu_meter.tree_cpu_seconds(self._root)
        return self._reported_s - before

    def pytest_collection_finish(self) -> None:
        """Leave out the time of the collection."""
        self._measure()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        """Note whether the file ends here."""
        self._is_last = nextitem is None or nextitem.path != item.path

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add an attribute, which xdist sends to the main process."""
        report = yield
        if report.when == "teardown" and self._is_last:
            report.cpu_seconds = self._measure()
        return report


class Summary:
    """Prints and saves the timings of all workers."""

    def __init__(self, count: int) -> None:
        """Prepare to print `count` files."""
        self._count, self._timings = count, Timings(Counter(), Counter())

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_setupnodes(self, specs: list[Any]) -> None:
        """Run each worker under the CPU meter, which keeps the worker's orphans in its tree."""
        for spec in specs:
            spec.python = shlex.join(
                [sys.executable, cpu_meter.__file__, os.devnull, sys.executable]
            )

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Add a test's setup, call or teardown to its file."""
        self._timings.wall[_file_of(report.nodeid)] += report.duration
        self._timings.cpu[_file_of(report.nodeid)] += getattr(report, "cpu_seconds", 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Print the slowest files and the total, and save the timings of a whole part."""
        config, (cpu, wall) = terminalreporter.config, self._timings
        terminalreporter.section("slowest files: CPU and wall seconds")
        terminalreporter.write("".join(self._timings.lines(cpu)[: self._count]))
        terminalreporter.write_line(f"{cpu.total():5.0f} {wall.total():5.0f}  all {len(cpu)} files")
        parts = config.getoption("--part", None)
        if parts and set(parts) <= set(CI_PARTS) and not config.getoption("file_or_dir"):
            saved = config.rootpath / _SAVED / f"{'-'.join(sorted(parts))}.txt"
            saved.parent.mkdir(parents=True, exist_ok=True)
            saved.write_text("".join(self._timings.lines(cpu, decimals=2)), "utf-8")


def pytest_addoption(parser: pytest.Parser) -> None:
    summary = "print the N files that use the most CPU time (Linux only)"
    parser.addoption("--slowest-files", type=int, metavar="N", help=summary)


def pytest_configure(config: pytest.Config) -> None:
    if count := config.getoption("--slowest-files"):
        is_worker = hasattr(config, "workerinput")
        config.pluginmanager.register(Meter(os.getppid() if is_worker else os.getpid()))
        if not is_worker:
            config.pluginmanager.register(Summary(count))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    seconds = Timings.read([RECORDED]).wall

    def position(item: pytest.Item) -> tuple[float, int]:
        group = group_of(item.nodeid)
        return -sum(seconds[file] for file in group), group.index(_file_of(item.nodeid))

    items.sort(key=position)


def record(root: Path) -> str:
    """Return the text of tests/slowest.txt, from the timings that a run of CI has saved."""
    saved = sorted((root / _SAVED).glob("*.txt"))
    if sorted(part for path in saved for part in path.stem.split("-")) != sorted(CI_PARTS):
        sys.exit(f"{_SAVED} must hold each part once: delete it, and run `.ci/run coverage system`")
    cpu, wall = timings = Timings.read(saved)
    slow = (file for file in cpu if cpu[file] >= _LEAST_CPU_S or wall[file] >= _LEAST_WALL_S)
    return _HEADER + "".join(timings.lines(slow))


if __name__ == "__main__":
    RECORDED.write_text(record(RECORDED.parents[1]), "utf-8")
