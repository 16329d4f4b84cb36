"""Waits grow to their limit, and stay numbers."""

import pytest
from roost.wire.backoff import backoff


@pytest.mark.parametrize(
    ("tries", "wait_s"), [(1, 0.5), (2, 1.0), (3, 2.0), (6, 16.0), (7, 30.0), (100_000, 30.0)]
)
def test_delay_doubles_per_attempt_up_to_the_maximum(tries: int, wait_s: float) -> None:
    """WIRE-017."""
    assert backoff(tries, 0.5, 30.0) == wait_s
