"""A real device that is several releases behind is left out by name, and updated over the air."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from roost.chassis.version import VERSION
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.enrolled_devices import (
    await_online,
    command,
    json_result,
    supervised_proplet,
    up,
)
from tests.support.ports import free_port
from tests.support.releases import RELEASES, export_release
from tests.support.uv import ROOT, find_uv, uv
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: no mosquitto here"),
    pytest.mark.system,
    pytest.mark.slow,
]
FIX = "Run `roost device update barn` on the server"
OTHER_RELEASES_WITH_AN_UPDATER = ("d25cc5a", "74215343", "800f087e", "f58996fd")


def run(*args):
    """Return what a `roost` command prints, and its exit code."""
    with command(*args) as process:
        return process.communicate(timeout=2 * DEADLINE_S)[0], process.returncode


def install_board(folder, release):
    """Install a release's package for devices in a new environment, and return its Python."""
    folder.mkdir()
    export_release(folder, release=release)
    python = folder / "venv/bin/python"
    uv(["venv", "--python", sys.executable, folder / "venv"])
    # The releases of 0.2.0 do not run on later versions of paho.
    pins = ["paho-mqtt==2.2.0"] if RELEASES[release] == "0.2.0" else []
    uv(["pip", "install", "--python", python, folder / "deploy/board", *pins])
    return str(python)


@pytest.mark.parametrize(
    "release",
    [
        "30ccddfa",
        *(pytest.param(r, marks=pytest.mark.thorough) for r in OTHER_RELEASES_WITH_AN_UPDATER),
    ],
)
def test_late_device_is_left_out_until_the_printed_command_updates_it(
    tmp_path, monkeypatch, release
):
    """TASK-102, TASK-103, TASK-104."""
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv("PATH", f"{Path(find_uv()).parent}:{os.environ['PATH']}")
    python, board = install_board(tmp_path / "release", release), tmp_path / "board"
    at = ["--state", tmp_path / "state"]
    listen = ["--listen", f"127.0.0.1:{free_port(others=2)}", "--host", "127.0.0.1"]
    with up(*at, "--proplets", 1, "--port", free_port(), *listen):
        line = json_result("device", "invite", "barn", *at)["line"]
        old_roost = Path(python).with_name("roost")
        subprocess.run([old_roost, "proplet", "join", line, "--dir", board], check=True)
        allow = ["program", "allow", "hello", "--file", board / "data/programs.toml"]
        subprocess.run([old_roost, *allow, "--", "echo", "hello"], check=True)
        fruit = [ROOT / "examples/fruit/cellar.csv", "--label", "kind", "--dataset", "fruit"]
        json_result("data", "import", *fruit, "--on", "proplet-1", *at)
        with supervised_proplet(board / "proplet.env", python) as log:
            await_online("barn", *at)
            listing, _ = wait_until(
                lambda: run("device", "list", *at), "the verdict", accept=lambda r: FIX in r[0]
            )
            assert f"runs Roost {RELEASES[release]}, but" in listing

            hello = ["task", "run", "program:hello", "--on", "barn", *at]
            said, code = run(*hello)
            assert (code, FIX in said) == (1, True), said
            run(*hello, "--id", "t", "--deadline", 3600, "--detach")
            assert FIX in run("task", "show", "t", *at)[0]
            wait_until(lambda: "fruit" in run("device", "list", *at)[0], "the dataset")
            train = ["experiment", "start", "--dataset", "fruit", "--rounds", 1, *at]
            said, code = run(*train)
            assert (code, FIX in said) == (0, True), said
            said, code = run(*train, "--on", "barn,proplet-1")
            assert (code, FIX in said) == (1, True), said

            said, code = run("device", "update", "barn", *at)
            assert (code, "updated: 1 of 1" in said) == (0, True), said + log.read_text()
            assert f" {VERSION}+" in run("device", "show", "barn", *at)[0]
            wait_until(
                lambda: json_result("task", "show", "t", *at)["state"] == "succeeded", "the task"
            )
