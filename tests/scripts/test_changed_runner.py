"""How `make changed` spends its time, stops at its limit and reports what it did not run."""

import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from scripts.changed.__main__ import report_not_run
from scripts.changed.plugin import FAILURE
from scripts.changed.runner import STARTUP_S, Runner
from tests.support.parts import TESTS
from tests.support.platforms import linux_only


class FakeMachine:
    """A clock and commands, each of which takes its scripted time and writes its journal."""

    def __init__(self, left_s, *steps):
        self.left_s, self.steps, self.batches = left_s, list(steps), []
        self.runner = Runner(lambda: self.left_s, self.run, cores=2)

    def run(self, command, limit_s):
        """Perform the next step."""
        assert limit_s == self.left_s
        seconds, code, *lines = self.steps.pop(0)
        self.left_s -= seconds
        self.batches.append([word for word in command if word.endswith(".py")])
        for word in command:
            if word.startswith("--journal="):
                Path(word.partition("=")[2]).write_text("\n".join(lines))
        return code


def test_checks_continue_after_a_failure_and_stop_at_the_limit():
    machine = FakeMachine(10, (1, 1), (1, 0), (8, None))
    assert machine.runner.run_checks(dict.fromkeys("abcd", ("check",))) == ["c", "d"]
    assert machine.runner.failed == ["a"]


def test_a_fast_machine_runs_a_second_batch_but_no_file_that_cannot_finish():
    costs = {"long.py": 101, "a.py": 90, "b.py": 90, "c.py": 50}
    machine = FakeMachine(STARTUP_S + 100, (40, 0), (10, 0))
    assert machine.runner.run_tests(list(costs), costs) == ["long.py"]
    assert machine.batches == [["a.py", "b.py"], ["c.py"]]
    assert machine.runner.failed == []


@pytest.mark.parametrize(
    ("step", "not_run", "failed"),
    [
        ((100, None, "b.py"), ["a.py"], []),
        ((100, None, FAILURE, "a.py"), ["b.py"], ["tests"]),
        ((1, 1, FAILURE, "a.py", "b.py"), [], ["tests"]),
        ((1, 4), ["a.py", "b.py"], ["tests"]),  # pytest could not start
        ((1, 5), [], []),  # all tests are thorough
    ],
)
def test_the_time_limit_is_no_failure_and_hides_none(step, not_run, failed):
    runner = FakeMachine(100, step).runner
    assert runner.run_tests(["a.py", "b.py"], {}) == not_run
    assert runner.failed == failed


def test_the_report_names_the_commands_for_what_did_not_run(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    tests = [f"tests/test_{number}.py" for number in range(30)]
    report_not_run(["types"], tests)
    output = capsys.readouterr().out
    assert "types. Run them with: make lint" in output
    assert "tests/test_0.py" in output
    assert "make test-all ARGS=\"-m 'not thorough' @build/not-run.txt\"" in output
    assert Path("build/not-run.txt").read_text().split() == tests


PROJECT = {
    "pytest.ini": "[pytest]\nmarkers = thorough: long",
    "conftest.py": """
import os

def pytest_runtest_logstart(nodeid):
    if nodeid.endswith("test_b") and "PYTEST_XDIST_WORKER" not in os.environ:
        open("hanging", "w").close()
""",
    "test_z_fails.py": "def test_a(): assert False",
    "test_thorough.py": "import pytest\n@pytest.mark.thorough\ndef test_a(): pass",
    "test_hangs.py": """
import pathlib, subprocess, threading, pytest

@pytest.fixture(scope="module")
def server():
    detached = "setsid tail -f /dev/null >/dev/null 2>&1 & echo $! >server.pid"
    subprocess.run(detached, shell=True)
    yield
    pathlib.Path("cleaned").touch()

def test_a(server): pass
def test_b(server):
    threading.Event().wait()
""",
    "test_a_last.py": "def test_a(): pass",
}
#: Runs the project's tests. The time is up when a named pipe reports the hanging test's start.
DRIVER = """
import subprocess, sys
from scripts.changed.runner import Runner
from scripts.changed.time_limit import run_limited

def wait_until_hanging(process, timeout):
    subprocess.Popen.wait = real_wait
    open("hanging").close()
    raise subprocess.TimeoutExpired(process.args, timeout)

real_wait, subprocess.Popen.wait = subprocess.Popen.wait, wait_until_hanging
runner = Runner(lambda: 100, run_limited, cores=1)
print("not run:", runner.run_tests(sys.argv[1:], {}), "failed:", runner.failed)
"""


@pytest.mark.system
@linux_only
def test_an_interrupted_run_keeps_its_order_and_its_failures_and_leaves_no_server(tmp_path):
    for name, text in PROJECT.items():
        (tmp_path / name).write_text(text)
    os.mkfifo(tmp_path / "hanging")
    environment = {
        **os.environ,
        "PYTHONPATH": str(TESTS.parent),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTEST_ADDOPTS": f"-p xdist -p tests.support.timings --basetemp={tmp_path / 'tmp'}",
    }
    environment.pop("PYTEST_XDIST_WORKER", None)
    command = [sys.executable, "-c", DRIVER, *list(PROJECT)[2:]]
    output = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
    assert "FAILED test_z_fails.py::test_a" in output
    assert "not run: ['test_hangs.py', 'test_a_last.py'] failed: ['tests']" in output
    assert (tmp_path / "cleaned").exists()
    assert not psutil.pid_exists(int((tmp_path / "server.pid").read_text()))
