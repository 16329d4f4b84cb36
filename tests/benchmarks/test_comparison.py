"""The benchmarks' shared way to alternate systems and take medians."""

import subprocess
import sys
from functools import partial
from itertools import count
from typing import NamedTuple

import pytest

from benchmarks.comparison import (
    alternate,
    alternating_medians,
    command_cpu_s,
    ratio_row,
    tree_cpu_s,
)

SPIN_S = 0.1
SPIN = [sys.executable, "-Sc", f"import time\nwhile time.process_time() < {SPIN_S}: pass"]
RUN_SPIN = f"import subprocess; subprocess.run({SPIN!r}); print(flush=True)"


class Usage(NamedTuple):
    """A result with two figures."""

    cpu_s: float
    memory_mb: float


def test_systems_take_turns_and_warm_up_turns_are_dropped() -> None:
    call_number = partial(next, count())
    assert alternate([call_number, call_number], 2, warm_up_turns=1) == [[2, 4], [3, 5]]


def test_each_field_of_a_named_result_has_its_own_median() -> None:
    numbers, usages = iter([9, 1, 2]), iter([Usage(1, 30), Usage(3, 20), Usage(2, 10)])
    number, usage = alternating_medians([partial(next, numbers), partial(next, usages)], 3)
    assert (number, usage.cpu_s, usage.memory_mb) == (2, 2, 20)


@pytest.mark.system
def test_cpu_time_includes_descendants_that_have_exited() -> None:
    assert command_cpu_s([sys.executable, "-Sc", RUN_SPIN]) >= SPIN_S
    waiting = [sys.executable, "-Sc", f"{RUN_SPIN}; import sys; sys.stdin.read()"]
    with subprocess.Popen(waiting, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout is not None
        parent.stdout.readline()
        assert tree_cpu_s(parent.pid) >= SPIN_S * 0.8  # The kernel rounds down to clock ticks.


def test_row_misses_only_a_stated_target() -> None:
    rows = [ratio_row("CPU", "s", 3, 2, limit, "peer") for limit in (1.4, 1.5, None)]
    verdicts = [(row["budget"], row["met"]) for row in rows]
    assert verdicts == [("≤ 1.4 ×", False), ("≤ 1.5 ×", True), ("–", True)]
