"""An idle proplet's memory, and the overhead of a task.

The guest and the programs return immediately. A task is timed from its start command to its final
report. The guest's baseline is a Python process that only runs it in Wasmtime; the programs'
baseline is the guest task.
"""

import json
import os
import queue
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import wasmtime
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.protocol.task import topics
from roost.protocol.task.proplet_requests import StartTask, StopReason, StopTask
from roost.protocol.task.report import Report, ReportStatus
from roost.protocol.task.request import TaskInput, TaskSpec

from benchmarks.rounds.run import DEADLINE_S, await_topics, free_port

METHOD = (
    "An idle proplet's memory, and the overhead of a task on top of its guest's or program's run "
    "time."
)
TASKS = 20
IDLE_MB = 60.0
SMALL_MB = 30.0
TASK_S = 0.150
EMPTY_GUEST = '(module (memory (export "memory") 1) (func (export "_start")))'
ALONE = """
import sys, wasmtime as w
e = w.Engine(); s = w.Store(e); s.set_wasi(w.WasiConfig()); l = w.Linker(e); l.define_wasi()
l.instantiate(s, w.Module.from_file(e, sys.argv[1])).exports(s)["_start"](s)
"""
STAYS = """
import os, socket
control = socket.socket(fileno=int(os.environ["ROOST_CONTROL"]))
while True:
    control.sendall(b'{"done": true}\\n')
    if not control.recv(65536):
        break
"""


def measure() -> list[dict[str, Any]]:
    """Return the rows on memory and on time."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        guest = folder / "empty.wasm"
        guest.write_bytes(wasmtime.wat2wasm(EMPTY_GUEST))
        with mosquitto(folder) as url, proplet(folder, url) as pid:
            session = Session(BrokerSettings(broker=url), "bench", rng=random.Random(1), clean=True)
            session.start()
            assert session.wait_connected(DEADLINE_S)
            await_topics(session, [topics.PRESENCE.format(proplet_id="proplet-1")])
            images = {"guest": f"file:{guest}", **allow(folder / "data")}
            seconds = {
                name: [one_task(session, f"{name}-{n}", image) for n in range(TASKS + 1)][1:]
                for name, image in images.items()
            }
            idle = resident_mb(pid)
            session.stop()
        (folder / "small").mkdir()
        with mosquitto(folder) as url, proplet(folder / "small", url, idle_s=1) as pid:
            small = without_work_mb(pid)
        alone = [run_alone(guest) for _ in range(TASKS)]
    times = {name: statistics.median(found) for name, found in seconds.items()}
    task, limit = times["guest"], statistics.median(alone)
    return [
        row("idle proplet, resident", idle, "MB", None, "–", IDLE_MB, "60 MB"),
        row(
            "idle proplet after releasing memory, all processes",
            small,
            "MB",
            None,
            "–",
            SMALL_MB,
            "30 MB",
        ),
        row("task overhead, guest", task, "s", limit, "Wasmtime only", TASK_S, "0.15 s"),
        row("task overhead, program", times["starts"], "s", task, "guest task", TASK_S, "0.15 s"),
        row(
            "task overhead, preloaded program",
            times["stays"],
            "s",
            task,
            "guest task",
            TASK_S,
            "0.15 s",
        ),
    ]


def allow(data: Path) -> dict[str, str]:
    """Allow a per-task program and a preloaded one, and return their images."""
    python = [sys.executable, "-I", "-S", "-c", STAYS]
    text = "".join(
        f"[program.{name}]\ncommand = {json.dumps(command)}\nfolder = '/'\nread = ['/']\n{more}"
        for name, command, more in (
            ("starts", ["/bin/true"], ""),
            ("stays", python, "stay = true\n"),
        )
    )
    (data / "programs.toml").write_text(text)
    return {name: f"program:{name}" for name in ("starts", "stays")}


def row(
    name: str,
    value: float,
    unit: str,
    peer_value: float | None,
    peer: str,
    limit: float,
    budget: str,
) -> dict[str, Any]:
    """Return one row of the results page."""
    return {
        "row": name,
        "value": value,
        "unit": unit,
        "peer": peer,
        "peer_value": peer_value,
        "ratio": None if peer_value is None else value / peer_value,
        "budget": budget,
        "met": value < limit,
    }


@contextmanager
def mosquitto(folder: Path) -> Iterator[str]:
    """Run a broker and yield its URL."""
    port = free_port()
    config = folder / "mosquitto.conf"
    config.write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true\n")
    env = {**os.environ, "PATH": os.environ["PATH"] + ":/usr/sbin"}
    broker = subprocess.Popen(
        ["mosquitto", "-c", config], env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        yield f"mqtt://127.0.0.1:{port}"
    finally:
        broker.terminate()
        broker.wait(30)


@contextmanager
def proplet(folder: Path, url: str, idle_s: float = 0) -> Iterator[int]:
    """Run a proplet and yield its pid."""
    env = {
        **os.environ,
        "ROOST_BROKER": url,
        "ROOST_PROPLET_ID": "proplet-1",
        "ROOST_TRUST_SITE": "true",
        "ROOST_STATE_DIR": str(folder / "state"),
        "ROOST_DATA_DIR": str(folder / "data"),
        "ROOST_FILE_IMAGES": str(folder),
        "ROOST_LOG_LEVEL": "warning",
        "ROOST_IDLE_S": str(idle_s),
    }
    (folder / "data").mkdir()
    process = subprocess.Popen([sys.executable, "-m", "roost.proplet"], env=env)
    try:
        yield process.pid
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait(30)


def resident_mb(pid: int) -> float:
    """Return a process's resident memory."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) / 1024
    raise ProcessLookupError(pid)


