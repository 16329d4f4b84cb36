"""The slices of the release check, its table of results and its rotation."""

import os
import re
import shutil
import subprocess
import sys
from collections import Counter, defaultdict
from pathlib import Path

import pytest

from tests.support.emulated_arm import _TESTS as ARM_TESTS
from tests.support.emulated_arm import STEPS as ARM_STEPS
from tests.support.parts import TESTS, Slice, select_slice
from tests.support.platforms import linux_only
from tests.support.skips import COULD_NOT_RUN

ROOT = TESTS.parent
FAKE_CHECK = """
set -euo pipefail
. .ci/jobs.sh
. .ci/rotation.sh
RESULTS=results.txt
PARTS=(sliced broken unfit good)
declare -A SLICES=([sliced]=2)
job_sliced() { echo "slice $1 of ${SLICES[sliced]}"; }
job_broken() { false; echo continued; }
job_unfit() { could_not_run "needs a phone"; }
job_good() { true; }
"""
#: Prints the targets that each job of the real script would run, without installing anything.
DRY_RUN = """
for name in $(compgen -A function | grep -E '^(setup|need|install|apt)_') has npm could_not_run; do
    eval "$name() { :; }"
done
cargo() { :; }
target() { echo "$job ${EXAMPLES:+EXAMPLES=$EXAMPLES} $* ${PYTEST_ADDOPTS-}"; }
for job in $(jobs_of "${PARTS[@]}"); do run_job "$job"; done
"""


def run(*command, cwd):
    env = {"PATH": os.environ["PATH"], "HOME": str(cwd), "PYTHON": sys.executable}
    return subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)


def read_table(path: Path) -> dict[str, list[str]]:
    rows = [line.split(maxsplit=5) for line in path.read_text().splitlines() if line[0] != "#"]
    return {job: cells for job, *cells in rows}


@pytest.fixture
def project(tmp_path):
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / "scripts").mkdir()
    shutil.copy(ROOT / "scripts/cpu_meter.py", tmp_path / "scripts")
    (tmp_path / "results.txt").write_text("# heading\n")
    commit = "git -c user.name=Test -c user.email=test@example.invalid commit -qm First"
    assert run("sh", "-c", f"git init -q && git add . && {commit}", cwd=tmp_path).returncode == 0
    return tmp_path


def check(project, *names):
    return run("bash", "-c", FAKE_CHECK + 'run_parts "$@"', "check", *names, cwd=project)


@pytest.fixture(scope="module")
def commands() -> dict[str, str]:
    """The last target of each job of the real release check."""
    script = (ROOT / ".ci/release-check").read_text().removesuffix('run_parts "$@"\n')
    assert "run_parts" not in script
    result = run("bash", "-c", script + DRY_RUN, ".ci/release-check", cwd=ROOT)
    assert result.returncode == 0, result.stderr
    return dict(line.split(maxsplit=1) for line in result.stdout.splitlines())


@pytest.mark.parametrize("total", [1, 2, 5, 40])
def test_slices_hold_every_test_once_and_split_only_matrices(total):
    plain = [f"test_{file}.py::test_{name}[a::b]" for file in "abc" for name in "xy"]
    matrix = [f"test_a.py::test_matrix[{case}]" for case in range(20)]
    shares = [Slice(number, total) for number in range(1, total + 1)]
    slices = [select_slice(plain + matrix, share) for share in shares]
    assert Counter(test for tests in slices for test in tests) == Counter(plain + matrix)
    assert slices == [select_slice((plain + matrix)[::-1], share) for share in shares]
    assert all(len(tests.intersection(plain)) % 2 == 0 for tests in slices)
    sizes = [len(tests.intersection(matrix)) for tests in slices]
    assert max(sizes) - min(sizes) <= 1


def test_each_live_upgrade_gets_a_slice_of_its_own():
    file = "tests/system/install/test_live_upgrade.py"
    assert (ROOT / file).exists()
    cases = [f"{file}::test_it[{release}]" for release in "abcd"]
    assert [len(select_slice(cases, Slice(number, 4))) for number in range(1, 5)] == [1] * 4


def test_pytest_slices_the_tests_that_other_options_have_selected(tmp_path):
    for name in "abcd":
        (tmp_path / f"test_{name}.py").write_text("def test_it(): pass")
    settings = (f"PYTHONPATH={ROOT}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1")
    collect = ("env", *settings, sys.executable, "-m", "pytest", "-p", "tests.support.parts")
    result = run(*collect, "--co", "-q", "-k", "not test_a", "--slice", "1/2", cwd=tmp_path)
    assert re.findall(r"(\w+)\.py::", result.stdout) == ["test_b", "test_d"]
    assert "expected K/N" in run(*collect, "--slice", "3/2", cwd=tmp_path).stderr


