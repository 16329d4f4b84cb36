"""The upgrade guide's pip commands replace the last release with the checked-out commit."""

import re
import shlex
import subprocess
import sys

import pytest
from roost.chassis.version import VERSION

from tests.support.releases import LAST_RELEASE, RELEASES
from tests.support.uv import ROOT, uv

pytestmark = [pytest.mark.slow, pytest.mark.system]


PRINT_VERSION = "from roost.chassis.version import roost_version; print(roost_version())"


def run(*command: object) -> str:
    return subprocess.check_output(list(map(str, command)), cwd=ROOT, text=True).strip()


@pytest.mark.parametrize(
    "package", ["roost", pytest.param("roost-board", marks=pytest.mark.thorough)]
)
def test_pip_upgrade_installs_this_version_with_its_commit(package, tmp_path):
    guide = (ROOT / "docs/guides/operations/upgrading.md").read_text()
    command = re.search(rf"pip install .*{package} @ git\+URL.*", guide)[0]
    python = tmp_path / "bin/python"
    uv(["venv", "--python", sys.executable, tmp_path])
    uv(["pip", "install", "--python", python, "pip", "hatchling"])
    previous, head = run("git", "rev-parse", LAST_RELEASE, "HEAD").split()
    # Like a hosting service, this origin lets pip fetch the files of one commit, not of all.
    origin = tmp_path / "roost.git"
    run(
        "git",
        "clone",
        "--bare",
        "--shared",
        "--config",
        "uploadpack.allowFilter=true",
        ROOT,
        origin,
    )
    for commit, version in ((previous, RELEASES[LAST_RELEASE]), (head, VERSION)):
        words = shlex.split(command.replace("URL", f"{origin.as_uri()}@{commit}"))
        run(python, "-m", *words, "--no-deps", "--no-index", "--no-build-isolation",
            "--no-compile", "--no-cache-dir")  # fmt: skip
        assert run(python, "-I", "-c", PRINT_VERSION) == f"{version}+g{commit[:8]}"
