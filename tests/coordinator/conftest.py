"""Fixtures of the coordinator's tests."""

from pathlib import Path

import pytest
from roost.coordinator.adapters import effect_handlers

from .adapter_harness import AdapterHarness


@pytest.fixture
def harness(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AdapterHarness:
    """Return adapters with short timeouts."""
    monkeypatch.setattr(effect_handlers, "FETCH_TIMEOUT_S", 0.05)
    return AdapterHarness(tmp_path)
