"""A service as a copy of the process that supervises it."""

import subprocess
import sys
from pathlib import Path

import pytest
from roost.supervisor.processes.child_process import ProcessSpec

from tests.support.platforms import linux_only
from tests.support.waiting import DEADLINE_S

pytestmark = linux_only

#: Runs a module as a copy of itself, and says how that ended.
_PARENT = """
import os, sys, signal
from roost.supervisor.processes.forked_process import ForkedProcess, preload_modules

kept, secret = os.pipe()
signal.signal(signal.SIGTERM, lambda *_: None)
preload_modules(["service"])
argv, env = (sys.executable, "-m", "service"), {"ROOM": "attic", "SECRET": str(secret)}
child = ForkedProcess("service", argv, env, {kept}, lambda: None)
print(child.stdout.readline().decode().strip(), flush=True)
if sys.argv[1:]:
    child.send_signal(signal.SIGTERM)
print(child.stdout.read().decode().strip())
while (code := child.poll()) is None:
    pass
print(code)
"""
_SERVICE = """
import atexit, os, sys, time
if __name__ == "__main__":
    atexit.register(print, "bye")
    try:
        os.fstat(int(os.environ["SECRET"]))
    except OSError:
        print(sorted(os.environ), __name__)
    {ends}
"""


@pytest.mark.parametrize(
    ("ends", "how", "said"),
    [
        ("sys.exit(3)", [], ["bye", "3"]),
        ("sys.exit('no room')", [], ["bye", "no room", "1"]),
        ("pass", [], ["bye", "0"]),
        ("time.sleep(60)", ["signal"], ["", "-15"]),
    ],
)
def test_forked_service_has_its_own_environment_and_exit_code(
    tmp_path: Path, ends: str, how: list[str], said: list[str]
) -> None:
    """The service inherits neither open files nor signal handlers."""
    (tmp_path / "service.py").write_text(_SERVICE.replace("{ends}", ends))
    command = [sys.executable, "-c", _PARENT, *how]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )
    assert done.stderr == ""
    first, *more = done.stdout.splitlines()
    assert first == "['ROOM', 'SECRET'] __main__"
    assert sorted(more) == sorted(said)


def test_service_is_executed_if_the_kernel_cannot_rename_a_fork(tmp_path):
    (tmp_path / "service.py").write_text(_SERVICE.replace("{ends}", "print(sys.orig_argv[1:])"))
    refuse = "from roost.supervisor.processes import process_identity as p; p._PR_SET_MM_MAP = 0"
    output = subprocess.check_output([sys.executable, "-c", refuse + _PARENT], cwd=tmp_path)
    assert output.decode().splitlines()[1:] == ["['-m', 'service']", "bye", "0"]


def test_process_is_not_forked_from_one_that_holds_its_withheld_secret(monkeypatch):
    monkeypatch.setattr("threading.active_count", lambda: 1)
    spec = ProcessSpec("p", ("python", "-m", "service"), may_fork=True, withheld=("STORE_KEY",))
    assert spec.forked_module == "service"
    monkeypatch.setenv("STORE_KEY", "secret")
    assert spec.forked_module is None
