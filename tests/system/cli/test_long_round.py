"""With default options, a real experiment survives a seven-minute round and a passing error."""

import re
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from roost.site.state_dir import StateDir

from tests.support.cli import Roost, start, up
from tests.support.ports import free_port

ROUND_S = 420
SCRIPT = f"""
import os
import time
from pathlib import Path

import numpy as np
import roost.train as fl

model = {{"w": np.zeros(3, np.float32)}}
with fl.round(model, samples=4):
    shard = os.environ["ROOST_SHARD"][:1] if fl.round_number() == 1 else None
    marker = Path.home() / "failed"
    if shard in ("1", "4"):
        time.sleep({ROUND_S})
    elif shard in ("2", "5") and not marker.exists():
        marker.touch()
        raise OSError("the file server is restarting")
    model["w"] += 0.25
    fl.log(loss=0.5)
"""
EXPERIMENTS = {
    "plain": ["--on", "proplet-1,proplet-2,proplet-3"],
    "secure": ["--on", "proplet-4,proplet-5,proplet-6", "--update-type", "sum"],
}


@pytest.mark.system
@pytest.mark.thorough
def test_experiment_completes_despite_a_long_round_and_one_failure(
    roost: Roost, state: StateDir, tmp_path: Path
) -> None:
    """ROUND-140, ROUND-142, ROUND-144. Both experiments run concurrently, on separate devices."""
    tmp_path.chmod(0o755)
    (tmp_path / "train.py").write_text(SCRIPT)
    at = ["--state", state.root]
    site_options = ["--proplets", 6, "--port", free_port(), "--dashboard-port", 0]
    with up(state, *site_options), ExitStack() as stack:
        assert roost("program", "allow", "p", *at, "--", sys.executable, "train.py").code == 0
        commands = {}
        for name, options in EXPERIMENTS.items():
            request = ["--program", "p", "--model", name, "--id", name, "--rounds", 2, *options]
            commands[name] = stack.enter_context(start("experiment", "start", *request, *at))
            stack.callback(commands[name].kill)
        for name, command in commands.items():
            output = "".join(command.communicate())
            assert command.returncode == 0, output
            assert re.search(r"waiting for proplet-[14] \(running\) since .* UTC", output), output
            outcome = roost("round", "show", f"{name}:0001", "--json", *at).json[-1]
            assert outcome["updates"] == 3
            assert outcome["duration_s"] >= ROUND_S
            assert "retry" in [notice["code"] for notice in outcome["notices"]]
