"""A slice of the million messages; ``python -m tests.system.hostile`` sends all of them."""

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog

from .__main__ import after_warmup, drive, slope

MESSAGES = 8_000
MAX_GROWTH_MB = 12.0


@pytest.fixture
def quiet() -> Iterator[None]:
    """Log nothing: there would be a line for every refusal."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    yield
    structlog.reset_defaults()


@pytest.mark.thorough
@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_rounds_complete_with_bounded_memory_among_mutated_messages(
    seed: int, quiet: None, tmp_path: Path
) -> None:
    """No service crashes, accepts an invalid message or loses a valid update.

    WIRE-020, ROUND-010, ROUND-011, ROUND-020, ROUND-031, ROUND-040.
    """
    samples = drive(tmp_path, MESSAGES, seed)
    assert samples[-1][1] - samples[len(samples) // 2][1] < MAX_GROWTH_MB


def test_slope_detects_a_memory_leak_and_ignores_warmup() -> None:
    """A leak of 10 bytes per message is 1 MB per 100,000 messages."""
    leak = [(n, 70 + n * 10 / 1_000_000) for n in range(0, 100_000, 1000)]
    assert slope(leak) == pytest.approx(1.0)
    assert slope(after_warmup([(0, 0.0)] * 30 + leak[30:])) == pytest.approx(1.0)
