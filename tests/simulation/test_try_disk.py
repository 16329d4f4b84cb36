"""The disk space that `roost try` needs and leaves behind."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from roost.client import connect
from roost.simulation.disk_usage import disk_space_warning
from roost.site.state_dir import StateDir
from roost.train.weights.model_files import read_model

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

SCRIPT = """
import numpy as np
import roost.train as fl

model = {"w": np.zeros(9_000_000, np.float32)}  # Three versions exceed 100 MB.
for settings in fl.rounds(model, samples=1):
    assert fl.version() != settings.get("fail_at")
    model["w"] += 1
    fl.log(loss=1.0)
"""


def run_try(folder: Path, *options: str) -> tuple[subprocess.CompletedProcess[str], list[str]]:
    """Run two rounds on one device, and return the result and the large files that remain."""
    (folder / "big.py").write_text(SCRIPT)
    command = [
        sys.executable,
        "-m",
        "roost.cli",
        "try",
        "big.py",
        "--devices",
        "1",
        "--rounds",
        "2",
    ]
    result = subprocess.run(
        [*command, *options],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=2 * DEADLINE_S,
        check=False,
    )
    root = folder / ".roost/try"
    files = (file for file in root.rglob("*") if file.is_file() and file.stat().st_size > 10**7)
    return result, sorted(str(file.relative_to(root)) for file in files)


@pytest.mark.system
def test_large_run_leaves_the_final_model_and_its_curve(tmp_path: Path) -> None:
    """MODEL-088: version 0 also goes through an on-demand output here."""
    result, files = run_try(tmp_path)
    assert result.returncode == 0, result.stderr
    assert files == ["big.safetensors"]
    state = StateDir.at(tmp_path / ".roost/try")
    assert (read_model(state.root / "big.safetensors")["w"] == 2).all()
    with up(state, "--port", free_port(), "--dashboard-port", "off"):
        assert len(connect(state=state.root).experiments("try").rows()) >= 2


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "code", "version"),
    [(("--hyperparams", '{"fail_at": 1}'), 1, 1), (("-o", os.devnull), 0, 2)],
    ids=["failure", "stream"],
)
def test_run_that_saves_no_file_keeps_its_versions(
    tmp_path: Path, options: tuple[str, ...], code: int, version: int
) -> None:
    """The only copy of the model is never deleted."""
    result, files = run_try(tmp_path, *options)
    assert result.returncode == code
    assert f"model-server/models/big_v{version}.safetensors" in files


def test_previous_model_is_not_deleted_if_it_is_the_input(tmp_path: Path) -> None:
    """A user who continues from the last result would lose it."""
    weights = tmp_path / ".roost/try/model/model.safetensors"
    weights.parent.mkdir(parents=True)
    weights.touch()
    result, _ = run_try(tmp_path, ".roost/try/model")
    assert "move the model elsewhere first" in result.stderr
    assert weights.exists()


def test_warning_names_the_space_needed(tmp_path: Path) -> None:
    """The warning appears only if the disk is too small."""
    site = StateDir.at(tmp_path)
    assert disk_space_warning(site, 1000, 4) is None
    assert "on 4 devices may need 14000 TB" in str(disk_space_warning(site, 10**15, 4))
