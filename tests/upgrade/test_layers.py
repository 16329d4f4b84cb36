"""An experiment keeps the writable layer that an earlier release stored."""

import shutil
from pathlib import Path

import pytest
from roost.proplet.runtimes.program.layers import LayerStore

from tests.proplet.programs import run_request


@pytest.mark.parametrize(
    "stored", sorted(Path(__file__).with_name("layers").iterdir()), ids=lambda path: path.name
)
def test_next_task_finds_its_files(stored: Path, tmp_path: Path) -> None:
    store = LayerStore(shutil.copytree(stored, tmp_path / "layers"), 10)
    run = run_request(tmp_path, task_id="study:0002:north", mounts={"scans": tmp_path})
    with store.use("0" * 64, "study", run) as layer:
        assert (layer.folder / "project/step.txt").read_text() == "1"
