"""Fixtures of the chassis' tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from .word_service import ServiceHarness


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[ServiceHarness]:
    """Return a harness whose service is stopped after the test."""
    harness = ServiceHarness(tmp_path)
    yield harness
    if harness.thread is not None:
        harness.stop()
