"""Check the growth of memory and disk use after 20,000 tasks: ``make soak``.

`roost up` runs with three proplets and the dashboard. Each cycle of 1,000 tasks has 15 rounds of a
NumPy script, 15 rounds of the training guest with secure aggregation, and a minimal guest on two
proplets. That guest's deadline is a day away, so both proplets reach their limit of 10,000 tasks.
"""

import argparse
import datetime as dt
import json
import os
import queue
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import psutil
from paho.mqtt.client import CallbackAPIVersion, Client, MQTTv5
from roost.protocol.task.topics import LAUNCH, STATE
from roost.site.state_dir import StateDir

from benchmarks.__main__ import machine
from tests.proplet.guests import prints
from tests.support.cli import up
from tests.support.enrolled_devices import json_result
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

from .resource_growth import Sample, find_problems, format_table, take_sample

RESULTS: Final = Path(__file__).parents[3] / "benchmarks" / "endurance.md"
CYCLE_TASKS: Final = 1000
ROUNDS: Final = 15
ROUND_TIMEOUT_S: Final = 30
"""A proplet stores a round's files until this deadline. With the default of five minutes, which
spans several cycles, its disk use would follow the machine's speed."""
BUSY_PROPLETS: Final = ("proplet-1", "proplet-2")
LAUNCHES: Final = (CYCLE_TASKS - 2 * 3 * ROUNDS) // len(BUSY_PROPLETS)
CONCURRENT_LAUNCHES: Final = 16
SCRIPT: Final = """
import numpy as np
import roost.train as fl

weights = np.zeros(10)
with fl.round({"weights": weights}, samples=10):
    weights += 0.1 * (1 - weights)
"""


def run_minimal_tasks(port: int, image: str, cycle: int) -> None:
    """Run one cycle's tasks over a single connection, and require that all succeed."""
    states: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    client = Client(CallbackAPIVersion.VERSION2, protocol=MQTTv5)
    client.on_message = lambda _client, _data, message: states.put(message.payload)
    client.connect("127.0.0.1", port)
    client.loop_start()
    waiting, running = [f"t-{cycle}-{number}" for number in range(LAUNCHES)], set()
    request = {"image": image, "proplets": BUSY_PROPLETS, "deadline_s": 86_400}
    try:
        while waiting or running:
            while waiting and len(running) < CONCURRENT_LAUNCHES:
                running.add(task_id := waiting.pop())
                client.subscribe(STATE.format(task_id=task_id), qos=1)
                client.publish(LAUNCH.template, json.dumps({**request, "task_id": task_id}), qos=1)
            state = json.loads(states.get(timeout=DEADLINE_S))
            assert state["state"] not in ("failed", "expired", "cancelled"), state
            if state["state"] == "succeeded":
                running.discard(state["task_id"])
    finally:
        client.disconnect()
        client.loop_stop()


def save_broker_store(pid: int) -> None:
    """Have Mosquitto save now. Its first autosave, after 30 minutes, would look like growth."""
    if (broker := psutil.Process(pid)).name() == "mosquitto":
        broker.send_signal(signal.SIGUSR1)


def run_cycles(folder: Path, cycles: int) -> Iterator[Sample]:
    """Run the workload on a new site, and yield its resource use after each cycle."""
    state, port = StateDir.at(folder / "state"), free_port()
    at = ("--state", state.root)
    (project := folder / "project").mkdir()
    (project / "train.py").write_text(SCRIPT)
    (folder / "hello.wasm").write_bytes(prints("hello"))
    with up(state, "--port", port, "--dashboard-port", free_port()) as site:
        json_result("data", "digits", *at)
        json_result("model", "init", "--arch", "mlp", "--layers", "64,10", *at)
        image = json_result("image", "push", folder / "hello.wasm", *at)["image"]
        allow = ("program", "allow", "script", "--stay", *at)
        subprocess.run(
            [sys.executable, "-m", "roost.cli", *allow, "--", sys.executable, "-m", "roost.train",
             "train.py"], cwd=project, check=True,
        )  # fmt: skip
        pids = {name: pid for name, pid in site["pids"].items() if name != "readiness"}
        rounds = ("--rounds", ROUNDS, "--round-time", ROUND_TIMEOUT_S)
        for cycle in range(1, cycles + 1):
            run_minimal_tasks(port, image, cycle)
            save_broker_store(pids["broker"])
            for options in (("--update-type", "sum"), ("--program", "script")):
                json_result("experiment", "start", *rounds, *options, *at)
            yield take_sample(cycle * CYCLE_TASKS, state.root, {**pids, "roost up": site["pid"]})


def format_report(samples: list[Sample]) -> str:
    """Return the page with the verdict."""
    verdict = "; ".join(find_problems(samples)) or (
        "no growth beyond the [documented costs](../docs/reference/servers.md)"
    )
    command = f'make soak ARGS="endurance --tasks {samples[-1].tasks}"'
    paragraphs = [
        "# Soak test: memory and disk use",
        f"Generated by `{command}` on {dt.datetime.now(dt.UTC):%Y-%m-%d %H:%M} UTC.",
        (__doc__ or "").partition("\n\n")[2].strip(),
        f"Machine: {machine()}.",
        f"Result: {verdict}.",
        format_table(samples),
    ]
    return "\n\n".join(paragraphs) + "\n"


def main() -> int:
    """Run the test, write the page, and return 1 if a resource grows beyond its limit."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--tasks", type=int, default=60_000, help="default: %(default)s")
    parser.add_argument("--dry", action="store_true", help="do not write the page")
    args = parser.parse_args()
    os.environ["ROOST_MDNS"] = "off"
    samples = []
    with tempfile.TemporaryDirectory(prefix="roost-endurance-") as folder:
        for sample in run_cycles(Path(folder), max(1, args.tasks // CYCLE_TASKS)):
            samples.append(sample)
            print(json.dumps(sample._asdict()), flush=True)
    print(page := format_report(samples))
    if not args.dry:
        RESULTS.write_text(page)
    return 1 if find_problems(samples) else 0


if __name__ == "__main__":
    sys.exit(main())
