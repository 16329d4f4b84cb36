"""Throughput of the manager's forwarder, compared with a bare paho loop in the same run.

    uv run python benchmarks/forwarding/run.py

Messages are queued in the forwarder's broker session before it connects, so no publisher competes
with it. The time is from the signal to connect until a subscriber receives the last message on a
separate topic. Both forwarders acknowledge a message only after the broker has acknowledged the
forwarded copy. Results are medians of alternating runs.
"""

import json
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import paho.mqtt.client as paho
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.settings import BrokerSettings
from roost.manager.adapters.forwarder import Forwarder
from roost.manager.adapters.wiring import forwarding_session

from benchmarks.comparison import alternating_medians

METHOD: Final = "Throughput of the manager's forwarder, compared with a bare paho loop."
BUDGET: Final = 0.9
REPEATS: Final = 5
LOADS: Final = (("1 KB", 1_000, 10_000), ("100 KB", 100_000, 1_000))
RULES: Final = (("bench/in/+", "bench/out"), ("bench/last", "bench/done"))
CONTENDERS: Final = ("roost", "bare")
DEADLINE_S: Final = 120.0
CONFIG: Final = """\
listener {port} 127.0.0.1
allow_anonymous true
persistence false
max_packet_size 4194304
max_queued_messages 1000000
max_queued_bytes 2147483647
set_tcp_nodelay true
"""


def send_at_once(_client: paho.Client, _userdata: Any, opened: Any) -> None:
    """Turn Nagle's algorithm off."""
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def client(name: str, port: int, *, clean: bool, manual: bool = False) -> paho.Client:
    """Return a connected MQTT 5 client whose loop does not run yet."""
    made = paho.Client(
        CallbackAPIVersion.VERSION2, client_id=name, protocol=paho.MQTTv5, manual_ack=manual
    )
    # With Nagle's algorithm every full window waits 40 ms for a delayed TCP acknowledgement.
    made.on_socket_open = send_at_once
    properties = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
    properties.SessionExpiryInterval = 0 if clean else 3600
    made.connect("127.0.0.1", port, clean_start=clean, properties=properties)
    return made


def subscribe(to: paho.Client, sources: list[str]) -> None:
    """Subscribe and wait for the SUBACKs."""
    agreed = threading.Semaphore(0)
    to.on_subscribe = lambda *_: agreed.release()
    to.loop_start()
    for source in sources:
        to.subscribe(source, options=SubscribeOptions(qos=1, retainHandling=2))
    for _ in sources:
        if not agreed.acquire(timeout=DEADLINE_S):
            raise TimeoutError("no SUBACK")


def run_bare(port: int, name: str) -> None:
    """Forward with bare paho, as the baseline."""
    targets = {"bench/in/0": "bench/out", "bench/last": "bench/done"}
    pending: dict[int, tuple[int, int]] = {}
    bare = client(name, port, clean=False, manual=True)

    def on_message(self: paho.Client, _: Any, message: paho.MQTTMessage) -> None:
        properties = Properties(PacketTypes.PUBLISH)  # type: ignore[no-untyped-call]
        properties.UserProperty = ("source-topic", message.topic)
        to = targets[message.topic]
        info = self.publish(to, message.payload, qos=1, properties=properties)
        pending[info.mid] = (message.mid, message.qos)

    def on_publish(self: paho.Client, _: Any, mid: int, *_rest: Any) -> None:
        self.ack(*pending.pop(mid))

    bare.on_message, bare.on_publish = on_message, on_publish
    bare.loop_start()


def run_roost(port: int, name: str) -> None:
    """Forward as the manager does."""
    settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{port}")
    session = forwarding_session(settings, random.Random(0), name)
    session.on_fatal = sys.exit
    forwarder = Forwarder(session, lambda name, why: sys.exit(f"{name}: {why}"))
    forwarder.apply(RULES)
    forwarder.start()


