"""Bugs that were planted on purpose are found by the tests that say so.

Each patch names a bug as a user would see it, and the test that fails of it. After a change of the
code around it, plant it anew: ``git apply --recount``, or by hand and ``git diff -U1``.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.parts import quick_files

ROOT = Path(__file__).parents[2]
HERE = Path(__file__).parent
LEAST = 40
LEAST_QUICK = 30


class Planted(NamedTuple):
    """A bug, and what finds it."""

    patch: Path
    test: str
    is_quick: bool


def read(patch: Path) -> Planted:
    """Read what stands above the changed lines."""
    found = re.search(r"^Found by `make (test|test-all)`: (\S+)$", patch.read_text(), re.MULTILINE)
    assert found is not None, f"{patch.name} does not say what finds it"
    return Planted(patch, found[2], found[1] == "test")


PLANTED = [read(patch) for patch in sorted(HERE.glob("*.patch"))]
each_bug = pytest.mark.parametrize("bug", PLANTED, ids=lambda bug: bug.patch.stem)


def test_planted_bug_counts_meet_the_minimums() -> None:
    assert len(PLANTED) >= LEAST
    assert sum(bug.is_quick for bug in PLANTED) >= LEAST_QUICK


@each_bug
def test_patch_applies_and_its_test_exists(bug: Planted) -> None:
    done = subprocess.run(
        ["git", "apply", "--check", str(bug.patch)],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    file, name, *_ = bug.test.split("::")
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


@pytest.mark.slow
@pytest.mark.thorough
@each_bug
def test_planted_bug_fails_its_designated_test(bug: Planted, copy: Path) -> None:
    apply = ["git", "apply", str(bug.patch)]
    part = ["--part", "quick"] if bug.is_quick else []
    sources = [*copy.glob("*/src"), *copy.glob("libs/*/src")]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, sources))}
    subprocess.run(apply, cwd=copy, check=True)
    try:
        ended = subprocess.run(
            [sys.executable, "-m", "pytest", "-qx", "-p", "no:cacheprovider", *part, bug.test],
            cwd=copy, env=environment, capture_output=True, text=True, check=False,
        )  # fmt: skip
    finally:
        subprocess.run([*apply, "--reverse"], cwd=copy, check=True)
    assert ended.returncode == 1, ended.stdout[-3000:]
