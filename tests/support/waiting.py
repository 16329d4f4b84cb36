"""The deadline that guards tests against hangs, and the helper that polls until it.

A passing test never reaches the deadline, so a generous one costs nothing. On a slow or busy
machine, set `TEST_TIMEOUT_SCALE=3` to triple both the deadline and pytest's own time limits.

This module imports only the standard library, so that any interpreter can load it.
"""

import inspect
import os
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

TIMEOUT_SCALE: Final = float(os.environ.get("TEST_TIMEOUT_SCALE") or 1)
DEADLINE_S: Final = 180 * TIMEOUT_SCALE
"""How long a test waits for something that must happen. A long job may wait for a multiple.

Do not use it for a wait that is expected to expire, or for a timer of the product.
"""

_FIRST_PAUSE_S: Final = 0.01

_Value = TypeVar("_Value")


def wait_until(
    probe: Callable[[], _Value],
    what: str | None = None,
    *,
    accept: Callable[[_Value], object] = bool,
    details: Callable[[], object] | None = None,
    deadline_s: float = DEADLINE_S,
    max_pause_s: float = 0.2,
) -> _Value:
    """Call `probe` with growing pauses until its result is accepted, and return that result.

    Args:
        probe: Reads the current state. An exception ends the wait, so a probe can assert that the
            process which it waits for is still running.
        what: The awaited condition, as a clause that follows "waiting until". If None, the failure
            message quotes the probe's source code.
        accept: Decides whether a result ends the wait. By default, any true result does.
        details: Returns more text for the failure message, such as a log.
        deadline_s: How long to wait. For a long job, pass a multiple of `DEADLINE_S`.
        max_pause_s: The longest pause between two calls. Lower it to catch a brief state.

    Raises:
        AssertionError: If the deadline passes. The message includes the last result.
    """
    __tracebackhide__ = True
    ends_at, pause_s = time.monotonic() + deadline_s, _FIRST_PAUSE_S
    while True:
        # Read the clock first, so that a process that was suspended still probes once more.
        is_overdue = time.monotonic() >= ends_at
        if accept(seen := probe()):
            return seen
        if is_overdue:
            break
        pause_s = min(pause_s, max_pause_s)
        time.sleep(pause_s)
        pause_s *= 2
    shown = seen if isinstance(seen, str) and seen else repr(seen)
    what = describe(probe) if what is None else what
    message = f"timed out after {deadline_s:g} s waiting until {what}; last seen: {shown}"
    raise AssertionError(message if details is None else f"{message}\n{details()}")


def describe(probe: Callable[[], object]) -> str:
    """Return the clause for a probe that has no description, which quotes its source code."""
    quoted = repr(probe)
    if inspect.isfunction(probe):
        with suppress(OSError):  # The source is unavailable.
            quoted = " ".join(inspect.getsource(probe).split())
    return f"`{quoted}` succeeds"
