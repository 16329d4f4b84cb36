"""A start is waited for as long as it goes on."""

import subprocess
import sys
from collections.abc import Callable

import pytest
from roost.site.process_info import ProcessStats, StartupTimeout, has_exited, sample_process_tree

from tests.support.processes import Process

MB = 2**20


def waited_s(at: Callable[[int], tuple[int, bool]]) -> int:
    """How long one waits for a process that has so many MB at each second, and is busy or not."""
    now = 0
    patience = StartupTimeout(
        1, 60, lambda _pid: [ProcessStats(1, at(now)[0] * MB, at(now)[1])], lambda: now
    )
    while not patience.has_expired():
        now += 1
    return now


@pytest.mark.parametrize(
    ("at", "seconds"),
    [
        pytest.param(lambda _now: (0, False), 61, id="hangs at once"),
        pytest.param(lambda now: (min(now, 900) // 30, False), 961, id="loads for 15 minutes"),
        pytest.param(lambda _now: (0, True), 601, id="gets no processor"),
        pytest.param(lambda now: (now % 10, now % 2), 120, id="fails again and again"),
    ],
)
def test_startup_times_out_after_60_seconds_without_progress(
    at: Callable[[int], tuple[int, bool]], seconds: int
) -> None:
    assert waited_s(at) == pytest.approx(seconds, abs=2)


def test_process_sampling_reports_memory_and_exit() -> None:
    code = "held = b'x' * 50 * 2**20; print(flush=True); input()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with Process([sys.executable, "-c", code], **pipes) as process:
        assert process.stdout is not None
        process.stdout.readline()
        assert [each.bytes > 50 * MB for each in sample_process_tree(process.pid)] == [True]
        assert not has_exited(process.pid)
        process.communicate(b"\n")
    assert has_exited(process.pid)
