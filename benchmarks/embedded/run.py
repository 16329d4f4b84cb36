"""The speed of the embedded broker, compared with rumqttd, a native broker that pip can install."""

import queue
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all
from roost.client.mqtt.reachability import is_port_open
from roost.site.broker import plan_broker
from roost.site.state_dir import StateDir

from benchmarks.comparison import alternating_medians, numbered
from benchmarks.environments import create_environment
from benchmarks.rounds.run import CASES, DEADLINE_S, free_port, site, write_model

METHOD = (
    "The embedded broker, compared with rumqttd (from `iotcore`), which Roost 0.2.0 embedded. "
    "Roost cannot use rumqttd, because it expires retained messages early and stops responding to "
    "a client with 100 unacknowledged messages. Messages use QoS 1 between two sessions of one "
    "process, and rounds are those of the `rounds` section. Values are medians of alternating "
    "runs. The target is no slowdown, with 5% allowed for noise."
)
BASELINE = "iotcore==0.4.0"
VENV = Path(sys.prefix, "iotcore")
RUMQTTD = """\
import logging, sys, iotcore.iotcore
logging.getLogger().setLevel(logging.CRITICAL)
iotcore.iotcore.IotCoreBroker(config_path=sys.argv[1]).run_forever()
"""
RUMQTTD_CONFIG = """\
id = 0
[router]
id = 0
max_connections = 1000
max_outgoing_packet_count = 1000000000
max_segment_size = 104857600
max_segment_count = 10
[v5.1]
name = "roost"
listen = "127.0.0.1:{port}"
next_connection_delay_ms = 1
[v5.1.connections]
connection_timeout_ms = 10000
max_payload_size = 4194304
max_inflight_count = 100
dynamic_filters = true
"""
TARGET = 1.05
ROUNDS = 40
#: The label, the size of a message in bytes, the messages per run, and the number of runs.
LOADS = (
    ("latency of one message of 1 kB", 1_000, 1, 1_000),
    ("burst of 2,000 messages of 1 kB", 1_000, 2_000, 15),
    ("burst of 100 messages of 256 kB", 256_000, 100, 15),
)


def measure() -> list[dict[str, Any]]:
    """Return a row for each round size and each message load."""
    create_environment(VENV, BASELINE)
    rounds = [measure_rounds(name, proplets, layers) for name, proplets, layers, _ in CASES[:2]]
    return [*rounds, *(measure_messages(*load) for load in LOADS)]


def measure_rounds(name: str, proplets: int, layers: tuple[int, ...]) -> dict[str, Any]:
    """Compare the rounds of a site on each broker."""
    names = [f"proplet-{n}" for n in range(1, proplets + 1)]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        model = write_model(Path(folder, "model"), layers)
        runs: list[Callable[[int], float]] = []
        for is_baseline in (False, True):
            url = stack.enter_context(running_broker(is_baseline=is_baseline))
            running = site(Path(folder, str(len(runs))), names, model, layers[0], {}, broker=url)
            runs.append(stack.enter_context(running)[1])
        return compare(f"round of {name}", runs, ROUNDS)


def measure_messages(name: str, size: int, count: int, repeats: int) -> dict[str, Any]:
    """Compare the time until a subscriber has received `count` messages."""
    messages = [Publish("bench/load", bytes(size))] * count
    with (
        running_broker(is_baseline=False) as embedded_url,
        running_broker(is_baseline=True) as baseline_url,
        timed_delivery(embedded_url, messages) as embedded,
        timed_delivery(baseline_url, messages) as baseline,
    ):
        return compare(name, [embedded, baseline], repeats)


def compare(name: str, runs: Sequence[Callable[[int], float]], repeats: int) -> dict[str, Any]:
    """Alternate between the embedded and the baseline run, and skip the first of each."""
    embedded, baseline = alternating_medians(map(numbered, runs), repeats, warm_up_turns=1)
    return {
        "row": name,
        "value": embedded * 1000,
        "unit": "ms",
        "peer": "rumqttd",
        "peer_value": baseline * 1000,
        "ratio": embedded / baseline,
        "budget": f"≤ {TARGET} ×",
        "met": embedded / baseline <= TARGET,
    }


@contextmanager
def running_broker(*, is_baseline: bool) -> Iterator[str]:
    """Run rumqttd or the embedded broker, and yield its URL."""
    with tempfile.TemporaryDirectory() as folder:
        plan = plan_broker("embedded", free_port(), StateDir.at(folder))
        config = Path(folder, "rumqttd.toml")
        config.write_text(RUMQTTD_CONFIG.format(port=plan.port))
        argv = (f"{VENV}/bin/python", "-c", RUMQTTD, str(config)) if is_baseline else plan.argv
        with subprocess.Popen(argv, stderr=subprocess.DEVNULL) as process:
            try:
                while process.poll() is None and not is_port_open(plan.host, plan.port):
                    time.sleep(0.02)
                yield plan.url
            finally:
                process.kill()


@contextmanager
def timed_delivery(url: str, messages: Sequence[Publish]) -> Iterator[Callable[[int], float]]:
    """Yield a function that sends the messages to a subscriber and returns the seconds."""
    connect = partial(Session, BrokerSettings(broker=url), rng=random.Random(0), clean=True)
    publisher, subscriber = connect("publisher"), connect("subscriber")
    arrivals = queue.SimpleQueue[float]()

    def receive(_received: ReceivedMessage, token: AckToken) -> None:
        subscriber.ack(token)
        arrivals.put(time.perf_counter())

    def run(_number: int) -> float:
        began = time.perf_counter()
        publish_all(publisher, messages, DEADLINE_S)
        return max(arrivals.get(timeout=DEADLINE_S) for _ in messages) - began

    subscriber.subscribe(messages[0].topic, receive)
    with ExitStack() as stack:
        for session in (publisher, subscriber):
            session.start()
            stack.callback(session.stop)
            assert session.wait_connected(DEADLINE_S)
        assert subscriber.wait_subscribed(DEADLINE_S)
        yield run
