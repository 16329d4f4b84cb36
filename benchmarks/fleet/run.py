"""300 real proplets in one round, each with its own connection; the coordinator is killed.

All run on this machine: `roost up` starts 100, and the others are forks of this process. The time
is from `kill -9` in mid-round until the round's state shows another accepted update.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import numpy as np
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.state.queries import online_proplets
from roost.protocol.round.messages import RoundComplete, RoundState
from roost.protocol.round.topics import ROUND_COMPLETE, ROUND_STATE
from roost.supervisor.processes.forked_process import ForkedProcess, preload_modules

from benchmarks.rounds.run import free_port

METHOD = (
    "Recovery time after the coordinator is killed in a round of 300 real proplets, each with "
    "its own connection: from `kill -9` until the next update is accepted. The proplets share "
    "an image cache, so the guest is compiled once."
)
PROPLETS, STARTED_BY_UP = 300, 100
RECOVERY_S = 5.0
_TIMEOUT_S = 900.0
_ROUND_ID = "measured"
_SHARED_CACHE = "image-cache"
#: The proplets' niceness: services get the CPU first, as if they had a dedicated machine.
_NICENESS = 19
#: Less than a coordinator takes to start.
_IN_FLIGHT_S = 0.2


def measure() -> list[dict[str, Any]]:
    """Return the row for the coordinator's recovery time."""
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        state, port = Path(name, "state"), free_port()
        names = [f"proplet-{n}" for n in range(1, PROPLETS + 1)]
        for device in names:
            write_data(state / "proplets" / device / "data/train")
        pids = stack.enter_context(up(state, port))
        for device in names[:STARTED_BY_UP]:
            os.setpriority(os.PRIO_PROCESS, pids[device], _NICENESS)
        stack.enter_context(others(state, port, names[STARTED_BY_UP:]))
        with BrokerConnection.connect(f"mqtt://127.0.0.1:{port}") as wire:
            await_all(wire)
            roost("model", "init", "--arch", "mlp", "--layers", "2,2", "--state", state)
            # Compile the guest once: 300 concurrent compilations would starve the proplets.
            roost("round", "start", "--on", names[-1], "--state", state)
            wire.subscribe(
                ROUND_STATE.format(round_id=_ROUND_ID), ROUND_COMPLETE.format(round_id=_ROUND_ID)
            )
            order = ["--on", ",".join(names), "-k", PROPLETS, "--round-time", _TIMEOUT_S]
            roost("round", "start", "--detach", "--id", _ROUND_ID, *order, "--state", state)
            seconds, outcome = kill_in_the_middle(wire, pids["coordinator"])
    done = outcome.outcome == "completed" and outcome.updates == PROPLETS
    if not done:
        print(f"the round failed ({outcome.reason}): {outcome.message}", file=sys.stderr)
    return [
        {
            "row": f"{PROPLETS} proplets, coordinator killed; {outcome.outcome} with "
            f"{outcome.updates} updates",
            "value": seconds,
            "unit": "s",
            "peer": "–",
            "peer_value": None,
            "ratio": None,
            "budget": f"{RECOVERY_S:g} s, no update lost",
            "met": done and seconds < RECOVERY_S,
        }
    ]


def write_data(folder: Path) -> None:
    """Write two samples."""
    folder.mkdir(parents=True)
    np.save(folder / "x.npy", np.array([[0.0, 1.0], [1.0, 0.0]], np.float32))
    np.save(folder / "y.npy", np.array([0, 1], np.int64))


def roost(*args: object) -> None:
    """Run a command."""
    subprocess.run([sys.executable, "-m", "roost.cli", *map(str, args)], check=True)


@contextmanager
def up(state: Path, port: int) -> Iterator[dict[str, int]]:
    """Run `roost up`; yield each service's process ID."""
    options = [
        "--json",
        "--proplets",
        str(STARTED_BY_UP),
        "--port",
        str(port),
        "--state",
        str(state),
    ]
    argv = [sys.executable, "-m", "roost.cli", "up", *options]
    env = {
        **os.environ,
        "ROOST_MDNS": "off",
        "ROOST_IMAGES_DIR": str(state.with_name(_SHARED_CACHE)),
    }
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, env=env) as process:
        assert process.stdout is not None
        pids: dict[str, int] = {}
        for line in process.stdout:
            event = json.loads(line)
            if event["event"] == "started":
                pids[event["service"]] = event["pid"]
            if event["event"] == "ready":
                break
        try:
            yield pids
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate()


@contextmanager
def others(state: Path, port: int, names: list[str]) -> Iterator[None]:
    """Run the additional proplets."""
    preload_modules(["roost.proplet"])
    running = []
    try:
        for name in names:
            home = state / "proplets" / name
            env = {
                **os.environ,
                "ROOST_BROKER": f"mqtt://127.0.0.1:{port}",
                "ROOST_PROPLET_ID": name,
                "ROOST_TRUST_SITE": "true",
                "ROOST_STATE_DIR": str(home / "state"),
                "ROOST_DATA_DIR": str(home / "data"),
                "ROOST_IMAGES_DIR": str(state.with_name(_SHARED_CACHE)),
                "ROOST_THREADS": "1",
                "ROOST_SLOTS": "1",
                "ROOST_LOG_LEVEL": "error",
            }
            argv = (sys.executable, "-m", "roost.proplet")
            running.append(
                ForkedProcess(name, argv, env, (), lambda: (os.nice(_NICENESS), None)[1])
            )
        yield
    finally:
        for process in running:
            process.send_signal(signal.SIGKILL)


def await_all(wire: BrokerConnection) -> None:
    """Wait until every proplet is online."""
    ends = time.monotonic() + _TIMEOUT_S
    while len(online_proplets(wire)) < PROPLETS:
        assert time.monotonic() < ends, len(online_proplets(wire))
        time.sleep(1)


def last_update_count(wire: BrokerConnection, updates: int) -> int:
    """Return the last update count that the killed coordinator published."""
    while (received := wire.next(_IN_FLIGHT_S)) is not None:
        if state := decode_received(ROUND_STATE, received, RoundState):
            updates = state.updates
    return updates


def kill_in_the_middle(wire: BrokerConnection, coordinator: int) -> tuple[float, RoundComplete]:
    """Kill the coordinator at half of the updates; return the recovery seconds and the outcome."""
    killed_at, before, seconds = 0.0, 0, 0.0
    while (received := wire.next(_TIMEOUT_S)) is not None:
        if outcome := decode_received(ROUND_COMPLETE, received, RoundComplete):
            return seconds, outcome
        state = decode_received(ROUND_STATE, received, RoundState)
        if state is None:
            continue
        if not killed_at and state.updates >= PROPLETS // 2:
            os.kill(coordinator, signal.SIGKILL)
            killed_at, before = time.monotonic(), last_update_count(wire, state.updates)
        elif killed_at and not seconds and state.updates > before:
            seconds = time.monotonic() - killed_at
    raise TimeoutError(f"no outcome within {_TIMEOUT_S:g} s")
