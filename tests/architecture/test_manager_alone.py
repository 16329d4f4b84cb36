"""Proof 3: the manager's tests run where only the manager is installed."""

import os
import re
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

from tests.support.bytecode import reuse_bytecode
from tests.support.uv import uv
from tests.support.waiting import DEADLINE_S

from .task_side import ROOT

TOOLS = ("pytest", "pytest-timeout", "hypothesis")
ABSENT = (
    "numpy", "safetensors", "msgpack", "wasmtime",
    "roost.protocol.round", "roost.coordinator", "roost.model_server", "roost.proplet",
    "roost.client_wasm", "roost.train", "roost.client", "roost.cli",
)  # fmt: skip


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Return the Python of a new environment with the manager and the test tools."""
    environment = tmp_path_factory.mktemp("alone") / "venv"
    chosen = ["--python", sys.executable]
    uv(["sync", "--frozen", "--package", "roost-manager", "--no-default-groups", *chosen],
       {"UV_PROJECT_ENVIRONMENT": str(environment)})  # fmt: skip
    inside = str(environment / "bin" / "python")
    uv(["pip", "install", "--python", inside, *(f"{each}=={version(each)}" for each in TOOLS)])
    reuse_bytecode(next(environment.glob("lib/*/site-packages")))
    return inside


@pytest.mark.slow
@pytest.mark.parametrize("name", ABSENT)
def test_other_services_and_ml_packages_are_not_importable(name: str, python: str) -> None:
    code = f"import importlib; importlib.import_module({name!r})"
    ended = subprocess.run([python, "-c", code], capture_output=True, text=True, check=False)
    assert "ModuleNotFoundError" in ended.stderr


@pytest.mark.slow
def test_manager_tests_pass_with_only_the_manager_installed(python: str) -> None:
    chosen = ["-m", "not slow and not system", "-q", "-p", "no:cacheprovider"]
    ended = subprocess.run(
        [python, "-m", "pytest", "tests/manager", *chosen],
        env={**os.environ, "EXAMPLES": "0.1"},  # all of them are tried where all is installed
        cwd=ROOT, capture_output=True, text=True, check=False, timeout=4 * DEADLINE_S,
    )  # fmt: skip
    assert ended.returncode == 0, ended.stdout[-5000:] + ended.stderr[-2000:]
    passed = re.search(r"(\d+) passed", ended.stdout)
    assert passed is not None
    assert int(passed[1]) > 300


@pytest.mark.slow
def test_manager_process_starts_with_only_the_manager_installed(
    python: str, tmp_path: Path
) -> None:
    """Reaching the invalid binding shows that all imports succeeded."""
    (tmp_path / "bad.toml").write_text("x = 1\n")
    ended = subprocess.run(
        [python, "-m", "roost.manager"], env={"ROOST_WORKLOADS": str(tmp_path)},
        capture_output=True, text=True, check=False, timeout=4 * DEADLINE_S,
    )  # fmt: skip
    assert ended.returncode == 2
    assert "bad.toml:1: unknown key 'x'" in ended.stderr
