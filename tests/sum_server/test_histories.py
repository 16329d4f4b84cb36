"""Sums in which anything goes wrong: the total is right or there is none, and nobody is read."""

import os
from pathlib import Path

import pytest

from tests.support.hypothesis_settings import FACTOR

from .world import World


@pytest.mark.parametrize("seed", range(round(40 * FACTOR)))
def test_random_fault_history_gives_a_correct_total_or_none_and_leaks_no_input(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Devices, server and broker go offline, return and are rolled back (SUM-010, SUM-015)."""
    monkeypatch.setattr(os, "fsync", lambda _file: None)  # nobody loses power here
    world = World(tmp_path, seed)
    world.run()
    world.check()
