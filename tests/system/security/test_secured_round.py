"""A whole round through a secured broker: TLS, passwords, and each service's own rights."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.client_wasm import guest_path

from tests.support.environment import minimal_environment
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.secured_broker import (
    WORKLOADS,
    SecuredBroker,
    await_connected,
    make_site,
    running_broker,
)
from tests.support.waiting import DEADLINE_S, wait_until

COMMAND_TIMEOUT_S = 120.0
ROUND_TIMEOUT_S = 120.0
PROPLETS = ("p1", "p2")
PHONE = "phone-1"
PREFIX = "house-7/"

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[SecuredBroker]:
    """A broker without a loopback listener: everyone needs TLS and a password."""
    with running_broker(
        tmp_path, make_site(tmp_path, loopback_port=None, prefix=PREFIX)
    ) as secured:
        for name in PROPLETS:
            secured.add(name)
        yield secured


@pytest.fixture
def services(tmp_path: Path, broker: SecuredBroker) -> Iterator[list[Path]]:
    """All services and two proplets, each with the settings that were written for it."""
    wanted: dict[str, tuple[str, dict[str, str]]] = {
        "manager": ("manager", {"ROOST_WORKLOADS": str(WORKLOADS)}),
        "coordinator": ("coordinator", {}),
        "model-server": ("model_server", {}),
        "ios-bridge": ("ios_bridge", {
            "ROOST_PHONE_PORT": str(free_port()), "ROOST_FILE_IMAGES": str(guest_path().parent),
        }),
    }  # fmt: skip
    environment = {name: broker.settings_of("services", name) for name in wanted}
    for number, name in enumerate(PROPLETS):
        data = tmp_path / name / "train"
        data.mkdir(parents=True)
        np.save(data / "x.npy", np.array([[0.0, 1.0], [1.0, number]], np.float32))
        np.save(data / "y.npy", np.array([0, 1], np.int64))
        wanted[name] = ("proplet", {
            "ROOST_PROPLET_ID": name, "ROOST_DATA_DIR": str(data.parent),
            "ROOST_FILE_IMAGES": str(guest_path().parent),
        })  # fmt: skip
        password = broker.passwords[name]
        environment[name] = broker.folder.environment(name, password, broker.site.url)
    processes, logs = [], []
    for name, (module, own) in wanted.items():
        logs.append(tmp_path / f"{name}.log")
        state = {"ROOST_STATE_DIR": str(tmp_path / "state" / name)}
        env = {**minimal_environment(), **environment[name], **own, **state}
        with logs[-1].open("wb") as log:
            argv = [sys.executable, "-m", f"roost.{module}"]
            processes.append(Process(argv, stdout=log, stderr=log, env=env))
    for log, process in zip(logs, processes, strict=True):
        await_connected(log, process)
    yield logs
    for process in processes:
        process.terminate()
    for process in processes:
        process.wait(DEADLINE_S)


@pytest.fixture
def phone(tmp_path: Path, broker: SecuredBroker, services: list[Path]) -> Iterator[None]:
    """A simulated phone behind the bridge, invited by the operator."""
    assert services
    data = tmp_path / "far" / "proplets" / PHONE / "data" / "train"
    data.mkdir(parents=True)
    np.save(data / "x.npy", np.array([[0.0, 1.0], [1.0, 3.0]], np.float32))
    np.save(data / "y.npy", np.array([0, 1], np.int64))
    env = {**minimal_environment(), **broker.settings_of("people", "operator")}
    argv = [sys.executable, "-m", "roost.cli", "phone", "simulate", "1", "--json",
            "--state", str(tmp_path / "far")]  # fmt: skip
    with Process(argv, stdout=subprocess.PIPE, text=True, env=env) as process:
        assert process.stdout is not None
        assert "ready" in process.stdout.readline()
        yield
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=DEADLINE_S)


@pytest.fixture
def roost(tmp_path: Path, broker: SecuredBroker) -> Callable[..., list[dict[str, Any]]]:
    """The `roost` command of an operator, far from the broker's machine."""
    env = {**minimal_environment(), **broker.settings_of("people", "operator")}

    def run(*args: object) -> list[dict[str, Any]]:
        argv = [sys.executable, "-m", "roost.cli", *map(str, args), "--json"]
        told = subprocess.run(
            argv, capture_output=True, text=True, check=False, env=env, cwd=tmp_path,
            timeout=DEADLINE_S,
        )  # fmt: skip
        assert told.returncode == 0, told.stdout + told.stderr
        return [json.loads(line) for line in told.stdout.splitlines()]

    return run


@pytest.mark.usefixtures("phone")
def test_round_completes_with_tls_passwords_and_acl(
    services: list[Path], roost: Callable[..., list[dict[str, Any]]]
) -> None:
    """WIRE-080, BROKER-012."""
    roost("model", "init", "--arch", "mlp", "--layers", "2,2", "--timeout", COMMAND_TIMEOUT_S)
    names = ",".join((*PROPLETS, PHONE))
    # They are connected before they say so, and a round asks for none that was never seen.
    wait_until(
        lambda: {row["proplet"] for row in roost("device", "list")},
        "all devices are listed",
        accept=lambda listed: listed.issuperset((*PROPLETS, PHONE)),
    )
    told = roost(
        "round", "start", "--on", names, "--image", f"file:{guest_path()}",
        "-k", 3, "--round-time", ROUND_TIMEOUT_S, "--timeout", COMMAND_TIMEOUT_S,
    )  # fmt: skip
    assert told[-1]["outcome"] == "completed", told
    assert {row["proplet"]: row["status"] for row in roost("device", "list")} == dict.fromkeys(
        (*PROPLETS, PHONE), "online"
    )
    roost("model", "init", "--model", "large", "--arch", "mlp", "--layers", "64,3600,10")
    assert roost("model", "retain", "--model", "large")[-1]["versions"] == 1
    assert roost("model", "remove", "large", "--yes")[-1]["size"] > 1_000_000
    for log in services:
        assert "refused" not in log.read_text(), log.read_text()
