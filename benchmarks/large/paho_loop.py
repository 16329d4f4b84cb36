"""Federated averaging with bare paho clients: the baseline for a round of a large model.

The server and each device are separate processes. The server publishes the model once, in QoS 1
chunks, and the broker copies it to every device. Each device sends back a model of the same size.
The server averages them in float64, and writes the result to one file with fsync.

The loop omits hashes, validation, a file format, resumption, flow control between the ends, tasks,
the sandbox and crash recovery. Devices never touch the disk, and every process, including the
broker, may hold whole models in memory.
"""

import json
import os
import queue
import subprocess
import sys
import time
from collections import deque
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import paho.mqtt.client as paho

from benchmarks.large.scripts.synthetic import WIDTH, check_trained, initial_values, train
from benchmarks.rounds.floor import DEADLINE_S, client

CHUNK_BYTES = 1 << 20
IN_FLIGHT = 16
BLOCK_ROWS = 64
MODULE = "benchmarks.large.paho_loop"


def run_loop(port: int, devices: int, millions: int, rounds: int, folder: Path) -> list[float]:
    """Run the loop, and return the monotonic time at its start and after each round."""
    with ExitStack() as stack:

        def start(*arguments: object) -> subprocess.Popen[bytes]:
            command = [sys.executable, "-m", MODULE, *map(str, arguments)]
            process = subprocess.Popen(
                command, stdout=subprocess.PIPE, cwd=Path(__file__).parents[2]
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        for process in [start("device", port, millions, n) for n in range(devices)]:
            assert process.stdout.readline(), "a device of the paho loop did not start"
        server = start("server", port, millions, devices, rounds, folder)
        output, _ = server.communicate()
        assert server.returncode == 0, "the server of the paho loop failed"
    return json.loads(output)


def send(connection: paho.Client, topic: str, model: np.ndarray) -> None:
    """Publish a model in chunks, each with its offset as the last topic level."""
    data, unacknowledged = memoryview(model).cast("B"), deque()
    for offset in range(0, len(data), CHUNK_BYTES):
        chunk = bytes(data[offset : offset + CHUNK_BYTES])
        unacknowledged.append(connection.publish(f"{topic}/{offset}", chunk, qos=1))
        if len(unacknowledged) >= IN_FLIGHT:
            unacknowledged.popleft().wait_for_publish(DEADLINE_S)


def receive(connection: paho.Client, models: np.ndarray) -> "queue.SimpleQueue[None]":
    """Copy chunks from `…/INDEX/OFFSET` into `models[INDEX]`; queue an item per complete model."""
    complete: queue.SimpleQueue[None] = queue.SimpleQueue()

    def store(_client: paho.Client, _data: None, message: paho.MQTTMessage) -> None:
        index, offset = map(int, message.topic.split("/")[-2:])
        target, end = memoryview(models[index]).cast("B"), offset + len(message.payload)
        target[offset:end] = message.payload
        if end == len(target):
            complete.put(None)

    connection.on_message = store
    return complete


def run_device(port: int, millions: int, index: int) -> None:
    """Answer every model with an update, until killed."""
    models = np.empty((1, millions * WIDTH, WIDTH), np.float32)
    with client(port, "loop/model/#") as connection:
        complete = receive(connection, models)
        print("ready", flush=True)
        while True:
            complete.get()
            train(models, index + 1)
            send(connection, f"loop/update/{index}", models[0])


def run_server(port: int, millions: int, devices: int, rounds: int, folder: Path) -> None:
    """Run the rounds, check the final model and print the times."""
    initial = initial_values(range(millions * WIDTH))
    model = initial.repeat(WIDTH, axis=1)
    updates = np.empty((devices, *model.shape), np.float32)
    blocks = [slice(row, row + BLOCK_ROWS) for row in range(0, len(model), BLOCK_ROWS)]
    with client(port, "loop/update/#") as connection:
        complete = receive(connection, updates)
        times = [time.monotonic()]
        for _ in range(rounds):
            send(connection, "loop/model/0", model)
            for _ in range(devices):
                complete.get(timeout=DEADLINE_S)
            with (folder / "average").open("wb") as file:
                for block in blocks:
                    model[block] = updates[:, block].mean(axis=0, dtype=np.float64)
                file.write(model.data)
                file.flush()
                os.fsync(file.fileno())
            times.append(time.monotonic())
    for block in blocks:
        check_trained(model[block] - initial[block], rounds * (devices + 1) / 2)
    print(json.dumps(times))


if __name__ == "__main__":
    if sys.argv[1] == "device":
        run_device(*map(int, sys.argv[2:]))
    else:
        run_server(*map(int, sys.argv[2:-1]), Path(sys.argv[-1]))
