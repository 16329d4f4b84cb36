"""The commands of the large-model guide, run as printed on a small checkpoint."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from roost.checkpoints.model_file import map_model
from roost.protocol.round.formats.floats import BF16
from roost.protocol.round.formats.model import digest
from roost.site.state_dir import StateDir

from tests.support.checkpoints import language_model_tensors, write_checkpoint
from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
pytestmark = [pytest.mark.system, pytest.mark.slow]

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs/guides/training/fine-tuning.md").read_text(encoding="utf-8")
TENSORS = language_model_tensors(vocabulary=4096, width=128)  # Above 1 MB, so it is a blob.


@pytest.fixture(autouse=True)
def _project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in a directory with the example script, a checkpoint and a stub of `transformers`."""
    project = tmp_path / "project"
    write_checkpoint(project / "smollm2", TENSORS)
    shutil.copy(ROOT / "examples/smollm/train.py", project)
    shutil.copy(ROOT / "tests/support/stubs/transformers.py", project)
    monkeypatch.chdir(project)
    monkeypatch.delenv("ROOST_BROKER", raising=False)
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")


def run_block(name: str) -> str:
    """Run a marked code block of the guide, and return its output."""
    (language, code), *_ = re.findall(rf"<!-- run: {name} -->\n```(\w+)\n(.*?)```", PAGE, re.DOTALL)
    command = ["bash", "-ec", code] if language == "sh" else [sys.executable, "-c", code]
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=2 * DEADLINE_S, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def assert_trained() -> None:
    """Check that `tuned` has new BF16 weights, with the tied ones stored once."""
    tensors = map_model(Path("tuned/model.safetensors")).tensors
    assert {name: a.dtype.str for name, a in tensors.items()} == dict.fromkeys(TENSORS, BF16)
    assert digest(tensors) != digest(TENSORS)
    assert json.loads(Path("tuned/config.json").read_text())["vocab_size"] == 4096


def test_simulation_ends_with_a_loadable_directory() -> None:
    """The configuration comes from the script's model."""
    output = run_block("simulate")
    losses = [float(loss) for loss in re.findall(r"loss ([\d.]+)", output)]
    assert losses[-1] < losses[0]
    assert "from_pretrained('tuned')" in output
    assert_trained()


@pytest.mark.thorough
def test_pushed_checkpoint_is_trained_and_pulled() -> None:
    """The tokenizer that was pushed with version 0 comes back with the last version."""
    with up(
        StateDir.at(".roost"), "--proplets", 2, "--port", free_port(), "--dashboard-port", "off"
    ):
        run_block("allow")
        run_block("train")
    assert_trained()
    run_block("load")


@pytest.mark.thorough
def test_secure_aggregation_keeps_bf16() -> None:
    """The masked inputs exceed 8 MB, so they are sent on demand (SUM-055)."""
    command = "roost try train.py smollm2 --devices 3 --rounds 1 --update-type sum -o tuned"
    subprocess.run(command.split(), timeout=2 * DEADLINE_S, check=True)
    assert_trained()
