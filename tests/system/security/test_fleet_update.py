"""A fleet gets the server's version while it works; nobody touches a board (RELEASE-004, TASK-206).

Ten boards with services and a round; one is unplugged in the middle, and one gets a broken version.
"""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import pytest
from roost.chassis.version import roost_version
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
from tests.support.waiting import DEADLINE_S, wait_until

from .test_device_update import releases

BEAT = "while true; do echo well; sleep 1; done"
BOARDS = [f"board-{n}" for n in range(1, 11)]

pytestmark = [
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: no mosquitto here"),
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.thorough,
]


def learn(folder: Path) -> None:
    """Give a board two samples, and a service."""
    (folder / "data/train").mkdir(parents=True, exist_ok=True)
    np.save(folder / "data/train/x.npy", np.array([[0.0, 1.0], [1.0, 0.0]], np.float32))
    np.save(folder / "data/train/y.npy", np.array([0, 1], np.int64))
    (folder / "data/programs.toml").write_text(
        f'[program.beat]\ncommand = ["/bin/sh", "-c", "{BEAT}"]\nfolder = "{folder}"\n'
    )


def test_rollout_updates_ten_devices_including_an_offline_device(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv("PATH", f"{Path(find_uv()).parent}:{os.environ['PATH']}")
    at, port = ["--state", tmp_path / "state"], free_port(others=2)
    listen = ["--listen", f"0.0.0.0:{port}", "--host", "127.0.0.1"]
    with ExitStack() as stack:
        stack.enter_context(
            up(*at, "--proplets", 1, "--port", free_port(), *listen, "--workloads", WORKLOADS)
        )
        for name in BOARDS:
            line = json_result("device", "invite", name, *at)["line"]
            json_result("device", "join", line, "--dir", tmp_path / name)
            learn(tmp_path / name)
        plugs = {name: ExitStack() for name in BOARDS}
        for name, plug in plugs.items():
            stack.push(plug)
            plug.enter_context(supervised_proplet(tmp_path / name / "proplet.env"))
        for name in BOARDS:
            await_online(name, *at)
        everywhere = ["--id", "beat", "--all", "--restart", "always", "--health-interval", 5]
        json_result("task", "run", "program:beat", *everywhere, *at)
        json_result("model", "init", "--arch", "mlp", "--layers", "2,2", *at)
        rounds = stack.enter_context(
            command("experiment", "start", "--rounds", 30, "-k", 7, "--on", ",".join(BOARDS), *at)
        )
        with command("device", "update", *at) as updating:
            assert updating.stdout is not None
            plugs["board-7"].close()  # in the middle: its plug is pulled
            said, _ = updating.communicate(timeout=4 * DEADLINE_S)
        assert updating.returncode == 0, said
        found = releases(*at)
        new = found["board-1"]
        assert new != roost_version()
        assert {found[name] for name in BOARDS if name != "board-7"} == {new}, said
        plugs["board-7"].enter_context(supervised_proplet(tmp_path / "board-7" / "proplet.env"))
        await_release("board-7", new, *at)
        broken = tmp_path / "broken/roost/proplet/adapters/update_trial.py"
        broken.parent.mkdir(parents=True)
        broken.write_text("raise RuntimeError('this version is broken')\n")
        path = {**os.environ, "PYTHONPATH": str(tmp_path / "broken")}
        with command("device", "update", "board-3", *at, env=path) as updating:
            said, _ = updating.communicate(timeout=4 * DEADLINE_S)
        assert (updating.returncode, "this version is broken" in said) == (1, True), said
        await_release("board-3", new, *at)  # the one before the broken one
        out, _ = rounds.communicate(timeout=4 * DEADLINE_S)
        assert "completed" in out, out


def await_release(name: str, wanted: str, *at: object) -> None:
    """Wait until a board runs a version."""
    wait_until(
        lambda: releases(*at),
        f"{name} runs {wanted}",
        accept=lambda found: found.get(name) == wanted,
        max_pause_s=1,
    )