@linux_only
def test_the_jobs_of_a_part_together_run_all_of_it_once(commands):
    parts = defaultdict(list)
    for job, command in commands.items():
        parts[job.partition("-")[0]].append(command.strip())
    explore = parts.pop("explore")
    assert (
        sum(int(re.match(r"EXAMPLES=(\d+) explore", call_line)[1]) for call_line in explore) == 100
    )
    assert parts.pop("soak") == ["soak --dry --kills 100", "soak endurance --dry"]
    assert {*parts["arm"].pop(0).split()[1:], "tests"} == set(ARM_STEPS)
    assert parts["arm"][0].endswith(" ".join(ARM_TESTS))
    for first, *others in parts.values():
        total = len(others) + 1
        assert (f"--slice 1/{total}" in first) if others else ("--slice" not in first)
        assert others == [first.replace(" 1/", f" {number}/") for number in range(2, total + 1)]


@linux_only
def test_the_committed_table_has_one_row_for_each_job(commands):
    assert list(read_table(TESTS / "release-check.txt")) == list(commands)


@linux_only
def test_a_part_runs_all_its_slices_and_each_run_updates_only_its_own_rows(project):
    commit = run("git", "rev-parse", "--short=9", "HEAD", cwd=project).stdout.strip()
    result = check(project, "sliced", "unfit")
    assert result.returncode == COULD_NOT_RUN
    assert re.findall(r"^slice .*", result.stdout, re.MULTILINE) == ["slice 1 of 2", "slice 2 of 2"]
    assert check(project, "broken").returncode == 1
    (project / "new.py").touch()
    assert check(project, "sliced-2").returncode == 0
    table = read_table(project / "results.txt")
    assert {job: (cells[1], cells[4]) for job, cells in table.items()} == {
        "sliced-1": (commit, "passed"),
        "sliced-2": (f"{commit}+", "passed"),
        "broken": (commit, "FAILED"),
        "unfit": (commit, "could not run"),
        "good": ("-", "never ran"),
    }


@linux_only
def test_the_table_has_cpu_seconds_before_wall_seconds(project):
    record = "JOBS=(good) COMMIT=abc SCRATCH=.; job_finished good passed 30 50 7"
    run("bash", "-c", FAKE_CHECK + record, cwd=project)
    assert read_table(project / "results.txt")["good"][1:] == ["abc", "50", "30", "passed"]


@linux_only
def test_runs_that_finish_together_keep_each_others_rows(project):
    record = """
    JOBS=(job-{1..10}) COMMIT=abc
    for name in "${JOBS[@]}"; do
        mkdir "$name"
        SCRATCH=$name job_finished "$name" passed 30 50 7 &
    done
    wait
    """
    run("bash", "-c", FAKE_CHECK + record, cwd=project)
    assert [cells[4] for cells in read_table(project / "results.txt").values()] == ["passed"] * 10


@linux_only
@pytest.mark.parametrize("name", ["sliced-3", "good-1", "typo"])
def test_an_unknown_part_or_slice_is_rejected_before_anything_runs(project, name):
    assert check(project, "good", name).returncode == 2
    assert read_table(project / "results.txt") == {}


HISTORY = """\
# heading
sliced-1 2027-01-03T00:00:00Z abc 1 100 passed
sliced-2 2027-01-01T00:00:00Z abc 1 9000 passed
broken 2027-01-02T00:00:00Z abc 1 1 FAILED
good 2027-01-04T00:00:00Z abc 1 20 passed
"""


@linux_only
@pytest.mark.parametrize(
    ("seconds_left", "finished", "expected"),
    [
        (0, "", "unfit"),  # The first job always runs, and this one never ran.
        (9000, "unfit", "sliced-2"),
        (360, "unfit", "broken"),
        (359, "unfit", "sliced-1"),  # A failed run may have ended early.
        (99, "unfit", "good"),
        (19, "unfit", ""),
    ],
)
def test_the_next_job_is_the_stalest_that_fits(project, seconds_left, finished, expected):
    (project / "results.txt").write_text(HISTORY)
    choose = f"JOBS=(sliced-1 sliced-2 broken unfit good); stalest {seconds_left} {finished}"
    assert run("bash", "-c", FAKE_CHECK + choose, cwd=project).stdout.strip() == expected


@linux_only
@pytest.mark.parametrize(("seconds_left", "expected"), [(500, "broken"), (499, "")])
def test_a_job_that_failed_late_needs_its_recorded_time(project, seconds_left, expected):
    (project / "results.txt").write_text(
        "# heading\nbroken 2027-01-02T00:00:00Z abc 1 500 FAILED\n"
    )
    choose = f"JOBS=(broken good); stalest {seconds_left} good"
    assert run("bash", "-c", FAKE_CHECK + choose, cwd=project).stdout.strip() == expected


@linux_only
def test_the_rotation_continues_after_a_failure_and_begins_with_what_it_left_out(project):
    (project / "results.txt").write_text(HISTORY)
    first, second = check(project, "stale"), check(project, "stale")
    started = [
        re.findall(r"^== (?!summary)(\S+)$", r.stdout, re.MULTILINE) for r in (first, second)
    ]
    assert started[0] == ["unfit", "broken", "sliced-1", "good"]
    assert started[1][0] == "sliced-2"
    assert first.returncode == 1
    assert "continued" not in first.stdout
