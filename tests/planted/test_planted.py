"""Each deliberately planted bug is detected by its designated test.

A patch describes its bug as a user would see it, and names the test. When the surrounding code
changes, recreate the patch with ``git apply --recount``, or by hand and ``git diff -U1``.
"""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.planted.detection import PlantedBug, Run, assert_detected, read_bugs, run_unpatched
from tests.support.parts import quick_files

ROOT = Path(__file__).parents[2]
LEAST = 40
LEAST_QUICK = 30

PLANTED = read_bugs()
each_bug = pytest.mark.parametrize("bug", PLANTED, ids=lambda bug: bug.patch.stem)


def test_planted_bug_counts_meet_the_minimums() -> None:
    assert len(PLANTED) >= LEAST
    assert sum(bug.is_quick for bug in PLANTED) >= LEAST_QUICK


@each_bug
def test_patch_applies_and_its_test_exists(bug: PlantedBug) -> None:
    done = subprocess.run(
        ["git", "apply", "--check", str(bug.patch)],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    file, name, *_ = bug.test.partition("[")[0].split("::")
    assert re.search(rf"^(def |class )?{name}\b", (ROOT / file).read_text(), re.MULTILINE)
    assert not bug.is_quick or ROOT / file in quick_files(), "`make test` does not run this file"


@pytest.fixture(scope="module")
def copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of this repository, with its history for tests that install a release."""
    folder = tmp_path_factory.mktemp("planted")
    subprocess.run(["git", "clone", "-q", "--shared", "--no-checkout", ROOT, folder], check=True)
    subprocess.run(["git", "read-tree", "HEAD"], cwd=folder, check=True)
    listed = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True)
    for name in filter(None, listed.split("\0")):
        if (ROOT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, folder / name)
    return folder


@pytest.fixture(scope="module")
def unpatched(request: pytest.FixtureRequest, copy: Path) -> Run:
    """One run, without a patch, of the designated tests of the bugs that this session checks."""
    items = [item for item in request.session.items if item.path == request.path]
    bugs = [item.callspec.params["bug"] for item in items if "unpatched" in item.fixturenames]
    return run_unpatched(copy, bugs)


@pytest.mark.slow
@pytest.mark.thorough
@pytest.mark.timeout(900, func_only=True)  # Without --slice, `unpatched` takes much longer.
@each_bug
def test_planted_bug_fails_its_designated_test(bug: PlantedBug, copy: Path, unpatched: Run) -> None:
    assert_detected(copy, bug, unpatched)
