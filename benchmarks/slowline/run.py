"""A round of 1M parameters over a 1 Mbit/s link, for each model and update encoding.

An F16 model is stored as F16; I8 is a quantized copy of an F32 model (`--model-type I8`).

One proplet reaches the broker through a proxy limited to 125,000 bytes per second each way.
Accuracy is the best test accuracy over eight rounds with five unthrottled proplets, which start
from the same model.
"""

import json
import math
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.client.digits import load_digits, partition_non_iid, split_off_test, write_xy
from roost.client_wasm import guest_path
from roost.protocol.round import topics
from roost.protocol.round.messages import RoundComplete, RoundStart, RoundStatus
from roost.protocol.task import topics as task_topics

from benchmarks.rounds.run import BIN, await_topics, free_port, offer_file, roost_up, write_sample

METHOD = (
    "Compression on a low-bandwidth link. Time and upload size are for one round of a "
    "1M-parameter MLP (64-1400-640-10) on one proplet, limited to 1 Mbit/s each way. Accuracy is "
    "the best over eight rounds with five other proplets, on 359 test digits."
)
BYTES_PER_SECOND = 125_000
CHUNK = 4096
LAYERS = "64,1400,640,10"
TOP = "topk:0.05"
CASES = (
    ("F32", "F32"), ("F32", "F16"), ("F32", "I8"), ("F32", TOP),
    ("F16", "F16"), ("F16", "I8"), ("F16", TOP), ("I8", "I8"), ("I8", TOP),
)  # fmt: skip
#: Targets, as fractions of the uncompressed round's time.
BUDGETS = {("F16", "F16"): 0.55, ("F16", "I8"): 0.55, ("I8", TOP): 0.25}
DEADLINE_S = 400.0
NEAR = [f"proplet-{n}" for n in range(1, 6)]
TESTER = "proplet-6"


def measure() -> list[dict[str, Any]]:
    """Return one row per combination of encodings."""
    os.environ.setdefault("ROOST_LOG_LEVEL", "warning")
    with tempfile.TemporaryDirectory() as folder:
        state = Path(folder)
        train, test = split_off_test(load_digits(), 1)
        parts = partition_non_iid(train, len(NEAR), 1, alpha=100.0, at_least=200)
        for name, own in zip([*NEAR, TESTER], [*parts, test], strict=True):
            write_xy(state / "proplets" / name / "data" / "train", own)
        write_sample(state / "far-data" / "train", 64)
        with roost_up(state, len(NEAR) + 1) as url, throttled_proplet(url, state) as link:
            results = list(measured(url, state, link))
    baseline_s = results[0][2]
    return [
        {
            "row": f"model {model}, updates {update}: sent {sent / 1e6:.2f} MB, "
            f"accuracy {accuracy:.1%}",
            "value": seconds,
            "unit": "s",
            "peer": "model F32, updates F32",
            "peer_value": baseline_s,
            "ratio": seconds / baseline_s,
            "budget": f"≤ {BUDGETS[model, update]} ×" if (model, update) in BUDGETS else "–",
            "met": seconds <= BUDGETS.get((model, update), math.inf) * baseline_s,
        }
        for (model, update), (accuracy, sent, seconds) in zip(CASES, results, strict=True)
    ]


def measured(url: str, state: Path, link: "Link") -> Iterator[tuple[float, int, float]]:
    """Yield accuracy, bytes and seconds of each case."""
    session = Session(BrokerSettings(broker=url), "bench", rng=random.Random(1), clean=True)
    session.start()
    assert session.wait_connected(DEADLINE_S)
    names = [*NEAR, TESTER, "far"]
    await_topics(session, [task_topics.PRESENCE.format(proplet_id=name) for name in names])
    await_topics(session, [topics.MODEL_INDEX.template, topics.COORDINATOR_STATE.template])
    image = offer_file(session, guest_path(), state)
    roost(url, "model", "init", "--arch", "mlp", "--layers", "64,10", "--model", "tiny")
    one_round(session, "fl/models/tiny_v0", "F32", image)  # it fetches the guest
    for n, (model, update) in enumerate(CASES):
        stored = "F32" if model == "I8" else model
        options = ["--arch", "mlp", "--layers", LAYERS, "--type", stored, "--model", f"m{n}"]
        roost(url, "model", "init", *options)
        model_uri = topics.MODEL.format(name=f"m{n}", version=0)
        if model == "I8":
            model_uri = topics.quantized_topic(model_uri)
        before = link.sent
        seconds = one_round(session, model_uri, update, image)
        yield accuracy(url, model_uri, update), link.sent - before, seconds
    session.stop()


