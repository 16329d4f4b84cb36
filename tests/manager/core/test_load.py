"""Many tasks at once on a fleet of which a part is killed: all succeed, each once."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import mosquitto_path
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(mosquitto_path() is None, reason="mosquitto is not installed"),
]
ROOT = Path(__file__).parents[3]


def test_no_task_is_lost_or_finishes_twice_when_proplets_are_killed() -> None:
    """Each of 300 tasks finishes exactly once although proplets are killed.

    The test runs the task benchmark with 50 proplets (TASK-010, TASK-013, TASK-161).
    """
    bench = [sys.executable, "-m", "benchmarks.tasks.run"]
    proplets, tasks, guest_s, away_s = "50", "300", "0.2", "1"
    ran = subprocess.run(
        [*bench, proplets, tasks, guest_s, away_s],
        cwd=ROOT,
        capture_output=True,
        check=False,
        timeout=DEADLINE_S,
    )
    assert ran.returncode == 0, ran.stderr.decode()
    verdict = json.loads(ran.stdout.splitlines()[-1])
    assert verdict["lost"] == verdict["doubled"] == verdict["unproven"] == []
