"""A pytest plugin that gives each worker a fork server, from its first test that starts processes.

A fork has already imported all of Roost, or a training script's library, which would hide a missing
import, a slow start or a change in memory use. Mark a test of such things `new_interpreters`, or
pass `--new-interpreters`.
"""

import os
import sys
from collections.abc import Generator
from contextlib import ExitStack

import pytest

from tests.support.processes import FORK_SERVER, LIBRARY_SERVERS, fork_server

_ADDRESS = pytest.StashKey[str]()


def pytest_addoption(parser: pytest.Parser) -> None:
    summary = "start a new interpreter for each command and service, instead of a fork"
    parser.addoption("--new-interpreters", action="store_true", help=summary)


def pytest_configure(config: pytest.Config) -> None:
    config.add_cleanup(LIBRARY_SERVERS.close)


def _may_fork(item: pytest.Item) -> bool:
    is_disabled = item.config.getoption("--new-interpreters") or sys.platform != "linux"
    return not is_disabled and item.get_closest_marker("new_interpreters") is None


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Offer the fork server to a test and its fixtures."""
    stash = item.config.stash
    os.environ.pop(FORK_SERVER, None)
    LIBRARY_SERVERS.is_enabled = _may_fork(item)
    if _may_fork(item):
        starts_processes = any(mark.name in ("system", "slow") for mark in item.iter_markers())
        if starts_processes and _ADDRESS not in stash:
            stack = ExitStack()
            item.config.add_cleanup(stack.close)
            stash[_ADDRESS] = stack.enter_context(fork_server())
        if _ADDRESS in stash:
            os.environ[FORK_SERVER] = stash[_ADDRESS]
    return (yield)
