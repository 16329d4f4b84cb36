"""The transfer floor: the time that bare paho clients need to move a round's bytes.

The model is sent to every participant, each returns the same number of bytes, and their average is
written to disk. This uses the same broker as the rounds, but no Roost code: nothing is validated,
forwarded, stored for recovery or reported.

The durable variant adds the digests and files of a real round, and nothing else. Each participant
verifies and stores the model, and hashes and syncs its update. The averager verifies and syncs each
update, and hashes the result. It is a straightforward loop, not a lower bound.
"""

import hashlib
import os
import queue
import socket
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np
import paho.mqtt.client as paho
from blake3 import blake3
from paho.mqtt.enums import CallbackAPIVersion

DEADLINE_S: Final = 60.0
ROUNDS: Final = 7
_MODEL: Final = "floor/model"
_UPDATES: Final = "floor/updates"
_AT_ONCE: Final = (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def run_floor(
    port: int, participants: int, model: Path, folder: Path, *, durable: bool = False
) -> float:
    """Return the median duration of several rounds, in seconds.

    Args:
        port: The broker's loopback port.
        participants: The number of participants.
        model: The model file to send.
        folder: The output folder for averages.
        durable: Whether to run the durable variant.
    """
    numbers = np.zeros(model.stat().st_size // 4, np.float32).tobytes()
    came: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    with ExitStack() as stack:
        averager = stack.enter_context(client(port, _UPDATES))
        averager.on_message = lambda _client, _data, message: came.put(message.payload)
        reply = partial(answer_durably, folder) if durable else answer
        for _ in range(participants):
            stack.enter_context(client(port, _MODEL)).on_message = reply
        run = partial(one, averager, came, numbers, participants, folder, durable=durable)
        seconds = [run() for _ in range(ROUNDS + 1)]
    return statistics.median(seconds[1:])


def answer(participant: paho.Client, _data: Any, message: paho.MQTTMessage) -> None:
    """Reply with a payload of the same size."""
    participant.publish(_UPDATES, message.payload, qos=1)


def answer_durably(
    folder: Path, participant: paho.Client, _data: Any, message: paho.MQTTMessage
) -> None:
    """Store the model and an update, and reply with the update."""
    model = update = message.payload
    with stored(folder, model, sync=False), stored(folder, update, sync=True):
        hashlib.sha256(update)
        participant.publish(_UPDATES, update, qos=1)


@contextmanager
def stored(folder: Path, content: bytes, *, sync: bool) -> Iterator[None]:
    """Hash bytes with BLAKE3, and keep them in a file until the block ends."""
    blake3(content)
    with tempfile.NamedTemporaryFile(dir=folder) as file:
        file.write(content)
        file.flush()
        if sync:
            os.fsync(file.fileno())
        yield


def one(
    averager: paho.Client,
    came: "queue.SimpleQueue[bytes]",
    model: bytes,
    participants: int,
    folder: Path,
    *,
    durable: bool,
) -> float:
    """Run one round and return its seconds."""
    begin = time.perf_counter()
    averager.publish(_MODEL, model, qos=1)
    total = np.zeros(len(model) // 4)
    with ExitStack() as spool:  # The updates are deleted after the timed part.
        for _ in range(participants):
            update = came.get(timeout=DEADLINE_S)
            if durable:
                spool.enter_context(stored(folder, update, sync=True))
            total += np.frombuffer(update, np.float32)
        with (folder / "average").open("wb") as file:
            average = (total / participants).astype(np.float32).view(np.uint8).data
            file.write(average)
            file.flush()
            os.fsync(file.fileno())
        if durable:  # A version has a digest of its tensors, and two of its file.
            for digest in (hashlib.sha256, hashlib.sha256, blake3):
                digest(average)
        return time.perf_counter() - begin


@contextmanager
def client(port: int, topic: str) -> Iterator[paho.Client]:
    """Yield a client that is subscribed to a topic."""
    agreed: queue.SimpleQueue[None] = queue.SimpleQueue()
    made = paho.Client(CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5)
    # With Nagle's algorithm a message may wait 40 ms for a delayed TCP acknowledgement.
    made.on_socket_open = lambda _client, _data, opened: opened.setsockopt(*_AT_ONCE)
    made.on_subscribe = lambda *_: agreed.put(None)
    made.connect("127.0.0.1", port)
    made.loop_start()
    made.subscribe(topic, qos=1)
    agreed.get(timeout=DEADLINE_S)
    try:
        yield made
    finally:
        made.disconnect()
        made.loop_stop()
