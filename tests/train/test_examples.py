"""The PyTorch scripts that people copy: alone, and with the lines that bring them into rounds."""

from difflib import ndiff
from pathlib import Path

import pytest

from .fleet import train_rounds

pytestmark = pytest.mark.extra

EXAMPLES = Path(__file__).parents[2] / "examples/pytorch"


@pytest.mark.parametrize("name", ["digits", "characters"])
def test_federated_example_adds_at_most_six_lines(name: str) -> None:
    plain, federated = (
        (EXAMPLES / f"{name}{end}.py").read_text().partition('"""\n\n')[2].splitlines()
        for end in ("", "_federated")
    )
    changes = [line for line in ndiff(plain, federated) if line[0] in "+-"]
    added = [line for line in changes if line.startswith("+")]
    assert len(added) <= 6
    assert [line for line in changes if line not in added] == ["- fit(model, train_set)"]


@pytest.mark.slow
@pytest.mark.usefixtures("torch")
def test_digits_example_trains_on_two_devices(tmp_path: Path) -> None:
    measured = train_rounds(EXAMPLES / "digits_federated.py", tmp_path, devices=2, rounds=3)
    assert measured == sorted(measured)
    assert measured[-1] > 0.7
