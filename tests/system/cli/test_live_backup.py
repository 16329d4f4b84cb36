"""Backups of a Roost while rounds run, and what goes on from them."""

from __future__ import annotations

import os
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, CoordinatorState, ModelIndex
from roost.protocol.round.topics import COORDINATOR_STATE, MODEL_INDEX
from roost.simulation.digits_data import partition_digits
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir
from roost.supervisor import readiness

from tests.support.cli import GREETER, PROPLETS, CommandResult, start, up, wasm
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.slow]

ROUNDS = 12
MODEL = ("model", "init", "--arch", "mlp", "--layers", "64,16,10")
EXPERIMENT = (
    "experiment", "start", "--id", "e-1", "--rounds", str(ROUNDS), "--on",
    ",".join(PROPLETS), "--hyperparams", '{"epochs": 1, "lr": 0.01, "batch_size": 16}',
)  # fmt: skip


def options() -> list[object]:
    """Of `roost up`."""
    broker = "mosquitto" if find_mosquitto() else "embedded"
    return ["--proplets", len(PROPLETS), "--port", free_port(), "--broker", broker]


def await_version(wire: BrokerConnection, version: int) -> None:
    """Wait until the index lists a version, or a later one."""

    def is_there(received: Any) -> bool:
        index = decode_received(MODEL_INDEX, received, ModelIndex)
        line = index.models.get(DEFAULT_MODEL_NAME) if index else None
        return line is not None and line.latest >= version

    wire.subscribe(MODEL_INDEX.template)
    wire.await_message(is_there, DEADLINE_S, f"version {version} did not come")
    wire.unsubscribe(MODEL_INDEX.template)


def digests(roost: Callable[..., CommandResult], state: Path) -> dict[int, str]:
    """The digest of each version that the model server lists."""
    told = roost("model", "list", "--state", state, "--json")
    assert told.code == 0, told
    return {row["version"]: row["digest"] for row in told.json}


def versions_in(folder: Path) -> list[int]:
    """The versions that a model server's state knows."""
    with closing(sqlite3.connect(folder / "model-server" / "state.sqlite")) as database:
        rows = database.execute("SELECT id FROM entities WHERE kind='version'").fetchall()
    return sorted(int(id_.rpartition("/")[2]) for (id_,) in rows)


@pytest.mark.thorough
def test_experiment_resumes_from_a_live_backup_without_duplicate_versions(
    tmp_path: Path, state: StateDir, roost: Callable[..., CommandResult]
) -> None:
    """UPKEEP-006."""
    partition_digits(state, list(PROPLETS), 0)
    with up(state, *options()):
        assert roost(*MODEL, "--state", state.root).code == 0
        with start(*EXPERIMENT, "--state", state.root) as experiment:
            with BrokerConnection.connect(roost_url(state)) as wire:
                for version in (1, 2, 3):  # early: the last one is to be made before the end
                    await_version(wire, version)
                    made = roost("backup", f"{version}.tar", "--with-data", "--state", state.root)
                    assert made.code == 0, made.err
            said, _ = experiment.communicate(timeout=DEADLINE_S)
            assert experiment.returncode == 0, said
        first = digests(roost, state.root)
    assert sorted(first) == list(range(ROUNDS + 1))
    for version in (2, 3):
        assert roost("restore", f"{version}.tar", "--state", f"from-{version}").code == 0
        kept = versions_in(tmp_path / f"from-{version}")
        assert kept == list(range(kept[-1] + 1))
        assert version <= kept[-1] < ROUNDS
    restored = StateDir.at(tmp_path / "from-2")
    kept = versions_in(restored.root)
    with up(restored, *options()):
        watch = ["experiment", "watch", "e-1", "--timeout", 60, "--state", restored.root]
        ended = roost(*watch)
        assert ended.code == 0, ended
        after = digests(roost, restored.root)
        assert {v: after[v] for v in kept} == {v: first[v] for v in kept}
        assert sorted(after) == list(range(ROUNDS + 1))
        assert roost("round", "start", "--state", restored.root).code == 0
        assert max(digests(roost, restored.root)) == ROUNDS + 1
    go_on_without_a_coordinators_state(restored, roost)


@contextmanager
def board(folder: Path, port: int) -> Iterator[None]:
    """A proplet of its own machine: no backup of the site has what it remembers."""
    settings = {
        "ROOST_BROKER": f"mqtt://127.0.0.1:{port}",
        "ROOST_PROPLET_ID": "board",
        "ROOST_STATE_DIR": str(folder / "state"),
        "ROOST_DATA_DIR": str(folder / "data"),
    }
    with Process(
        [sys.executable, "-m", "roost.proplet"],
        env={**os.environ, **settings},
        stderr=subprocess.DEVNULL,
    ) as process:
        try:
            yield
        finally:
            process.terminate()


def test_device_reruns_a_reused_task_id_after_a_restore(
    tmp_path: Path, state: StateDir, roost: Callable[..., CommandResult]
) -> None:
    """Regression: the device returned its result from before the restore (UPKEEP-006)."""
    port = free_port()
    options = ["--proplets", 0, "--port", port, "--dashboard-port", "off"]

    def says(text: str, at: Path) -> CommandResult:
        """Run what prints two letters."""
        app = wasm(tmp_path, GREETER.replace("CODE", "0").replace("hi", text))
        image = roost("image", "push", app, "--state", at).out.split()[0]
        return roost("task", "run", image, "--id", "t", "--on", "board", "--state", at)

    with board(tmp_path / "board", port):
        with up(state, *options):
            assert roost("backup", "b.tar", "--state", state.root).code == 0
            assert says("hi", state.root).out.split()[-1] == "hi"
        restored = StateDir.at(tmp_path / "restored")
        assert roost("restore", "b.tar", "--state", restored.root).code == 0
        with up(restored, *options):
            assert says("ho", restored.root).out.split()[-1] == "ho"


def go_on_without_a_coordinators_state(
    state: StateDir, roost: Callable[..., CommandResult]
) -> None:
    """MODEL-045, MODEL-046: a lost state is told, and the cure works."""

    def is_told(received: Any) -> bool:
        told = decode_received(COORDINATOR_STATE, received, CoordinatorState)
        return told is not None and told.unadopted == (DEFAULT_MODEL_NAME,)

    shutil.rmtree(state.service("coordinator"))
    with up(state, *options()):
        with BrokerConnection.connect(roost_url(state)) as wire:
            wire.subscribe(COORDINATOR_STATE.template)
            wire.await_message(is_told, DEADLINE_S, "the coordinator does not say so")
            assert readiness._unadopted(wire) == [DEFAULT_MODEL_NAME]  # what `roost up` prints
        assert roost("round", "start", "--state", state.root).code == 1
        assert roost("model", "adopt", "--state", state.root).code == 0
        assert roost("round", "start", "--state", state.root).code == 0
        assert max(digests(roost, state.root)) == ROUNDS + 2


def roost_url(state: StateDir) -> str:
    """The broker of a running Roost."""
    instance = state.read_instance()
    assert instance is not None
    return instance.broker
