"""Proof 4: the task side's names, strings and comments hold no learning word."""

import re
import shutil
from pathlib import Path

import pytest

from .task_side import EXCEPTION_WORDS, FOLDERS, ROOT, find_learning_words


def test_task_side_contains_no_ml_terms() -> None:
    assert list(find_learning_words(ROOT)) == []
    assert [folder for folder in FOLDERS if not any((ROOT / folder).rglob("*.py"))] == []


def test_architecture_page_lists_every_exception_to_the_boundary() -> None:
    page = (ROOT / "docs/concepts/architecture.md").read_text()
    section = page.partition("| Files | Exception |")[2].partition("\n\n")[0]
    files = {Path(found.partition(":")[0]) for found in find_learning_words(ROOT, EXCEPTION_WORDS)}
    sources = [f"{file.parent.name}/{file.name}" for file in files if file.suffix == ".py"]
    assert sorted(sources) == sorted(re.findall(r"`(\w+/\w+\.py)`", section))


@pytest.mark.parametrize(
    "text",
    [
        "quorum = 3", "# closes the round at k participants", 'TOPIC = "fl/rounds/start"',
        'to = "fml/updates"', "class FedAvg:", "def numSamples(): ...", "hyper_params = {}",
        "seconds since the epoch", "gradients", "aggregated = 1", "training_dir", "Federated",
    ],
)  # fmt: skip
def test_injected_ml_term_in_source_is_detected(text: str, tmp_path: Path) -> None:
    for folder in FOLDERS:
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "libs/chassis/new.py").write_text(f"x = 1\n{text}\n")
    assert list(find_learning_words(tmp_path)) == [f"libs/chassis/new.py:2: {text}"]


def test_injected_ml_term_in_a_path_is_detected(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "libs/protocol", tmp_path / "manager" / "fedavg")
    assert any("its name" in found for found in find_learning_words(tmp_path))
