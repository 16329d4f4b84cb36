"""A forked command behaves like a new interpreter, both as a child and behind a stand-in."""

import os
import resource
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.support.platforms import linux_only
from tests.support.processes import FORK_SERVER, LIBRARY_SERVERS, Process
from tests.support.waiting import wait_until
from tests.train.device import ScriptTask, run

pytestmark = [pytest.mark.system, linux_only]
#: Reports what it has inherited, then exits with the number that it reads.
PROBE = """
import os, resource, signal, sys
print("roost.coordinator" in sys.modules, os.getpid(), os.getppid())
print(sys.argv[1:], os.getcwd(), os.environ["GREETING"], os.umask(0), __name__)
print(resource.getrlimit(resource.RLIMIT_NOFILE), signal.getsignal(signal.SIGHUP))
print(sorted(os.listdir("/proc/self/fd")), open("/proc/self/cmdline").read(), flush=True)
sys.exit(int(input()))
"""


@pytest.fixture
def probe(tmp_path, monkeypatch):
    """A script in the place of the `roost` command, and a module in Roost's namespace."""
    for file in (tmp_path / "bin/roost", tmp_path / "roost/probe.py"):
        file.parent.mkdir()
        file.write_text(PROBE)
    monkeypatch.setenv("GREETING", "hello")
    monkeypatch.chdir(tmp_path)
    return tmp_path / "bin/roost"


def start(argv, **options):
    return Process(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, **options)


def report(argv, **options):
    """Return whether the probe was a fork, and all else that it reported."""
    with start(argv, **options) as process:
        first, *others = process.communicate("7\n")[0].splitlines()
    return first.startswith("True"), (process.returncode, others)


def without_server():
    return {name: value for name, value in os.environ.items() if name != FORK_SERVER}


def test_a_fork_is_a_child_that_signals_reach(probe):
    with start([sys.executable, "-m", "roost.probe"], start_new_session=True) as process:
        assert process.stdout.readline().split() == ["True", str(process.pid), str(os.getpid())]
        os.killpg(process.pid, signal.SIGKILL)
        assert process.wait() == -signal.SIGKILL


def test_a_fork_has_no_socket_of_the_server_once_it_has_started(probe):
    """A test that waits for a command's own connection would otherwise continue too early."""
    for _ in range(30):
        with start([sys.executable, "-m", "roost.probe"], stderr=subprocess.DEVNULL) as process:
            process.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, process.pid, os.WSTOPPED)
            files = [str(fd.readlink()) for fd in Path(f"/proc/{process.pid}/fd").iterdir()]
            process.kill()
        assert not any(file.startswith("socket:") for file in files)


def test_a_fork_inherits_what_a_new_interpreter_inherits(probe, monkeypatch):
    argv = [sys.executable, "-m", "roost.probe", "a b"]
    with probe.open() as file:
        was_forked, forked = report(argv, pass_fds=[file.fileno()])
        monkeypatch.delenv(FORK_SERVER)
        assert was_forked
        assert report(argv, pass_fds=[file.fileno()]) == (False, forked)


def test_a_shell_command_inherits_what_a_new_interpreter_inherits(probe):
    setup = "umask 027; ulimit -Sn 100; trap '' HUP; cd bin; exec 5</dev/null"
    argv = ["bash", "-c", f"{setup}; {shlex.join([sys.executable, str(probe), 'a b'])}; exit $?"]
    was_forked, forked = report(argv)
    assert was_forked
    assert report(argv, env=without_server()) == (False, forked)
    assert f"(100, {resource.getrlimit(resource.RLIMIT_NOFILE)[1]}) 1" in forked[1]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_a_signal_to_a_stand_in_ends_its_fork(probe, number):
    with start([sys.executable, probe], stderr=subprocess.DEVNULL) as stand_in:
        fork = psutil.Process(int(stand_in.stdout.readline().split()[1]))
        assert fork.pid != stand_in.pid
        stand_in.send_signal(number)
        assert stand_in.wait() == -number
        fork.wait()


@pytest.mark.parametrize("setting", [{"PYTHONHASHSEED": "1"}, {"PYTHONPATH": "."}, {"LC_ALL": "C"}])
def test_a_setting_that_python_reads_at_startup_gets_a_new_interpreter(probe, setting):
    assert not report([sys.executable, "-m", "roost.probe"], env=os.environ | setting)[0]


def test_a_command_that_cannot_be_a_fork_does_not_become_a_stand_in():
    argv = [sys.executable, "-m", "roost.cli", "--version"]
    with start(argv, process_group=0) as process:
        environ = Path(f"/proc/{process.pid}/environ").read_bytes
        assert FORK_SERVER.encode() not in wait_until(environ, "it has been executed")
        assert "roost" in process.communicate()[0]


@pytest.mark.new_interpreters
def test_a_marked_test_gets_new_interpreters(probe):
    assert not report([sys.executable, "-m", "roost.probe"])[0]
    assert not report([sys.executable, probe])[0]


#: Reports which modules were preloaded, then how it was started, and fails.
SCRIPT = """
import atexit, sys
print("numpy" in sys.modules, "roost.train" in sys.modules)
print(sys.argv, sys.path[0], __name__, __file__, __spec__)
atexit.register(lambda: print(repr(sys.last_value), vars(sys.modules["__main__"]) is globals()))
raise KeyError("no data")
"""


def test_a_training_script_gets_its_library_and_behaves_as_in_a_new_interpreter(
    tmp_path, monkeypatch
):
    (tmp_path / "train.py").write_text(SCRIPT)
    task = ScriptTask(tmp_path / "task")
    forked = run(("train.py", "a b"), task, cwd=tmp_path)
    monkeypatch.setattr(LIBRARY_SERVERS, "is_enabled", False)
    new = run(("train.py", "a b"), task, cwd=tmp_path)
    assert forked.stdout.startswith("True False\n")
    assert forked.stdout.replace("True", "False", 1) == new.stdout
    assert forked.returncode == new.returncode == 1
