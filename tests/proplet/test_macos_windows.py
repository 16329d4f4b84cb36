"""Behavior of macOS and Windows that tasks depend on, simulated in this process."""

import ctypes
import errno
import os
import select
import stat
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.proplet.guest import cross_platform_process, untrusted_dirs
from roost.proplet.guest.process import WorkerLimits, WorkerResult
from roost.proplet.runtimes.program.exit_classification import OutcomeClassifier
from roost.protocol.task.request import Limits

from tests.support.platforms import linux_only
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S


@pytest.fixture
def windows_files(monkeypatch):
    """Refuse to delete read-only files and directories, as Windows does."""

    def guarded(delete):
        def attempt(path):
            if not os.lstat(path).st_mode & stat.S_IWUSR:
                raise PermissionError(errno.EACCES, "Access is denied", str(path))
            delete(path)

        return attempt

    monkeypatch.setattr(untrusted_dirs, "sys", SimpleNamespace(platform="win32"))
    monkeypatch.setattr(untrusted_dirs, "_is_junction", lambda _path: False)
    with monkeypatch.context() as patch:
        patch.setattr(os, "unlink", guarded(os.unlink))
        patch.setattr(os, "rmdir", guarded(os.rmdir))
        yield


@pytest.mark.parametrize("read_only", ["task/repo/pack", "task/repo/empty", "task", "file"])
def test_read_only_entries_are_removed_on_windows(read_only, tmp_path, windows_files):
    (tmp_path / "task/repo/empty").mkdir(parents=True)
    (tmp_path / "task/repo/pack").touch()
    (tmp_path / "file").touch()
    (tmp_path / read_only).chmod(0o555)
    untrusted_dirs.remove_tree(tmp_path / "task")
    untrusted_dirs.remove_tree(tmp_path / "file")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (3221225477, "exit code 0xC0000005 (access violation)"),
        (3221225781, "exit code 0xC0000135 (a required DLL was not found)"),
        (0xE0434352, "exit code 0xE0434352"),
        (3, "exit code 3"),
    ],
)
def test_windows_crash_is_reported_in_hexadecimal(code, expected, tmp_path):
    ended = WorkerResult(final_message={"kind": "exit", "code": code, "memory_refused": 0})
    outcome = OutcomeClassifier(Mock(), Limits(), 1.0, tmp_path, ended, Mock(tail=str)).outcome()
    assert outcome.message.endswith(expected)
    assert outcome.exit_code == code


def run_task(system: str, monkeypatch: pytest.MonkeyPatch, folder: Path, observe) -> object:
    """Run a stand-in for a worker and return what `observe` sees while it runs."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    worker = Process(["/bin/cat"], start_new_session=True, **pipes)
    monkeypatch.setattr(cross_platform_process, "_start", lambda *_: worker)
    observed = []
    process = cross_platform_process.CrossPlatformWorkerProcess({}, folder)
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", system)
        process.supervise(WorkerLimits(sink=lambda *_: observed.append(observe()) or "stopped"))
    return observed[0]


@linux_only
def test_windows_stays_awake_during_a_task(monkeypatch, tmp_path):
    states = []
    kernel32 = SimpleNamespace(SetThreadExecutionState=lambda flags: states.append(flags.value))
    monkeypatch.setattr(ctypes, "windll", SimpleNamespace(kernel32=kernel32), raising=False)
    assert run_task("win32", monkeypatch, tmp_path, states.copy) == [0x80000001]
    assert states == [0x80000001, 0x80000000]


def test_mac_stays_awake_during_a_task(monkeypatch, tmp_path):
    """The stand-in for `caffeinate` reports its process id and arguments through a pipe."""
    os.mkfifo(tmp_path / "started")
    script = tmp_path / "caffeinate"
    script.write_text(f'#!/bin/sh\necho $$ "$@" > {tmp_path}/started\nexec /bin/sleep 600\n')
    script.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    reader = os.open(tmp_path / "started", os.O_RDWR)

    def read_report() -> list[str]:
        assert select.select([reader], [], [], DEADLINE_S)[0], "caffeinate was not started"
        return os.read(reader, 100).decode().split()

    try:
        pid, *arguments = run_task("darwin", monkeypatch, tmp_path, read_report)
    finally:
        os.close(reader)
    assert arguments == ["-i", "-w", str(os.getpid())]
    assert not Path(f"/proc/{pid}").exists()
