"""A pytest plugin that lets one worker compile each test file, while the others wait for it.

Workers collect the same files at the same time. In a new clone, each would otherwise rewrite every
test module's assertions and compile every package that the module imports.
"""

import sys
from collections.abc import Generator

import pytest

if sys.platform != "win32":
    import fcntl

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
        if not isinstance(collector, pytest.Module):
            return (yield)
        with collector.path.open("rb") as source:
            fcntl.flock(source, fcntl.LOCK_EX)
            try:
                return (yield)
            finally:
                fcntl.flock(source, fcntl.LOCK_UN)  # A fork during the import shares the lock.