def without_work_mb(pid: int) -> float:
    """Return a proplet's resident memory after it has released memory for idling.

    No other process shares this memory, so it is the footprint of a lone proplet on a device.
    """
    for _ in range(int(DEADLINE_S * 10)):
        if b"roost.proplet.idle" in Path(f"/proc/{pid}/cmdline").read_bytes():
            time.sleep(5)  # its first telemetry
            assert not Path(f"/proc/{pid}/task/{pid}/children").read_text()
            return resident_mb(pid)
        time.sleep(0.1)
    raise TimeoutError("timed out waiting for the proplet to become idle")


def one_task(session: Session, task: str, image: str, inputs: tuple[TaskInput, ...] = ()) -> float:
    """Return the seconds from start command to final report."""
    ids = {"proplet_id": "proplet-1", "task_id": f"bench-{task}"}
    reports: queue.SimpleQueue[Report] = queue.SimpleQueue()

    def take(received: ReceivedMessage, token: AckToken) -> None:
        session.ack(token)
        reports.put(Report.decode(received.payload))

    topic = topics.REPORT.format(**ids)
    session.subscribe(topic, take)
    spec = TaskSpec(image=image, inputs=inputs)
    order = StartTask(attempt=1, remaining_s=DEADLINE_S, task=spec)
    begin = time.perf_counter()
    session.publish(Publish(topics.START.format(**ids), order.encode()))
    report = reports.get(timeout=DEADLINE_S)
    while not report.status.final:
        report = reports.get(timeout=DEADLINE_S)
    seconds = time.perf_counter() - begin
    assert report.status is ReportStatus.SUCCEEDED, report
    stop = StopTask(attempt=1, reason=StopReason.RECORDED)
    session.publish(Publish(topics.STOP.format(**ids), stop.encode()))
    session.unsubscribe(topic)
    return seconds


def run_alone(guest: Path) -> float:
    """Return the seconds of a Python process that does nothing but run the guest."""
    begin = time.perf_counter()
    subprocess.run([sys.executable, "-c", ALONE, guest], check=True)
    return time.perf_counter() - begin


if __name__ == "__main__":
    print(json.dumps(measure(), indent=1))