def accuracy(url: str, model_uri: str, update: str) -> float:
    """Return the best accuracy on held-out digits over eight rounds."""
    hyperparams = json.dumps({"epochs": 2, "lr": 0.02, "batch_size": 10, "momentum": 0.9})
    output = roost(
        url, "experiment", "start", "--model", model_uri, "--rounds", "8",
        "--on", ",".join(NEAR), "--test-on", TESTER, "--update-type", update,
        "--hyperparams", hyperparams,
    )  # fmt: skip
    return float(json.loads(output.splitlines()[-1])["best_evaluation"]["accuracy"])


def roost(url: str, *arguments: str) -> str:
    """Run a `roost` command and return its output."""
    command = [str(BIN / "roost"), *arguments, "--broker", url, "--json"]
    return subprocess.check_output(command, text=True)


def one_round(session: Session, model_uri: str, update: str, image: str) -> float:
    """Train version 0 of a model on the throttled proplet, and return the round's seconds."""
    finished, outcome = threading.Event(), list[RoundComplete]()

    def take(received: ReceivedMessage, token: AckToken) -> None:
        session.ack(token)
        outcome.append(RoundComplete.decode(received.payload))
        finished.set()

    start = RoundStart(
        round_id=f"far-{model_uri.rpartition('/')[2]}",
        model_uri=model_uri,
        task_wasm_image=image,
        participants=("far",),
        hyperparams={"epochs": 1, "lr": 0.01, "batch_size": 1},
        k_of_n=1,
        timeout_s=DEADLINE_S,
        update_type=update,
    )
    session.subscribe(topics.ROUND_COMPLETE.format(round_id=start.round_id), take)
    begin = time.perf_counter()
    session.publish(Publish(topics.ROUND_START.template, start.encode()))
    assert finished.wait(DEADLINE_S), f"the round on {model_uri} timed out"
    assert outcome[0].outcome is RoundStatus.COMPLETED, outcome[0]
    return time.perf_counter() - begin


@contextmanager
def throttled_proplet(url: str, state: Path, rate: float = BYTES_PER_SECOND) -> Iterator["Link"]:
    """Run a proplet behind a link of `rate` bytes per second."""
    port, link = free_port(), Link(rate)
    throttle(port, int(url.rpartition(":")[2]), link)
    env = {
        **os.environ,
        "ROOST_BROKER": f"mqtt://127.0.0.1:{port}",
        "ROOST_PROPLET_ID": "far",
        "ROOST_TRUST_SITE": "true",
        "ROOST_STATE_DIR": str(state / "far-state"),
        "ROOST_DATA_DIR": str(state / "far-data"),
    }
    process = subprocess.Popen([sys.executable, "-m", "roost.proplet"], env=env)
    link.pid = process.pid
    try:
        yield link
    finally:
        process.terminate()
        process.wait(30)


@dataclass
class Link:
    """Traffic counters of the throttled link.

    Attributes:
        rate: Bytes per second in each direction.
        sent: Bytes from the proplet.
        received: Bytes to the proplet.
        pid: The proplet's process id.
    """

    rate: float
    sent: int = 0
    received: int = 0
    pid: int = 0


def throttle(port: int, broker: int, link: Link) -> None:
    """Run a throttling proxy on a port; its threads exit with this process."""
    server = socket.create_server(("127.0.0.1", port))

    def serve() -> None:
        while True:
            here, _ = server.accept()
            try:
                there = socket.create_connection(("127.0.0.1", broker))
            except ConnectionRefusedError:  # the broker is starting; the proplet retries
                here.close()
                continue
            for ends in ((here, there, link, "sent"), (there, here, link, "received")):
                ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=relay, args=ends, daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()


def relay(source: socket.socket, target: socket.socket, link: Link, counter: str) -> None:
    """Relay bytes at the link's bandwidth, and add them to one of its counters."""
    free = time.monotonic()
    with suppress(OSError):  # the other direction has ended and closed both
        while piece := source.recv(CHUNK):
            free = max(free, time.monotonic()) + len(piece) / link.rate
            time.sleep(max(0.0, free - time.monotonic()))
            target.sendall(piece)
            setattr(link, counter, getattr(link, counter) + len(piece))
    target.close()


if __name__ == "__main__":
    print(json.dumps(measure(), indent=1))
