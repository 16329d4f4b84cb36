"""What macOS and Windows need to install Roost as a seat, and to import it."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.uv import ROOT, find_uv
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.slow

SYSTEMS = {"darwin": "aarch64-apple-darwin", "win32": "x86_64-pc-windows-msvc"}
UNREACHABLE = re.compile(
    r"error sending request|dns error|Could not connect|timed out", re.IGNORECASE
)

#: Tests of the proplet that need a sandbox, a symbolic link or /proc themselves.
NEED_LINUX = (
    "no_cost_is_denied_data", "symlinked_mount_overlapping", "persistent_files_are_hidden",
)  # fmt: skip


@pytest.mark.parametrize("system", SYSTEMS)
@pytest.mark.parametrize("python", ["3.11", "3.14"])
def test_all_dependencies_and_extras_have_wheels(system: str, python: str) -> None:
    ended = subprocess.run(
        [find_uv(), "pip", "compile", "--quiet", "--python-platform", SYSTEMS[system],
         "--python-version", python, "--only-binary", ":all:", "--all-extras", "pyproject.toml"],
        cwd=ROOT, capture_output=True, text=True, check=False, timeout=4 * DEADLINE_S,
    )  # fmt: skip
    if ended.returncode and UNREACHABLE.search(ended.stderr):
        pytest.skip("SKIPPED LOUDLY: the package index cannot be reached")
    assert ended.returncode == 0, ended.stderr


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("platform", "python"),
    [("aarch64-apple-darwin", "3.15"), ("x86_64-pc-windows-msvc", "3.15"),
     ("aarch64-manylinux_2_28", "3.15"), ("x86_64-apple-darwin", "3.14"),
     ("aarch64-pc-windows-msvc", "3.14")],
)  # fmt: skip
def test_newest_allowed_releases_have_wheels(platform: str, python: str) -> None:
    """Pip builds the newest release from source rather than falling back to an older wheel."""

    def resolve(*options: str) -> str:
        result = subprocess.run(
            [find_uv(), "pip", "compile", "--quiet", "--no-header", "--no-annotate", "--no-sources",
             "--python-platform", platform, "--python-version", python, *options, "pyproject.toml",
             "--no-emit-package", "zeroconf"],  # builds as pure Python without a compiler
            cwd=ROOT, capture_output=True, text=True, check=False, timeout=4 * DEADLINE_S,
        )  # fmt: skip
        if result.returncode and UNREACHABLE.search(result.stderr):
            pytest.skip("SKIPPED LOUDLY: the package index cannot be reached")
        assert result.returncode == 0, result.stderr
        return result.stdout

    assert resolve("--only-binary", ":all:") == resolve()


@pytest.mark.thorough
def test_table_and_script_tests_pass_on_emulated_windows(tmp_path: Path) -> None:
    files = ("tables/test_files.py", "tables/test_formats.py", "train/test_models.py",
             "train/test_missing_integration.py")  # fmt: skip
    ended = subprocess.run(
        [sys.executable, "-m", "tests.support.platform_emulation", "win32", "pytest",
         "-q", "-p", "no:cacheprovider",
         "--basetemp", tmp_path / "tests", "-k", "not survives_the_loss_of_power",
         *(f"tests/{name}" for name in files)],
        cwd=ROOT, capture_output=True, text=True, check=False, timeout=4 * DEADLINE_S,
    )  # fmt: skip
    assert ended.returncode == 0, ended.stdout + ended.stderr


@pytest.mark.thorough
@pytest.mark.parametrize("system", SYSTEMS)
def test_data_policy_tests_pass_on_emulated_platforms(system: str, tmp_path: Path) -> None:
    files = ("test_budgets.py", "test_sum_only_data.py", "test_secure_sums.py")
    ended = subprocess.run(
        [sys.executable, "-m", "tests.support.platform_emulation", system, "pytest",
         "-q", "-p", "no:cacheprovider",
         "--basetemp", tmp_path / "tests", "-m", "not system",
         "-k", " and ".join(f"not {name}" for name in NEED_LINUX),
         *(f"tests/proplet/adapters/{name}" for name in files)],
        cwd=ROOT, capture_output=True, text=True, check=False, timeout=4 * DEADLINE_S,
    )  # fmt: skip
    assert ended.returncode == 0, ended.stdout + ended.stderr
