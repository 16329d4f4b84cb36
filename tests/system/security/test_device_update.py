"""Roost on a board, updated from the server: a version that does stays, a broken one goes back."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.enrolled_devices import (
    await_online,
    command,
    json_result,
    supervised_proplet,
    up,
)
from tests.support.ports import free_port
from tests.support.secured_broker import WORKLOADS
from tests.support.uv import find_uv
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: no mosquitto here"),
    pytest.mark.system,
    pytest.mark.slow,
]


def releases(*at: object) -> dict[str, str]:
    """The version that each proplet runs."""
    with command("device", "list", *at) as listing:
        table, _ = listing.communicate(timeout=DEADLINE_S)
    rows = [line.split() for line in table.splitlines()[1:]]
    return {row[0]: row[-1] for row in rows}


def test_device_installs_the_server_release_and_rolls_back_a_broken_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The release is signed by a CA that is newer than the enrollment (RELEASE-004, BROKER-047)."""
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv("PATH", f"{Path(find_uv()).parent}:{os.environ['PATH']}")
    at, port = ["--state", tmp_path / "state"], free_port(others=2)
    listen = ["--listen", f"127.0.0.1:{port}", "--host", "127.0.0.1"]
    with up(*at, "--proplets", 1, "--port", free_port(), *listen, "--workloads", WORKLOADS):
        line = json_result("device", "invite", "attic", *at)["line"]
        json_result("device", "join", line, "--dir", tmp_path / "board")
        with supervised_proplet(tmp_path / "board" / "proplet.env") as log:
            await_online("attic", *at)
            before = releases(*at)["attic"]
            json_result("broker", "renew", "--authority", *at)
            with command("device", "update", "attic", *at) as updating:
                said, _ = updating.communicate(timeout=2 * DEADLINE_S)
            assert updating.returncode == 0, said + log.read_text()
            assert "updated: 1 of 1" in said
            new = releases(*at)["attic"]
            assert re.fullmatch(rf"{re.escape(before)}[.+][0-9a-f]{{8}}", new)

            broken = tmp_path / "broken/roost/proplet/adapters/update_trial.py"
            broken.parent.mkdir(parents=True)
            broken.write_text("raise RuntimeError('this version is broken')\n")
            with command(
                "device", "update", "attic", *at,
                env={**os.environ, "PYTHONPATH": str(tmp_path / "broken")},
            ) as updating:  # fmt: skip
                said, _ = updating.communicate(timeout=2 * DEADLINE_S)
            assert updating.returncode == 1, said + log.read_text()
            assert "all devices were rolled back" in said
            assert "RuntimeError: this version is broken" in said
            assert releases(*at)["attic"] == new
