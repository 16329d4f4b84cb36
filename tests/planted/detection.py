"""Planted bugs, and the proof that a test detects one: it passes without the bug, and then fails.

A failure alone proves nothing, because a broken test fails whatever the code does.
"""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Literal, NamedTuple
from xml.etree import ElementTree as ET

import pytest

Outcome = Literal["passed", "failed", "skipped"]


class PlantedBug(NamedTuple):
    """A patch that adds a bug, and the node id of the test that must detect it."""

    patch: Path
    test: str
    is_quick: bool
    """Whether `make test` must detect the bug."""


class Run(NamedTuple):
    """The output of pytest, and the outcome of each case by its dotted name."""

    output: str
    outcomes: dict[str, Outcome]

    def cases(self, test: str, outcome: Outcome) -> set[str]:
        """Return the cases of a test, or its whole module, that had this outcome."""
        file, *names = test.split("::")
        module = file.removesuffix(".py").replace("/", ".")
        name = ".".join([module, *names])
        return {
            case
            for case, found in self.outcomes.items()
            if found == outcome
            and (case in (module, name) or case.startswith((f"{name}[", f"{name}.")))
        }


def read_bugs(folder: Path = Path(__file__).parent) -> list[PlantedBug]:
    """Read the headers of all patches in a folder."""
    bugs = []
    for patch in sorted(folder.glob("*.patch")):
        header = r"^Found by `make (test|test-all)`: (\S+)$"
        found = re.search(header, patch.read_text("utf-8"), re.MULTILINE)
        assert found is not None, f"{patch.name} does not name the test that detects it"
        bugs.append(PlantedBug(patch, found[2], found[1] == "test"))
    return bugs


def _outcome(case: ET.Element) -> Outcome:
    tags = {child.tag for child in case}
    return "failed" if tags & {"failure", "error"} else "skipped" if "skipped" in tags else "passed"


def _run_pytest(project: Path, *arguments: str) -> Run:
    sources = [*project.glob("*/src"), *project.glob("libs/*/src")]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, sources))}
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder, "report.xml")
        result = subprocess.run(
            [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"--junitxml={report}",
             *arguments],
            cwd=project, env=environment, capture_output=True, text=True, check=False,
        )  # fmt: skip
        cases = ET.parse(report).iter("testcase") if report.exists() else ()
    outcomes = {f"{c.get('classname')}.{c.get('name')}".lstrip("."): _outcome(c) for c in cases}
    return Run(result.stdout + result.stderr, outcomes)


def run_unpatched(project: Path, bugs: Sequence[PlantedBug]) -> Run:
    """Run the designated tests of all these bugs in one pytest session, without any patch."""
    # With node ids, one module that is skipped or cannot be imported would end the whole session.
    files = sorted({bug.test.partition("::")[0] for bug in bugs})
    names = " or ".join(sorted({bug.test.rpartition("::")[2] for bug in bugs}))
    return _run_pytest(project, "--continue-on-collection-errors", "-k", names, *files)


def assert_detected(project: Path, bug: PlantedBug, unpatched: Run) -> None:
    """Require that a case of the bug's test, which passed in `unpatched`, fails with the patch.

    If the test was skipped, the calling test is skipped too, so the release check could not run.
    """
    passed = unpatched.cases(bug.test, "passed")
    if not passed and unpatched.cases(bug.test, "skipped"):
        pytest.skip(f"SKIPPED LOUDLY: {bug.test} is skipped without the patch")
    if not passed or unpatched.cases(bug.test, "failed"):
        pytest.fail(f"{bug.test} does not pass without the patch:\n{unpatched.output[-6000:]}")
    apply = ["git", "apply", str(bug.patch)]
    subprocess.run(apply, cwd=project, check=True)
    try:
        patched = _run_pytest(project, "-x", *["--part=quick"] * bug.is_quick, bug.test)
    finally:
        subprocess.run([*apply, "--reverse"], cwd=project, check=True)
    if not passed & patched.cases(bug.test, "failed"):
        pytest.fail(f"{bug.test} does not detect the bug:\n{patched.output[-3000:]}")
