"""Throughput of a stream service with its spool, compared with a plain paho loop."""

import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.request import Restart, TaskSpec, TaskStream
from roost.protocol.task.topics import PRESENCE, START

from benchmarks.comparison import alternating_medians
from benchmarks.forwarding.run import broker, client

METHOD: Final = (
    "A proplet runs a Python service that prints each line that it reads, through the spool on "
    "disk. The baseline republishes each message from a paho callback. Both read at QoS 0 and "
    "publish at QoS 1, on Mosquitto. The time runs from the start of a burst of 10,000 messages of "
    "100 bytes until a subscriber has received them all, in order. Medians of three "
    "alternating runs."
)
BUDGET: Final = 0.5
COUNT: Final = 10_000
REPEATS: Final = 3
DEADLINE_S: Final = 30.0
ECHO: Final = "import sys\nprint('ready')\nfor line in sys.stdin: sys.stdout.write(line)"


def run_baseline(port: int) -> None:
    """Republish messages until terminated."""
    loop = client("baseline", port, clean=True)
    loop.on_message = lambda _, __, message: loop.publish("paho/out", message.payload, qos=1)
    loop.on_subscribe = lambda *_: loop.publish("paho/out", "ready")
    loop.subscribe("paho/in", qos=0)
    loop.loop_forever()


@contextmanager
def receiving(port: int, topic: str, count: int = 1) -> Iterator[list[bytes]]:
    """Collect a topic's payloads, and wait for `count` of them at the end of the context."""
    payloads: list[bytes] = []
    subscribed, complete = threading.Event(), threading.Event()

    def on_message(_client: Any, _userdata: Any, message: Any) -> None:
        payloads.append(message.payload)
        if len(payloads) == count:
            complete.set()

    receiver = client(f"receiver-{topic}", port, clean=True)
    receiver.on_message, receiver.on_subscribe = on_message, lambda *_: subscribed.set()
    receiver.subscribe(topic, qos=0)
    receiver.loop_start()
    try:
        subscribed.wait(DEADLINE_S)
        yield payloads
        if not complete.wait(DEADLINE_S):
            raise TimeoutError(f"received {len(payloads)} of {count} messages on {topic}")
    finally:
        receiver.disconnect()
        receiver.loop_stop()


def start_contenders(port: int, folder: Path, stack: ExitStack) -> None:
    """Start the baseline and a proplet with the service, and wait until both have subscribed."""
    env = os.environ | {
        "ROOST_BROKER": f"mqtt://127.0.0.1:{port}",
        "ROOST_PROPLET_ID": "device",
        "ROOST_TRUST_SITE": "true",
        "ROOST_STATE_DIR": str(folder / "state"),
        "ROOST_DATA_DIR": str(folder / "data"),
        "ROOST_LOG_LEVEL": "warning",
    }

    def start(*module: str) -> None:
        process = subprocess.Popen([sys.executable, "-m", *module], env=env)
        stack.callback(stack.enter_context(process).terminate)

    (folder / "work").mkdir()
    allow = ["program", "allow", "echo", "--file", str(folder / "data/programs.toml"), "--"]
    command = [sys.executable, "-m", "roost.cli", *allow, sys.executable, "-c", ECHO]
    subprocess.run(command, cwd=folder / "work", check=True, capture_output=True)
    with receiving(port, "paho/out"), receiving(port, PRESENCE.filter):
        start("benchmarks.streams.run", str(port))
        start("roost.proplet")
    stream = TaskStream(topics=("roost/in",), to="roost/out")
    task = TaskSpec(image="program:echo", restart=Restart.ALWAYS, stream=stream)
    request = StartTask(attempt=1, remaining_s=600.0, task=task).encode()
    with receiving(port, "roost/out"):
        publish(port, START.format(proplet_id="device", task_id="echo"), [request])


def publish(port: int, topic: str, payloads: list[bytes]) -> None:
    """Publish a burst at QoS 0."""
    publisher = client("publisher", port, clean=True)
    publisher.loop()
    for payload in payloads:
        publisher.publish(topic, payload)
    publisher.disconnect()
    publisher.loop_forever()


def measure_rate(port: int, contender: str) -> float:
    """Return the messages per second of one burst."""
    payloads = [b"%0100d" % number for number in range(COUNT)]
    with receiving(port, f"{contender}/out", COUNT) as received:
        started = time.perf_counter()
        publish(port, f"{contender}/in", payloads)
    elapsed_s = time.perf_counter() - started
    if received != payloads:
        raise RuntimeError(f"{contender} repeated or reordered messages")
    return COUNT / elapsed_s


def measure() -> list[dict[str, Any]]:
    """Return the benchmark's row."""
    with broker() as port, tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        start_contenders(port, Path(folder), stack)
        runs = [partial(measure_rate, port, name) for name in ("roost", "paho")]
        value, baseline = alternating_medians(runs, REPEATS)
    return [
        {
            "row": "stream service with the spool, 100 B",
            "value": round(value),
            "unit": "messages/s",
            "peer": "plain paho loop, same run",
            "peer_value": round(baseline),
            "ratio": round(value / baseline, 3),
            "budget": BUDGET,
            "met": value / baseline >= BUDGET,
        }
    ]


if __name__ == "__main__":
    run_baseline(int(sys.argv[1]))
