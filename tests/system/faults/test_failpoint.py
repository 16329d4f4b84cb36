"""The launcher that kills at an instant: each order is counted for itself."""

import json
import os
from dataclasses import asdict
from pathlib import Path

import pytest

from .failpoint import Failpoints, KillRequest, Subject


def test_hit_count_resets_for_a_new_failpoint_file_with_the_same_inode(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the count carried over, so the second failpoint never fired."""
    killed: list[int] = []
    monkeypatch.setattr(os, "kill", lambda pid, _signal: killed.append(pid))
    (tmp_path / "broker.pid").write_text("7")
    kept, order = tmp_path / "kept", tmp_path / "manager.order"
    kept.write_text(json.dumps(asdict(KillRequest("puback", nth=2, victim="broker"))))
    points = Failpoints(tmp_path, "manager")
    for number in (1, 2):
        order.hardlink_to(kept)
        points.reach("puback", [Subject("publish", "a")])
        assert len(killed) == number - 1
        points.reach("puback", [Subject("publish", "a")])
        assert killed == [7] * number
        assert not order.exists()
