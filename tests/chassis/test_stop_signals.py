"""A stop signal can interrupt the main thread anywhere."""

import subprocess
import sys

from tests.support.waiting import DEADLINE_S

SECOND_SIGNAL = """
import signal, threading
from roost.chassis.service import _Process

process = object.__new__(_Process)
process._stopping, process._runner = threading.Event(), None
process._watch_signals()
with process._stopping._cond:  # as during `set` or `wait`
    signal.raise_signal(signal.SIGTERM)
process._stopping.wait()
"""


def test_a_signal_during_the_shutdown_does_not_deadlock():
    assert subprocess.call([sys.executable, "-c", SECOND_SIGNAL], timeout=DEADLINE_S) == 0
