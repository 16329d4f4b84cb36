"""Fixtures that run the `roost` command, a broker of each kind, and `roost up`."""

from pathlib import Path

import pytest

from tests.support.cli import broker, roost, running, state

__all__ = ["broker", "roost", "running", "state"]


@pytest.fixture
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the test in an empty working directory."""
    monkeypatch.chdir(tmp_path)
