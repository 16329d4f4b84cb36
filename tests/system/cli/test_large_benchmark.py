"""A smoke test of the large-model benchmarks, at a size that takes seconds."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import mosquitto_path
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(mosquitto_path() is None, reason="mosquitto is not installed"),
]
ROOT = Path(__file__).parents[3]
RESULTS = ROOT / "benchmarks/results.md"


@pytest.mark.thorough
@pytest.mark.new_interpreters
def test_memory_benchmark_measures_every_process_and_records_no_trial_run() -> None:
    recorded = RESULTS.read_bytes()
    options = ["--only", "fedavg", "--millions", "3", "--rounds", "1"]
    result = subprocess.run(
        [sys.executable, "-m", "benchmarks", "large-memory", *options],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * DEADLINE_S,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    table = "\n".join(line for line in result.stdout.splitlines() if line.startswith("|"))
    for role in (
        "coordinator",
        "model server",
        "manager",
        "proplet",
        "command",
        "broker",
        "script",
    ):
        assert role in table
    assert RESULTS.read_bytes() == recorded
