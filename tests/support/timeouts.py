"""A pytest plugin that sets each test's time limit, and extends it to the cleanup after a failure.

The limits grow with `TEST_TIMEOUT_SCALE`, so that they stay above the deadline in `waiting.py`.

pytest-timeout fires once, and stops its timer at the first failure. A test that hangs on a process
would then hang again, without a limit, in the `finally` block or fixture that waits for it.
"""

import signal

import pytest
from pytest_timeout import Settings

from tests.support.waiting import TIMEOUT_SCALE

#: The limit for tests marked `slow` or `thorough`. pyproject.toml sets the default.
SLOW_TIMEOUT_S = 900
_REPEAT_S = 60
_SETTINGS = pytest.StashKey[Settings]()


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--timeout") is not None:
        return  # A marker would override the option.
    for item in items:
        marks = {mark.name for mark in item.iter_markers()}
        # The first user of the graph engine compiles it, and on a new machine its C library too.
        may_compile = "engine" in getattr(item, "fixturenames", ())
        if (may_compile or marks & {"slow", "thorough"}) and "timeout" not in marks:
            item.add_marker(pytest.mark.timeout(SLOW_TIMEOUT_S))
        if TIMEOUT_SCALE != 1:
            marker = item.get_closest_marker("timeout")
            limit_s = marker.args[0] if marker else float(config.getini("timeout") or 0)
            item.add_marker(pytest.mark.timeout(limit_s * TIMEOUT_SCALE), append=False)


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Settings):
    """Repeat the alarm until the test has ended."""
    result = yield
    if settings.method == "signal" and signal.getitimer(signal.ITIMER_REAL)[0]:
        item.stash[_SETTINGS] = settings
        signal.setitimer(signal.ITIMER_REAL, settings.timeout, min(settings.timeout, _REPEAT_S))
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item):
    """Restart the timer if a failure has stopped it."""
    if _SETTINGS in item.stash and not signal.getitimer(signal.ITIMER_REAL)[0]:
        item.config.hook.pytest_timeout_set_timer(item=item, settings=item.stash[_SETTINGS])
    return (yield)
