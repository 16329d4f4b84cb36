"""Fixtures that run the `roost` command, from the checkout or from an installed wheel."""

import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.bytecode import reuse_bytecode
from tests.support.cli import roost, state
from tests.support.environment import CPU_SETTINGS
from tests.support.processes import forks_of
from tests.support.shared_builds import build_once
from tests.support.uv import ROOT, built_wheel, uv
from tests.system.install.user import User

__all__ = ["roost", "state"]


def _install_wheel(folder: Path) -> None:
    venv = folder / "venv"
    uv(["venv", "--python", sys.executable, venv])
    uv(["pip", "install", "--python", venv, built_wheel()])
    [packages] = venv.glob("lib/*/site-packages")
    reuse_bytecode(packages)
    borrowed = (path for path in sys.path if path.endswith("site-packages"))
    (packages / "borrowed.pth").write_text("\n".join(borrowed))
    shutil.copy(ROOT / "tests/as_installed/sitecustomize.py", packages / "fork_client.py")
    (packages / "fork_client.pth").write_text("import fork_client")


@pytest.fixture(scope="session")
def installed() -> Path:
    """A virtual environment with Roost's wheel, which borrows other packages, such as PyTorch."""
    return build_once("tutorials", _install_wheel) / "venv"


@pytest.fixture(scope="session")
def installed_forks(installed: Path) -> Iterator[dict[str, str]]:
    """The variables that direct the installed `roost` to a fork server in its own environment."""
    with forks_of(installed / "bin/python", CPU_SETTINGS) as settings:
        yield settings


@pytest.fixture
def learner(installed: Path, installed_forks: dict[str, str]) -> User:
    """A user of the installed wheel, in an empty directory."""
    if find_mosquitto() is None or shutil.which("mosquitto_pub") is None:
        pytest.skip("SKIPPED LOUDLY: needs mosquitto and mosquitto-clients")
    home = Path(tempfile.mkdtemp(dir=installed.parent))
    home.chmod(0o755)
    return User(installed, home, None, dict(installed_forks))
