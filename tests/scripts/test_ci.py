"""The scripts in .ci and the pytest plugins that they rely on."""

import getpass
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from scripts import cpu_meter
from tests.support.parts import CI_PARTS, RELEASE_PARTS, TESTS, quick_files
from tests.support.platforms import linux_only
from tests.support.processes import Process
from tests.support.site_sharing import GROUPS, group_of
from tests.support.skips import COULD_NOT_RUN
from tests.support.timings import RECORDED, Timings, record
from tests.support.waiting import DEADLINE_S

ROOT = TESTS.parent
JOBS = """
set -euo pipefail
. .ci/jobs.sh
JOBS=(broken unfit good)
install() { false; echo continued; }
job_broken() { once install; echo continued; }
job_unfit() { could_not_run "needs a phone"; }
job_good() { true; }
run_jobs "$@"
"""


def run(*command, cwd=ROOT):
    env = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    env.pop("PYTEST_ADDOPTS", None)
    return subprocess.run(
        command, cwd=cwd, env=env, capture_output=True, text=True, check=False, timeout=DEADLINE_S
    )


def run_pytest(folder: Path, source: str, *options: str):
    (folder / "test_sample.py").write_text(f"import pytest, threading\n{source}")
    # Without a base directory, pytest deletes the temporary files of earlier runs when it exits.
    return run(sys.executable, "-m", "pytest", f"--basetemp={folder / 'tmp'}", *options, cwd=folder)


@linux_only
@pytest.mark.parametrize(
    ("names", "code", "results"),
    [
        ([], 1, {"broken": "FAILED", "unfit": "could not run", "good": "passed"}),
        (["unfit", "good"], COULD_NOT_RUN, {"unfit": "could not run", "good": "passed"}),
        (["good"], 0, {"good": "passed"}),
        (["good", "typo"], 2, {}),
    ],
)
def test_the_summary_and_exit_code_report_each_jobs_result(names, code, results):
    result = run("bash", "-c", JOBS, "jobs", *names)
    assert result.returncode == code
    assert dict(re.findall(r"^(\w+) +(\S.+?) +\d+ s ", result.stdout, re.MULTILINE)) == results
    assert "continued" not in result.stdout


BUSY_JOB = """
set -euo pipefail
. .ci/jobs.sh
JOBS=(busy-2)
job_busy() {
    for _ in $(seq "$1"); do ("$PYTHON" -c "$BUSY" &); done | cat
}
job_finished() { echo "finished: $1, $2, $4 CPU s, $5 interpreters"; }
run_jobs
"""


@linux_only
def test_a_job_counts_the_cpu_time_and_the_interpreters_of_its_orphans(monkeypatch):
    monkeypatch.setenv("PYTHON", sys.executable)
    monkeypatch.setenv("BUSY", "import time\nwhile time.process_time() < 0.9: pass")
    output = run("bash", "-c", BUSY_JOB).stdout
    assert "finished: busy-2, passed, 2 CPU s, 2 interpreters" in output
    assert re.search(r"^total +\d+ s +2 CPU s +2 interpreters$", output, re.MULTILINE)


@pytest.mark.parametrize(("name", "parts"), [("run", CI_PARTS), ("release-check", RELEASE_PARTS)])
def test_every_part_of_the_suite_is_run_by_a_documented_job(name, parts):
    script = (ROOT / ".ci" / name).read_text()
    jobs = run("bash", f".ci/{name}", "--list").stdout.split()
    assert jobs == re.findall(r"^job_(\w+)\(\)", script, re.MULTILINE)
    covered = set(re.findall(r"(?:test_|--)part (\w+)", script))
    if "target coverage" in script:
        covered |= {"unit", "properties", "libraries"}
    if "target swift" in script:
        covered.add("swift")
    assert covered == set(parts)
    manual = (ROOT / "CONTRIBUTING.md").read_text()
    assert [job for job in jobs if f"`{job}`" not in manual] == []


def test_make_test_lists_existing_files_of_every_component():
    assert [file for file in quick_files() if not file.is_file()] == []
    covered = {file.relative_to(TESTS).parts[0] for file in quick_files()}
    components = {file.relative_to(TESTS).parts[0] for file in TESTS.rglob("test_*.py")}
    # These test the project's tooling, or need Node.
    assert components - covered <= {"benchmarks", "planted", "scripts", "support", "web"}


@pytest.mark.parametrize(
    ("source", "code"),
    [
        ("def test_a(): pass", 0),
        ("def test_a(): pytest.skip()", COULD_NOT_RUN),
        ("pytest.importorskip('not_installed')", COULD_NOT_RUN),
        ("def test_a(): pytest.skip()\ndef test_b(): assert False", 1),
    ],
)
def test_no_skips_fails_a_run_that_skips_a_test_or_a_module(tmp_path, source, code):
    options = ("-p", "tests.support.skips", "--no-skips", "-p", "xdist", "-n", "1")
    assert run_pytest(tmp_path, source, *options).returncode == code


def test_a_nested_run_does_not_clean_up_after_earlier_runs(tmp_path, monkeypatch):
    """Regression: it deleted their temporary files on exit, which exceeded its timeout."""
    earlier = [tmp_path / f"pytest-of-{getpass.getuser()}/pytest-{run}" for run in range(5)]
    for folder in earlier:
        folder.mkdir(parents=True)
    monkeypatch.setenv("PYTEST_DEBUG_TEMPROOT", str(tmp_path))
    assert run_pytest(tmp_path, "def test_a(tmp_path): pass").returncode == 0
    assert [folder for folder in earlier if not folder.exists()] == []


