"""The state folder: layout, lock, what the last instance left."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from roost.client.errors import UsageError
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.site.state_dir import StateDir
from roost.supervisor.local_roost import LocalRoost
from roost.supervisor.processes.log_sink import LogSink, shorten_log_line

from tests.support.processes import Process

HOLD = """
import sys
from roost.site.state_dir import StateDir
with StateDir.at(sys.argv[1]).locked():
    print("held", flush=True)
    sys.stdin.read()
"""


def test_second_supervisor_is_rejected_with_the_running_pid(state: StateDir) -> None:
    argv = [sys.executable, "-c", HOLD, str(state.root)]
    with Process(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        assert state.running_pid() == holder.pid
        said = rf"already running in .* \(pid {holder.pid}\)"
        with pytest.raises(UsageError, match=said), state.locked():
            pass
        holder.communicate()
    assert state.running_pid() is None
    with state.locked():
        assert (state.root / "lock").read_text() == f"{os.getpid()}\n"


def test_unwritable_state_folder_is_a_usage_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    folder = StateDir.at(tmp_path / "file" / "state")
    with pytest.raises(UsageError, match="choose another with --state"), folder.locked():
        pass


def test_instance_file_round_trips_and_reads_as_none_if_missing_or_invalid(state: StateDir) -> None:
    assert state.read_instance() is None
    state.root.mkdir()
    instance = LocalInstance(7, "mqtt://127.0.0.1:1", "embedded", 1, 3)
    state.write_instance(instance)
    assert state.read_instance() == instance
    state.instance_file.write_text('{"pid": 1}')
    assert state.read_instance() is None
    state.instance_file.write_text("{")
    assert state.read_instance() is None


def test_proplet_names_are_sorted_numerically(state: StateDir) -> None:
    for name in ("proplet-10", "proplet-9", "camera", "proplet-1"):
        state.proplet(name).mkdir(parents=True)
    assert state.proplet_names() == ["camera", "proplet-1", "proplet-9", "proplet-10"]


def test_omitted_options_default_to_the_last_instance(state: StateDir, tmp_path: Path) -> None:
    """`roost up` after a demo reuses the same port and proplets."""
    fresh = LocalRoost.plan(state, workloads=str(tmp_path))
    assert (len(fresh.proplets), fresh.port) == (3, 1883)
    state.root.mkdir()
    state.write_instance(LocalInstance(7, "mqtt://127.0.0.1:4444", "embedded", 4444, 5))
    resumed = LocalRoost.plan(state, workloads=str(tmp_path))
    assert (resumed.proplets[-1], resumed.port) == ("proplet-5", 4444)
    told = LocalRoost.plan(state, proplets=1, port=5555, workloads=str(tmp_path))
    assert (told.proplets, told.port) == (("proplet-1",), 5555)


def test_logs_are_rotated_at_the_size_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("roost.supervisor.processes.log_sink._ROTATE_AT_BYTES", 50)
    sink = LogSink(tmp_path, None, ["s"])
    for n in range(20):
        sink.write("s", f"line {n:04d}")
    sink.close()
    kept = (tmp_path / "s.log.1").read_text() + (tmp_path / "s.log").read_text()
    assert len(kept) < 150
    assert kept.endswith("line 0019\n")


def test_console_lines_omit_the_date() -> None:
    line = "2026-11-22T08:46:22.294Z [info] service.started broker=mqtt://h"
    short = shorten_log_line(line)
    assert short[8:] == " [info] service.started broker=mqtt://h"
    assert short[2] == short[5] == ":"
    assert shorten_log_line("Traceback: 2026") == "Traceback: 2026"
