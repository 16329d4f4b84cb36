"""A broker has one open file for each client; 1,024 are too few for a thousand boards."""

from __future__ import annotations

import resource
import subprocess
import sys

import pytest

CODE = """
import resource
from roost.supervisor.processes.open_file_limit import raise_open_file_limit
resource.setrlimit(resource.RLIMIT_NOFILE, ({soft}, {hard}))
print(raise_open_file_limit(), *resource.getrlimit(resource.RLIMIT_NOFILE))
"""


MOST = resource.getrlimit(resource.RLIMIT_NOFILE)[1]


@pytest.mark.parametrize(
    ("soft", "hard", "after"), [(256, 2048, 2048), (256, 256, 256), (300, MOST, min(MOST, 65_536))]
)
def test_soft_file_limit_is_raised_to_the_hard_limit_up_to_65536(
    soft: int, hard: int, after: int
) -> None:
    said = subprocess.run(
        [sys.executable, "-c", CODE.format(soft=soft, hard=hard)],
        capture_output=True,
        text=True,
        check=True,
    )
    assert said.stdout.split() == [str(after), str(after), str(hard)]
