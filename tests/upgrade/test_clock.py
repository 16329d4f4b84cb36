"""A service's `clock.json`, without (1) and with (2) the steps of the wall clock."""

import shutil
from pathlib import Path

import pytest
from roost.chassis.clock import SteadyClock


@pytest.mark.parametrize(("recording", "earlier_lead_s"), [("1", 0), ("2", 3600)])
def test_recorded_clock_resumes(tmp_path, recording, earlier_lead_s):
    shutil.copytree(Path(__file__).parent / "clock" / recording, tmp_path, dirs_exist_ok=True)
    clock = SteadyClock(tmp_path, wall=lambda: 1e9 + 3700, count=lambda: 200, boot=lambda: "boot")
    assert clock() == 1e9 + 100
    assert clock.steps().wall_time(clock()) == 1e9 + 3700
    assert clock.steps().wall_time(1e9 + 5) == 1e9 + 5 + earlier_lead_s
