"""The CPU time or memory that each override of paho saves."""

import random
import statistics
import tempfile
import time
import tracemalloc
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from threading import Semaphore
from typing import Any
from unittest.mock import patch

import paho.mqtt.client as paho
from roost.chassis.effects import Publish
from roost.chassis.logs import configure
from roost.chassis.mqtt.client import Client
from roost.chassis.mqtt.session import Session
from roost.chassis.mqtt.socket_io import BufferedClient
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.server import BlobServer
from roost.wire.blob import Manifest

from benchmarks.large.cases import row
from benchmarks.scale.run import DEADLINE_S, stage

METHOD = (
    "The cost with each override of paho's private methods, against the same client without that "
    "override. A sender and a receiver share one process and use Mosquitto without TLS; the "
    "broker's CPU time is excluded. Each row is the pair with the median ratio among alternating "
    "runs, on the workload that the override targets."
)
MAX_RATIO = 0.95
CPU_PAIRS, MEMORY_PAIRS = 31, 5
MESSAGES = "1,000 task reports"
RETAINED = "retained 4 MB model, fetched 4 times"
ON_DEMAND = "peak allocations for a 32 MB model on demand"


def plain(*names: str) -> dict[str, Any]:
    """Return paho's own methods of these names."""
    return {name: getattr(paho.Client, name) for name in names}


#: Each optimization's workload, its class, and the attributes that disable it.
OPTIMIZATIONS: Mapping[str, tuple[str, type, Mapping[str, Any]]] = {
    "PUBACK parsing": (MESSAGES, Client, plain("_handle_pubackcomp")),
    "fewer wake-ups": (MESSAGES, BufferedClient, plain("_loop", "_packet_queue")),
    "batched reads": (MESSAGES, BufferedClient, plain("_sock_recv", "_packet_read", "_sock_close")),
    "reused receive buffer": (
        RETAINED,
        BufferedClient,
        {"_is_reading_large_body": lambda _: False},
    ),
    "uncopied payloads": (ON_DEMAND, BufferedClient, plain("_send_publish")),
}


def measure() -> list[dict[str, Any]]:
    """Return a row for each optimization."""
    configure("bench", "error", "console")
    rows = []
    with workloads() as runs:
        for name, (workload, owner, attributes) in OPTIMIZATIONS.items():
            meter, unit, count = (
                (peak_mb, "MB", MEMORY_PAIRS)
                if workload == ON_DEMAND
                else (cpu_ms, "ms", CPU_PAIRS)
            )
            value, baseline = compare(partial(meter, runs[workload]), owner, attributes, count)
            without = "without it", baseline
            rows.append(row(f"{name}; {workload}", value, unit, without, max_ratio=MAX_RATIO))
    return rows


def cpu_ms(run: Callable[[], None]) -> float:
    """Return the CPU time of all threads during a call."""
    began = time.process_time()
    run()
    return (time.process_time() - began) * 1000


def peak_mb(run: Callable[[], None]) -> float:
    """Return the peak of the memory that Python allocates during a call."""
    tracemalloc.start()
    try:
        run()
        return tracemalloc.get_traced_memory()[1] / 1e6
    finally:
        tracemalloc.stop()


def compare(
    cost: Callable[[], float], owner: type, attributes: Mapping[str, Any], count: int
) -> tuple[float, float]:
    """Return the median pair's costs: unchanged, and with the class's attributes replaced."""
    pairs = {}
    for number in range(count):
        costs = {}
        for is_baseline in (False, True) if number % 2 else (True, False):
            with patch.multiple(owner, **attributes) if is_baseline else ExitStack():
                costs[is_baseline] = cost()
        pairs[costs[False] / costs[True]] = costs[False], costs[True]
    return pairs[statistics.median_high(pairs)]


@contextmanager
def workloads() -> Iterator[dict[str, Callable[[], None]]]:
    """Start a broker, and yield the workloads by name."""
    with tempfile.TemporaryDirectory() as name, stage(Path(name), services=()) as broker:
        small, large = Path(name, "small"), Path(name, "large")
        small.write_bytes(random.Random(0).randbytes(4_000_000))
        large.write_bytes(small.read_bytes() * 8)
        retained = build_manifest("sender", small)
        on_demand = build_manifest("sender", large, on_demand=True, retained=False)
        yield {
            MESSAGES: partial(send_reports, broker.url),
            RETAINED: partial(transfer, broker.url, retained, small, 4),
            ON_DEMAND: partial(transfer, broker.url, on_demand, large, 1),
        }


@contextmanager
def connected(url: str, client_id: str) -> Iterator[Session]:
    """Yield a new session, so that no connection outlives a change of its client's methods."""
    session = Session(BrokerSettings(broker=url), client_id, rng=random.Random(0), clean=True)
    session.start()
    try:
        assert session.wait_connected(DEADLINE_S)
        yield session
    finally:
        session.stop()


def send_reports(url: str) -> None:
    """Deliver and acknowledge a burst of small messages, as in a round with many participants."""
    reports = [Publish("bench/report", bytes(200))] * 1_000
    arrivals = Semaphore(0)
    with connected(url, "sender") as sender, connected(url, "receiver") as receiver:

        def receive(_received: ReceivedMessage, token: AckToken) -> None:
            receiver.ack(token)
            arrivals.release()

        receiver.subscribe(reports[0].topic, receive)
        assert receiver.wait_subscribed(DEADLINE_S)
        publish_all(sender, reports, DEADLINE_S)
        assert all(arrivals.acquire(timeout=DEADLINE_S) for _ in reports)


def transfer(url: str, manifest: Manifest, path: Path, downloads: int) -> None:
    """Publish or offer a file, then download and verify it."""
    copy = path.with_name("copy")
    with connected(url, "sender") as sender, connected(url, "receiver") as receiver:
        server = BlobServer(sender)
        if manifest.on_demand:
            server.offer(manifest, path)
            assert sender.wait_subscribed(DEADLINE_S)
        else:
            publish_all(sender, blob_messages(manifest, path), DEADLINE_S)
        for _ in range(downloads):
            RetainedFetcher(receiver).fetch_blob(manifest, DEADLINE_S, copy)
            copy.unlink()
        server.withdraw(manifest)
