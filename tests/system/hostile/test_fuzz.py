"""A short run of the coverage-guided fuzzing of each decoder."""

import pytest

from .fuzz import CORPUS, is_available, run
from .fuzz_targets import TARGETS

SECONDS = 3
FEWEST = 200


@pytest.mark.parametrize("name", TARGETS)
def test_corpus_inputs_cause_no_failure(name: str) -> None:
    """The corpus holds the seed inputs and earlier findings (WIRE-020, WIRE-064)."""
    found = sorted((CORPUS / name).iterdir())
    assert found
    for path in found:
        TARGETS[name](path.read_bytes())


@pytest.mark.thorough
@pytest.mark.slow
@pytest.mark.parametrize("name", TARGETS)
def test_fuzzing_finds_nothing(name: str) -> None:
    """Decoders raise only rejections, and agree with the reference parsers (WIRE-020, WIRE-064)."""
    if not is_available():
        pytest.skip("SKIPPED LOUDLY: atheris is not installed (uv sync --group fuzz)")
    tried, said = run(name, SECONDS)
    assert tried > FEWEST, said
