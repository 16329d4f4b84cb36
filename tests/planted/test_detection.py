"""A planted bug counts as detected only if its test passes without the patch, and fails with it."""

import subprocess

import pytest

from tests.planted.detection import PlantedBug, assert_detected, run_unpatched

FILES = {
    "app/src/app.py": "ANSWER = 42\n",
    "bug.patch": "--- a/app/src/app.py\n+++ b/app/src/app.py\n@@ -1 +1 @@\n"
    "-ANSWER = 42\n+ANSWER = 41\n",
    "pytest.ini": "",
    "tests/test_optional.py": "import pytest\npytest.importorskip('missing')\ndef test_a(): pass",
    "tests/test_outdated.py": "import missing\ndef test_a(): pass",
    "tests/test_app.py": """
import pytest
from app import ANSWER

@pytest.mark.parametrize("limit", [0, 41])
def test_sound(limit): assert ANSWER > limit

def test_sound_no_longer(): assert ANSWER == 43

@pytest.mark.parametrize("expected", [42, 43])
def test_half_broken(expected): assert ANSWER == expected

@pytest.fixture
def leaky():
    yield
    raise OSError

def test_broken_teardown(leaky): assert ANSWER == 42

@pytest.mark.skipif(ANSWER == 42, reason="optional")
def test_skipped(): assert False

@pytest.mark.parametrize("case", [0, pytest.param(1, marks=pytest.mark.skipif("ANSWER == 42"))])
def test_blind(case): assert case == 0
""",
}
FAILS, SKIPS = pytest.fail.Exception, pytest.skip.Exception
REJECTED = {
    "test_app.py::test_sound_no_longer": (FAILS, "does not pass without the patch"),
    "test_app.py::test_half_broken": (FAILS, "does not pass without the patch"),
    "test_app.py::test_broken_teardown": (FAILS, "does not pass without the patch"),
    "test_app.py::test_renamed": (FAILS, "does not pass without the patch"),
    "test_outdated.py::test_a": (FAILS, "does not pass without the patch"),
    "test_app.py::test_skipped": (SKIPS, "is skipped without the patch"),
    "test_optional.py::test_a": (SKIPS, "is skipped without the patch"),
    "test_app.py::test_blind": (FAILS, "does not detect the bug"),
}
SOUND = "test_app.py::test_sound"


def bug_for(project, test):
    return PlantedBug(project / "bug.patch", f"tests/{test}", is_quick=False)


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    for name, text in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    subprocess.run(["git", "init", "-q"], cwd=folder, check=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        patch.setenv("PYTHONDONTWRITEBYTECODE", "1")  # The source changes twice within a second.
        patch.delenv("PYTEST_ADDOPTS", raising=False)
        yield folder


@pytest.fixture(scope="module")
def unpatched(project):
    return run_unpatched(project, [bug_for(project, test) for test in [SOUND, *REJECTED]])


def test_a_sound_test_detects_its_bug_and_the_patch_is_reverted(project, unpatched):
    assert_detected(project, bug_for(project, SOUND), unpatched)
    assert (project / "app/src/app.py").read_text() == FILES["app/src/app.py"]


@pytest.mark.parametrize("test", REJECTED)
def test_a_broken_skipped_or_blind_test_detects_nothing(project, unpatched, test):
    expected, message = REJECTED[test]
    with pytest.raises((FAILS, SKIPS), match=message) as raised:
        assert_detected(project, bug_for(project, test), unpatched)
    assert raised.type is expected
