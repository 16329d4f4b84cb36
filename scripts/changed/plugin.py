"""A pytest plugin that runs files in the order of its arguments, and records which have finished.

Each line of the journal is appended at once, because the run may be killed at its time limit.
"""

from collections import Counter
from collections.abc import Generator, Sequence
from pathlib import Path
from typing import Final

import pytest

from tests.support.site_sharing import group_of

FAILURE: Final = "FAILURE"
"""The journal's line for a failure. Every other line is the path of a finished file."""


def _file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


class Journal:
    """The record of finished files and of failures, which xdist's controller keeps.

    The controller stops at an interruption, so it records no failure that the interruption causes.
    """

    def __init__(self, path: Path, files: Sequence[str]) -> None:
        self._path, self._files = path, files
        self._pending: Counter[str] | None = None

    def _append(self, *lines: str) -> None:
        with self._path.open("a", encoding="utf-8") as file:
            file.writelines(f"{line}\n" for line in lines)

    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        """Count each file's tests, and record the files that have none. All workers agree."""
        if self._pending is None:
            self._pending = Counter(map(_file_of, ids))
            self._append(*(file for file in self._files if file not in self._pending))

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Record a file that cannot be imported as a failure."""
        if report.failed:
            self._append(FAILURE)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Record a failure, and a file after its last test."""
        assert self._pending is not None
        if report.failed:
            self._append(FAILURE)
        if report.when == "teardown":
            file = _file_of(report.nodeid)
            self._pending[file] -= 1
            if not self._pending[file]:
                self._append(file)


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the journal's option."""
    parser.addoption("--journal", type=Path, help="append finished files to this file")


def pytest_configure(config: pytest.Config) -> None:
    """Start the journal."""
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Journal(config.getoption("--journal"), config.args))


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Generator[None, None, None]:
    """Restore the order of the arguments, but keep the files that share a site together."""
    yield
    ranks = {file: rank for rank, file in enumerate(config.args)}
    items.sort(key=lambda item: min(ranks.get(file, len(ranks)) for file in group_of(item.nodeid)))
