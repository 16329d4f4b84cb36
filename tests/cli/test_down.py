"""`roost down` stops the holder of a state folder's lock and no other process; `up --detach`."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import Mock

import pytest
from roost.client.errors import RoostError
from roost.site.process_info import has_exited
from roost.site.state_dir import StateDir
from roost.supervisor import shutdown
from roost.supervisor.detach import DetachedConsole, start_detached

from tests.support.processes import Process

HOLDER = """
import fcntl, os, signal, sys
lock = open(sys.argv[1], "w")
fcntl.flock(lock, fcntl.LOCK_EX)
print(os.getpid(), file=lock, flush=True)
if "hung" in sys.argv:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
print(flush=True)
sys.stdin.read()
"""


@contextmanager
def holding(folder, *words: str) -> Iterator[Process[bytes]]:
    folder.mkdir(exist_ok=True)
    argv = [sys.executable, "-c", HOLDER, folder / "lock", *words]
    with Process(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield process


def test_down_without_a_site_succeeds_and_creates_nothing(roost, state: StateDir) -> None:
    result = roost("down", "--state", state.root)
    assert (result.code, "no Roost is running" in result.out) == (0, True)
    assert not state.root.exists()


def test_down_waits_for_the_supervisor(roost, state: StateDir) -> None:
    with holding(state.root, "up") as process:
        assert roost("down", "--state", state.root, "--json").json[0]["stopped"]
        assert has_exited(process.pid)


def test_a_hung_supervisor_is_killed(state: StateDir) -> None:
    with holding(state.root, "up", "hung") as process:
        assert shutdown.stop_site(Mock(), state, timeout_s=0) == process.pid
        assert process.wait() == -9


def test_a_recycled_pid_gets_no_signal(roost, state: StateDir, tmp_path, monkeypatch) -> None:
    """UPKEEP-024: the stale pid is another site's now, also while a status check has the lock."""
    monkeypatch.setattr(shutdown, "_IDENTIFY_S", 0)
    with holding(tmp_path / "other", "up") as other:
        with state.locked():
            (state.root / "lock").write_text(f"{other.pid}\n")
            assert roost("down", "--state", state.root).code == 1
        assert roost("down", "--state", state.root).code == 0
        assert other.poll() is None


def test_another_command_that_uses_the_folder_is_left_alone(roost, state: StateDir) -> None:
    with holding(state.root, "site", "move") as process:
        assert "is not `roost up`" in roost("down", "--state", state.root).err
        assert process.poll() is None


def test_a_detached_start_fails_with_the_code_and_message_of_the_site(tmp_path, capfd) -> None:
    script = "import sys; print('port in use', file=sys.stderr); sys.exit(3)"
    assert start_detached([sys.executable, "-c", script], tmp_path) == 3
    assert "port in use" in capfd.readouterr().err


def test_a_service_that_keeps_exiting_fails_a_detached_start(tmp_path) -> None:
    (tmp_path / "manager.log").write_text("error: the cause\n")
    console = DetachedConsole(-1, tmp_path)
    for service in ("manager", "manager", "coordinator"):
        console.on_exit(service)
    with pytest.raises(RoostError, match=r"(?s)manager did not start.*the cause"):
        console.on_exit("manager")


def test_the_detached_log_is_rotated(tmp_path, capfd) -> None:
    read_end, write_end = os.pipe()
    console = DetachedConsole(write_end, tmp_path)
    with capfd.disabled():
        saved = [os.dup(output) for output in (1, 2)]
        try:
            console.release_terminal()
            os.write(1, b"x" * 1_000_001)
            console.on_exit("manager")
            os.write(2, b"new")
        finally:
            for output, original in enumerate(saved, 1):
                os.dup2(original, output)
                os.close(original)
    assert os.read(read_end, 1)
    os.close(read_end)
    assert (tmp_path / "up.log").read_text() == "new"
