"""The owner's programs on a real proplet process, with a real broker."""

import signal
from pathlib import Path

import psutil
import pytest
from roost.protocol.task.proplet_requests import StopReason

from tests.proplet.programs import PYTHON, allow, entry
from tests.proplet.test_system import Operator, PropletProcess, operator, running
from tests.support.cli import wait_for_exit

from .test_programs import find_processes

__all__ = ["operator", "running"]  # fixtures
pytestmark = pytest.mark.system


def test_program_can_be_allowed_run_and_revoked_without_a_restart(
    running: PropletProcess, operator: Operator, tmp_path: Path
) -> None:
    """PROG-001, PROG-033."""
    code = """
import os
files = os.environ["ROOST_DATA"] + "/attic/x", os.environ["ROOST_IN"] + "/i"
print(*(open(file).read() for file in files))
"""
    allow(tmp_path / "data", here=entry(tmp_path, [*PYTHON, code]))
    card = operator.presence(lambda card: card.programs == ("here",))
    assert {"wasm", "program"} <= set(card.runtimes)
    operator.start(
        "t:1",
        image="program:here",
        mounts=["attic"],
        inputs=[{"name": "i", "text": "given"}],
        outputs=[{"file": "f", "topic": "out/1"}],
    )
    assert operator.output("out/1").payload == b"private given\n"
    assert operator.report("t:1", "succeeded").exit_code == 0
    operator.start("t:2", image="program:there")
    report = operator.report("t:2", "failed")
    assert "allowed: here" in (report.message or "")
    (tmp_path / "data/programs.toml").unlink()
    operator.presence(lambda card: card.programs == () and "program" not in card.runtimes)


def test_a_killed_proplet_leaves_no_orphan(
    running: PropletProcess, operator: Operator, tmp_path: Path
) -> None:
    """This covers running programs and idle warm processes (PROG-021)."""
    marks = [f"{name}-{tmp_path.name}" for name in ("runs", "waits")]
    sleeps = "import time; print('{}', flush=True); time.sleep(3600)"
    waits = """
import os, socket
control = socket.socket(fileno=int(os.environ["ROOST_CONTROL"]))
control.sendall(b'{"done": true}\\n')
control.recv(1)
"""
    allow(
        tmp_path / "data",
        runs=entry(tmp_path, [*PYTHON, sleeps, marks[0]]),
        waits=entry(tmp_path, [*PYTHON, waits, marks[1]], stay=True),
    )
    # New programs change the last will, and a progress report can be lost while it reconnects.
    operator.presence(lambda card: len(card.programs) == len(marks))
    operator.start("t:1", image="program:waits")
    operator.report("t:1", "succeeded")
    operator.stop("t:1", StopReason.RECORDED)
    operator.start("t:2", image="program:runs")
    operator.report("t:2", "progress")
    processes = [psutil.Process(int(pid)) for mark in marks for pid in find_processes(mark)]
    assert len(processes) >= len(marks)
    running.stop(signal.SIGKILL)
    for process in processes:
        wait_for_exit(process)
    running.start()
    operator.report("t:2", "progress")
