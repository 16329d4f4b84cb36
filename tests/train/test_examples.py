"""The PyTorch scripts that people copy: alone, and with the lines that bring them into rounds."""

from difflib import ndiff
from pathlib import Path

import pytest

from .fleet import learn

pytestmark = pytest.mark.extra

EXAMPLES = Path(__file__).parents[2] / "examples/pytorch"


@pytest.mark.parametrize("name", ["digits", "characters"])
def test_a_script_in_rounds_is_the_plain_one_with_a_few_lines_more(name: str) -> None:
    """Nothing else differs, or a reader would look for the reason."""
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
def test_the_digits_are_learnt_by_two_devices(tmp_path: Path) -> None:
    """Each with half of them, normalised by running means that are averaged, too."""
    measured = learn(EXAMPLES / "digits_federated.py", tmp_path, devices=2, rounds=3)
    assert measured == sorted(measured)
    assert measured[-1] > 0.7
