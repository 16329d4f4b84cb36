"""Releases side by side: services of one, devices of all, in one round (TASK-100)."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import numpy as np
import pytest
from roost.client_wasm import guest_digest, released_guests

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.releases import export_release
from tests.support.uv import uv
from tests.support.waiting import DEADLINE_S, wait_until

ROOT = Path(__file__).parents[2]
RELEASED = {"f7e1246": "wasmtime==50.0.1", "aaa6c3a": "wasmtime==51.0.0"}
"""What counts as released, with the engine that it was locked to."""
TODAY = "today"

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> dict[str, dict[str, str]]:
    """The environment in which Python runs each release, in its own clone: `PWD`."""
    found = {TODAY: {**os.environ, "PWD": str(ROOT)}}
    for commit, engine in RELEASED.items():
        folder = tmp_path_factory.mktemp(commit)
        sources = export_release(folder, release=commit)
        uv(["pip", "install", "--target", folder / "engine", "--no-deps", engine])
        path = os.pathsep.join([sources, str(folder / "engine")])
        found[commit] = {**os.environ, "PYTHONPATH": path, "PWD": str(folder)}
    return found


def data(folder: Path) -> None:
    """Two samples to learn from."""
    (folder / "train").mkdir(parents=True)
    np.save(folder / "train/x.npy", np.array([[0.0, 1.0], [1.0, 0.0]], np.float32))
    np.save(folder / "train/y.npy", np.array([0, 1], np.int64))


def roost(environment: Mapping[str, str], *args: object) -> subprocess.CompletedProcess[str]:
    """Run a command of a release."""
    argv = [sys.executable, "-m", "roost.cli", *map(str, args)]
    return subprocess.run(
        argv, env=environment, cwd=environment["PWD"], capture_output=True, text=True,
        timeout=DEADLINE_S, check=False,
    )  # fmt: skip


@contextmanager
def running(environment: Mapping[str, str], log: Path, *args: object) -> Iterator[None]:
    """A process of a release."""
    with log.open("wb") as out:
        process = Process(
            [sys.executable, "-m", *map(str, args)], env=environment, cwd=environment["PWD"],
            stdout=out, stderr=out,
        )  # fmt: skip
        try:
            yield
        finally:
            process.terminate()
            process.wait(DEADLINE_S)


def await_online(environment: Mapping[str, str], names: set[str], *at: object) -> None:
    """Wait until these proplets are online."""
    wait_until(
        lambda: roost(environment, "proplet", "list", "--json", *at).stdout,
        f"{sorted(names)} are listed",
        accept=lambda listing: all(f'"{name}"' in listing for name in names),
    )


@pytest.mark.parametrize("services", [TODAY, *RELEASED])
def test_devices_of_all_releases_train_in_one_round(
    releases: dict[str, dict[str, str]], tmp_path: Path, services: str
) -> None:
    """This lets a site upgrade its machines in any order."""
    port, mine = free_port(), {**releases[services], "ROOST_MDNS": "off"}
    at = ["--state", tmp_path / "state"]
    with ExitStack() as stack:
        up = ["roost.cli", "up", *at, "--proplets", 1, "--port", port]
        data(tmp_path / "state/proplets/proplet-1/data")
        stack.enter_context(running(mine, tmp_path / "up.log", *up))
        for name, environment in releases.items():
            data(tmp_path / name / "data")
            settings = {
                "ROOST_BROKER": f"mqtt://127.0.0.1:{port}",
                "ROOST_PROPLET_ID": name,
                "ROOST_STATE_DIR": str(tmp_path / name / "state"),
                "ROOST_DATA_DIR": str(tmp_path / name / "data"),
            }
            log = tmp_path / f"{name}.log"
            stack.enter_context(running({**environment, **settings}, log, "roost.proplet"))
        await_online(mine, {"proplet-1", *releases}, *at)
        made = roost(mine, "model", "init", "--arch", "mlp", "--layers", "2,2", *at)
        assert made.returncode == 0, made.stderr
        participants = ",".join(["proplet-1", *releases])
        told = roost(mine, "round", "start", "--participants", participants, "-k", 4, "--json", *at)
        assert told.returncode == 0, told.stdout + told.stderr
        assert json.loads(told.stdout.splitlines()[-1])["outcome"] == "completed"


def test_guarded_data_is_trained_on_after_the_server_was_upgraded(releases, tmp_path):
    """Each owner allowed the guest of another release (RELEASE-008)."""
    port, today = free_port(), {**releases[TODAY], "ROOST_MDNS": "off"}
    at = ["--state", tmp_path / "state"]
    folders = {
        "proplet-1": tmp_path / "state/proplets/proplet-1/data",
        "aaa6c3a": tmp_path / "aaa6c3a/data",
    }
    for folder, guest in zip(folders.values(), ("980de94c756b", "db9afb645da0"), strict=True):
        data(folder)
        [file] = [path for path in released_guests() if guest in path.name]
        rule = ["--file", folder / "mounts.toml", "--mount", "train", "--topic", "fl/#"]
        assert roost(today, "data", "allow", *rule, "--image", file, *at).returncode == 0
    settings = {
        "ROOST_BROKER": f"mqtt://127.0.0.1:{port}",
        "ROOST_PROPLET_ID": "aaa6c3a",
        "ROOST_STATE_DIR": str(tmp_path / "aaa6c3a/state"),
        "ROOST_DATA_DIR": str(folders["aaa6c3a"]),
    }
    with (
        running(
            today, tmp_path / "up.log", "roost.cli", "up", *at, "--proplets", 1, "--port", port
        ),
        running({**releases["aaa6c3a"], **settings}, tmp_path / "old.log", "roost.proplet"),
    ):
        await_online(today, set(folders), *at)
        made = roost(today, "model", "init", "--arch", "mlp", "--layers", "2,2", *at)
        assert made.returncode == 0, made.stderr
        told = roost(today, "experiment", "start", "--rounds", 2, *at)
        assert told.returncode == 0, told.stdout + told.stderr
        refused = roost(today, "round", "start", "--update-type", "I8", *at)
        assert refused.returncode == 2, refused.stdout + refused.stderr
        [command] = re.findall(r"`roost (data allow [^`]+)`", refused.stderr)
        assert roost(today, *command.split(), *at).returncode == 0
        assert "sha256:" + guest_digest() in (folders["proplet-1"] / "mounts.toml").read_text()