HANGING = """
@pytest.fixture
def server():
    yield
    threading.Event().wait()  # in teardown

def test_hangs(server):
    try:
        threading.Event().wait()  # in the test
    finally:
        threading.Event().wait()  # in finally
"""


def test_a_hang_in_a_test_and_in_its_cleanup_fails_with_stack_traces(tmp_path):
    options = ("-p", "timeout", "-p", "tests.support.timeouts", "--timeout=3")
    result = run_pytest(tmp_path, HANGING, *options)
    assert "1 failed, 1 error" in result.stdout
    places = re.findall(r"^> .*wait\(\)  # in (.*)", result.stdout, re.MULTILINE)
    assert sorted(places) == ["finally", "teardown", "the test"]


def test_tests_have_a_default_timeout(pytestconfig):
    assert float(pytestconfig.getini("timeout")) > 0


@pytest.mark.system
@pytest.mark.skipif(os.geteuid() != 0, reason="SKIPPED LOUDLY: mount namespaces need root")
def test_the_bare_environment_hides_installed_programs_from_an_ordinary_user():
    programs = "/usr/sbin/mosquitto /usr/bin/{mosquitto_pub,bwrap,gcc,cc,node,make}"
    result = run("bash", ".ci/bare", f"id -u; for p in {programs}; do [ ! -x $p ] || echo $p; done")
    assert result.stdout.split() == ["65534", "/usr/bin/make"], result.stderr


def test_longest_files_run_first(tmp_path):
    seconds = Timings.read([RECORDED]).wall
    assert [file for file in seconds if not (ROOT / file).is_file()] == []
    alone = [file for file in seconds if group_of(file) == (file,)]
    files = ["test_unlisted.py", min(alone, key=seconds.get), max(alone, key=seconds.get)]
    for file in files:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_text("def test_a(): pass")
    output = run_pytest(tmp_path, "", "-v", "-p", "tests.support.timings", *files).stdout
    assert re.findall(r"^(\S+)::test_a PASSED", output, re.MULTILINE) == files[::-1]


ORPHAN = """
import subprocess, sys

def test_a():
    busy = "import time\\nwhile time.process_time() < 0.9: pass"
    subprocess.run(["sh", "-c", '"$0" -c "$1" &', sys.executable, busy], stdout=subprocess.PIPE)
"""


@linux_only
def test_a_files_cpu_time_includes_its_orphans(tmp_path):
    (tmp_path / "test_idle.py").write_text("def test_a(): pass")
    options = ("-p", "tests.support.timings", "--slowest-files=2", "-p", "xdist", "-n1")
    output = run_pytest(tmp_path, ORPHAN, *options).stdout
    rows = re.findall(r"^ +(\d+) +\d+  (\S+)$", output, re.MULTILINE)
    assert rows == [("1", "test_sample.py"), ("0", "test_idle.py")], output


@linux_only
def test_cpu_time_includes_a_child_that_is_reaped_during_the_reading(monkeypatch):
    child = Process([sys.executable, "-c", "import time\nwhile time.process_time() < 0.2: pass"])
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    before, read_status = cpu_meter.tree_cpu_seconds(os.getpid()), cpu_meter._read_status

    def read_then_reap(pid):
        status = read_status(pid)
        if pid == os.getpid():
            child.wait()
        return status

    monkeypatch.setattr(cpu_meter, "_read_status", read_then_reap)
    assert cpu_meter.tree_cpu_seconds(os.getpid()) >= before


def test_the_table_of_slow_files_adds_up_all_parts(tmp_path):
    saved = tmp_path / "build/timings"
    saved.mkdir(parents=True)
    (saved / "unit.txt").write_text("1.2 1 both.py\n0.1 0.1 fast.py\n")
    with pytest.raises(SystemExit, match="each part once"):
        record(tmp_path)
    others = "-".join(part for part in CI_PARTS if part != "unit")
    (saved / f"{others}.txt").write_text("1.9 3 both.py\n0 30 waits.py\n")
    rows = [line.split() for line in record(tmp_path).splitlines()[1:]]
    assert rows == [["3", "4", "both.py"], ["0", "30", "waits.py"]]


SHARING = """
import contextlib, os, pytest
from tests.support.site_sharing import get_or_start_site

def log(event):
    with open("events", "a") as file:
        print(event, file=file)

@contextlib.contextmanager
def site():
    log("start")
    yield os.getpid()
    log("stop")

def test_a(pytestconfig):
    assert get_or_start_site(pytestconfig, site) == os.getpid()
    log(os.path.relpath(__file__))
"""


def test_a_group_of_files_shares_one_site_in_the_listed_order(tmp_path):
    assert [file for group in GROUPS for file in group if not (ROOT / file).is_file()] == []
    for file in GROUPS[0]:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_text(SHARING)
    (tmp_path / "pytest.ini").touch()
    plugins = ("-p", "tests.support.site_sharing", "-p", "tests.support.timings", "-p", "xdist")
    result = run_pytest(tmp_path, "", *plugins, "-n2", "--dist=loadfile")
    assert result.returncode == 0, result.stdout
    assert (tmp_path / "events").read_text().split() == ["start", *GROUPS[0], "stop"]
