"""This release's services, with devices of this and the previous release (TASK-100)."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

import numpy as np
import pytest
from roost.client.mqtt.connection import BrokerConnection

from tests.proplet.guests import ECHOES
from tests.support.enrolled_devices import NO_TRUST
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.releases import LAST_RELEASE, TRAINING_GUESTS, export_release
from tests.support.waiting import DEADLINE_S, wait_until

ROOT = Path(__file__).parents[2]
TODAY = "today"

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> dict[str, dict[str, str]]:
    """The environment in which Python runs each release, in its own clone: `PWD`."""
    folder = tmp_path_factory.mktemp(LAST_RELEASE)
    sources = export_release(folder, release=LAST_RELEASE)
    return {
        TODAY: {**os.environ, "PWD": str(ROOT)},
        LAST_RELEASE: {**os.environ, "PYTHONPATH": sources, "PWD": str(folder)},
    }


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


def test_devices_of_both_releases_train_in_one_round(
    releases: dict[str, dict[str, str]], tmp_path: Path
) -> None:
    """This lets a site upgrade its devices after its server."""
    port, mine = free_port(), {**releases[TODAY], "ROOST_MDNS": "off"}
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
        told = roost(mine, "round", "start", "--on", participants, "-k", 3, "--json", *at)
        assert told.returncode == 0, told.stdout + told.stderr
        assert json.loads(told.stdout.splitlines()[-1])["outcome"] == "completed"


def allow_guest_of(release: str, folder: Path) -> None:
    """Write terms that name a release's training guest by its digest."""
    image = f"sha256:{TRAINING_GUESTS[release]}"
    entry = f'[[allow]]\nmount = "train"\nimages = ["{image}"]\ntopics = ["fl/#"]\n'
    (folder / "mounts.toml").write_text(entry)


def await_echo(port: int, text: bytes) -> None:
    """Repeat a message until the service returns it."""
    with BrokerConnection.connect(f"mqtt://127.0.0.1:{port}") as wire:
        wire.subscribe("outputs/old/echo")

        def ask():
            wire.publish("echo/ask", text)
            return wire.next(1)

        wait_until(ask, "the service answers", accept=lambda m: bool(m) and text in m.payload)


def test_terms_and_a_service_outlast_an_update_and_its_rollback(releases, tmp_path):
    """The owners allowed the guests of two releases, and do nothing (RELEASE-008, GUEST-119)."""
    port, today = free_port(), {**releases[TODAY], "ROOST_MDNS": "off"}
    at = ["--state", tmp_path / "state"]
    folders = {
        "proplet-1": tmp_path / "state/proplets/proplet-1/data",
        "old": tmp_path / "old/data",
    }
    for folder, release in zip(folders.values(), ("aaa6c3a", LAST_RELEASE), strict=True):
        data(folder)
        allow_guest_of(release, folder)
    (folders["old"] / "feed").mkdir()
    (guest := tmp_path / "echo.wasm").write_bytes(ECHOES)
    settings = {
        **NO_TRUST,
        "ROOST_BROKER": f"mqtt://127.0.0.1:{port}",
        "ROOST_PROPLET_ID": "old",
        "ROOST_STATE_DIR": str(tmp_path / "old/state"),
        "ROOST_DATA_DIR": str(folders["old"]),
    }

    def device(release: str) -> AbstractContextManager[None]:
        return running(releases[release] | settings, tmp_path / f"{release}.log", "roost.proplet")

    def succeed(*args: object) -> None:
        done = roost(today, *args, *at)
        assert done.returncode == 0, done.stdout + done.stderr

    image = f"blob:operator/{hashlib.sha256(ECHOES).hexdigest()}"
    task = ["task", "run", image, "--on", "old", "--dataset", "feed"]
    stream = ["--read", "echo/ask", "--publish", "outputs/old/echo"]
    up = ["roost.cli", "up", *at, "--proplets", 1, "--port", port]
    with running(today, tmp_path / "up.log", *up):
        with device(LAST_RELEASE):
            await_online(today, set(folders), *at)
            succeed("model", "init", "--arch", "mlp", "--layers", "2,2")
            succeed("round", "start", "--on", "proplet-1,old")
            succeed("image", "push", guest)
            succeed(*task, *stream, "--restart", "always", "--detach")
            await_echo(port, b"before")
        with device(TODAY):
            await_echo(port, b"updated")
            succeed("round", "start", "--on", "proplet-1,old")
            waiting = roost(today, *task, "--approval-timeout", 1, *at)
            assert (waiting.returncode != 0, "program approve" in waiting.stderr) == (True, True)
        with device(LAST_RELEASE):
            await_echo(port, b"rolled back")