def contend(contender: str, port: int, name: str) -> None:
    """Run one forwarder: print `ready`, then start and stop on lines from standard input."""
    print("ready", flush=True)
    sys.stdin.readline()
    {"roost": run_roost, "bare": run_bare}[contender](port, name)
    sys.stdin.readline()


def preload(port: int, name: str, size: int, count: int) -> None:
    """Queue messages in the contender's session."""
    session = client(name, port, clean=False)
    subscribe(session, [source for source, _ in RULES])
    session.disconnect()
    session.loop_stop()
    publisher = client("publisher", port, clean=True)
    left = threading.Semaphore(0)
    publisher.on_publish = lambda *_: left.release()
    publisher.loop_start()
    payload = random.Random(size).randbytes(size)
    for _ in range(count):
        publisher.publish("bench/in/0", payload, qos=1)
    publisher.publish("bench/last", b"", qos=1)
    for _ in range(count + 1):
        if not left.acquire(timeout=DEADLINE_S):
            raise TimeoutError("timed out waiting for the broker's acknowledgements")
    publisher.disconnect()
    publisher.loop_stop()


def once(contender: str, port: int, size: int, count: int) -> float:
    """Return the messages per second of one run."""
    name = f"{contender}-{size}-{time.monotonic_ns()}"
    preload(port, name, size, count)
    done = threading.Event()
    waiter = client(f"waiter-{name}", port, clean=True)
    waiter.on_message = lambda *_: done.set()
    subscribe(waiter, ["bench/done"])
    command = [sys.executable, __file__, "--contend", contender, str(port), name]
    child = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    )
    assert child.stdin is not None
    assert child.stdout is not None
    try:
        child.stdout.readline()
        began = time.perf_counter()
        child.stdin.write("go\n")
        child.stdin.flush()
        if not done.wait(DEADLINE_S):
            raise TimeoutError(f"{contender} did not forward {count} messages")
        return count / (time.perf_counter() - began)
    finally:
        child.kill()
        child.wait()
        child.stdin.close()
        child.stdout.close()
        waiter.disconnect()
        waiter.loop_stop()


@contextmanager
def broker() -> Iterator[int]:
    """Run a temporary mosquitto and yield its port."""
    path = shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin")
    if path is None:
        raise SystemExit("mosquitto is needed for this benchmark (Debian: apt install mosquitto)")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        config = Path(folder) / "mosquitto.conf"
        config.write_text(CONFIG.format(port=port))
        process = subprocess.Popen([path, "-c", config], stderr=subprocess.DEVNULL)
        try:
            while True:
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
                time.sleep(0.02)
            yield port
        finally:
            process.kill()
            process.wait()


def on_new_broker(contender: str, size: int, count: int) -> float:
    """Return a contender's rate on a separate broker, so that no run inherits any state."""
    with broker() as port:
        return once(contender, port, size, count)


def measure() -> list[dict[str, object]]:
    """One row per message size: row, value, unit, peer, peer_value, ratio, budget, met."""
    rows: list[dict[str, object]] = []
    for label, size, count in LOADS:
        runs = [partial(on_new_broker, contender, size, count) for contender in CONTENDERS]
        value, peer = alternating_medians(runs, REPEATS)
        rows.append(
            {
                "row": f"forwarding {label}, QoS 1, acknowledged after the onward PUBACK",
                "value": round(value),
                "unit": "messages/s",
                "peer": "bare paho loop, same run",
                "peer_value": round(peer),
                "ratio": round(value / peer, 3),
                "budget": BUDGET,
                "met": value / peer >= BUDGET,
            }
        )
    return rows


def main() -> int:
    """Print the rows as JSON; return 1 if a target is missed."""
    if sys.argv[1:2] == ["--contend"]:
        contend(sys.argv[2], int(sys.argv[3]), sys.argv[4])
        return 0
    rows = measure()
    print(json.dumps(rows, indent=2))
    return 0 if all(row["met"] for row in rows) else 1


if __name__ == "__main__":
    sys.exit(main())
