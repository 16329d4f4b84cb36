"""The simulation guide's command for 1,000 devices, run as printed."""

import io
import os
import shutil
import struct
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.support.processes import Process
from tests.support.tutorial import Page

pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

ROOT = Path(__file__).parents[3]
PAGE = Page("../guides/training/simulation.md")


def read_accuracies(folder: Path) -> dict[int, float]:
    """Return the accuracy by round from the complete records of the TensorBoard files."""
    from tensorboardX.proto.event_pb2 import Event  # noqa: PLC0415 - an extra

    accuracies = {}
    for file in folder.glob("*/events.*"):
        data = io.BytesIO(file.read_bytes())
        while len(head := data.read(12)) == 12:
            size = struct.unpack("<Q", head[:8])[0]
            if len(record := data.read(size + 4)) == size + 4:
                event = Event.FromString(record[:size])
                for value in event.summary.value:
                    if value.tag == "accuracy":
                        accuracies[event.step] = value.simple_value
    return accuracies


def memory_bytes(process: psutil.Process) -> int:
    """Return the proportional memory of a process and its descendants."""
    total = 0
    for child in [process, *process.children(recursive=True)]:
        with suppress(psutil.Error):
            total += child.memory_full_info().pss
    return total


@pytest.mark.new_interpreters
def test_thousand_pytorch_devices_with_live_curves(tmp_path: Path) -> None:
    """PROG-070, PROG-072: memory stays below 2 GB, and the curve grows during the run."""
    (tmp_path / "examples/pytorch").mkdir(parents=True)
    shutil.copy(ROOT / "examples/pytorch/non_iid.py", tmp_path / "examples/pytorch")
    command = PAGE.commands["thousand"]
    cores = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
    env = {**os.environ, "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    lines, peak, live = [], 0, {}
    with Process(
        ["taskset", "-c", cores, "bash", "-ec", command],
        cwd=tmp_path,
        env=env,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line)
            if line.startswith("round") and not line.startswith("round 15"):
                peak = max(peak, memory_bytes(psutil.Process(process.pid)))
                live = live or read_accuracies(tmp_path / "runs")
    assert process.returncode == 0, lines
    PAGE.check("thousand", "".join(lines))
    assert sum("10 of 10 updates" in line for line in lines) == 15
    assert 0 < peak < 2 * 10**9
    accuracies = read_accuracies(tmp_path / "runs")
    assert live
    assert sorted(accuracies) == list(range(1, 16))
    assert accuracies[15] > 0.8
