"""The examples that learn from real data start, and learn something, on a tiny part of the work."""

import importlib.util
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.waiting import DEADLINE_S

EXAMPLES = Path(__file__).parents[2] / "examples"
LEARNT = re.compile(r"^(.+?) +([0-9.]+)%?$", re.MULTILINE)


def run(name: str, state: Path, *options: str) -> dict[str, float]:
    """Run an example, and return how good each way to learn was."""
    done = subprocess.run(
        [sys.executable, EXAMPLES / name / "run.py", "--state", state, *options],
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * DEADLINE_S,
    )
    if "cannot be fetched" in done.stderr:
        pytest.skip(f"SKIPPED LOUDLY: {done.stderr}")
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    return {way: float(value) for way, value in LEARNT.findall(done.stdout)}


@pytest.mark.system
def test_heart_example_scores_above_65_after_two_rounds(tmp_path: Path) -> None:
    said = ("--rounds", "2", "--runs", "1", "--only", "together, FedAvg")
    learnt = run("heart", tmp_path, *said)
    assert learnt["together, FedAvg"] > 65
    assert (tmp_path / "heart.svg").read_text().count("<polyline") == 3


@pytest.fixture
def folder() -> Iterator[Path]:
    """Return a folder that others may enter: as root, programs run as a user of their own."""
    with TemporaryDirectory(prefix="roost-use-case-") as name:
        Path(name).chmod(0o755)
        yield Path(name)


NEEDS_TORCH = pytest.mark.skipif(
    importlib.util.find_spec("torch") is None,
    reason="SKIPPED LOUDLY: PyTorch is not installed here; `make torch` does it",
)

NEEDS_TRANSFORMERS = pytest.mark.skipif(
    importlib.util.find_spec("transformers") is None,
    reason="SKIPPED LOUDLY: `transformers` is not installed here; no lock file has it",
)


@pytest.mark.system
@pytest.mark.slow
@NEEDS_TORCH
@pytest.mark.parametrize(
    ("name", "phone", "least"),
    [
        ("sensors", (), 50),
        pytest.param("plays", ("--phone", "simulated"), 5, marks=pytest.mark.thorough),
        pytest.param("images", (), 40, marks=pytest.mark.thorough),
    ],
)
@pytest.mark.thorough
def test_guests_and_a_phone_train_a_converted_model(
    folder: Path, name: str, phone: tuple[str, ...], least: int
) -> None:
    """Two rounds must beat the initial weights."""
    assert run(name, folder, "--rounds", "2", "--only", "together", *phone)["together"] > least
    (result,) = json.loads((folder / "scores.json").read_text()).values()
    (_, initial), _, (_, trained) = result["curve"]
    assert trained > initial


@pytest.mark.system
@pytest.mark.thorough
@NEEDS_TORCH
@NEEDS_TRANSFORMERS
def test_a_script_fine_tunes_a_pretrained_network(folder: Path) -> None:
    way = "all in one place"
    assert run("finetune", folder, "--rounds", "1", "--only", way)[way] > 30


@pytest.mark.system
@pytest.mark.thorough
@NEEDS_TORCH
@NEEDS_TRANSFORMERS
@pytest.mark.skipif(
    importlib.util.find_spec("peft") is None,
    reason="SKIPPED LOUDLY: `peft` is not installed here; no lock file has it",
)
def test_language_example_lowers_perplexity_in_one_round(folder: Path) -> None:
    """The pretrained model has a perplexity of 186 on the same lines."""
    way = "together"
    assert run("language", folder, "--rounds", "1", "--only", way)[way] < 160
    assert (folder / "language.svg").read_text().count("<polyline") == 1
