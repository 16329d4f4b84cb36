"""The disk writes and CPU time of collecting one reading a minute for a day."""

import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import count, islice
from multiprocessing import get_context
from pathlib import Path
from typing import Any, Final, NamedTuple

from roost.chassis.settings import BrokerSettings
from roost.chassis.storage.store import open_readonly
from roost.proplet.adapters.streams.local_session import LocalSession
from roost.proplet.adapters.streams.stdio_lines import StreamStats
from roost.protocol.task.request import TaskStream
from roost.site.collection.declaration import (
    DEFAULT_INTERVAL_S,
    CollectionDeclaration,
    CollectionFiles,
)
from roost.site.collection.sync import create_collector, merge_log
from roost.tables import import_table
from roost.tables.collecting.collector import DEFAULT_MAX_ROWS, MIN_FIRST_READINGS
from roost.tables.collecting.declaration_file import save_declaration
from roost.tables.collecting.inbox import Delivery, Inbox
from roost.tables.collecting.sample_declaration import SampleDeclaration

from benchmarks.comparison import (
    WORKING_TREE,
    Checkout,
    alternating_medians,
    ratio_row,
    released_checkout,
)
from benchmarks.forwarding.run import broker, client
from benchmarks.report import EMPTY

METHOD: Final = (
    "A table has nine columns and 100,000 rows, the default limit, so each new row removes one. "
    "The collector's process receives 360 readings at QoS 1 from Mosquitto, with and without a "
    "declaration of samples. Each reading stands for a minute, and the benchmark triggers the "
    "appends at each version's default interval: every five readings, as after a collection's "
    "first hour, and every reading for f58996fd. The collector's writes are scaled to "
    "1,440 readings. The log is then merged once, as it is after a day. Bytes are `write_bytes` in "
    "`/proc/PID/io`, which includes the inbox and the status file but not the file system's "
    "journal. SQLite's shared-memory file is flushed after each reading, because Linux by default "
    "writes a changed page back after 30 s, and so at least once between readings a minute apart. "
    "The first two rows also include the session of a service that answers the readings, scaled "
    "from 48 of them, but not its output. In the row with five messages, four sensors and a label "
    "have a topic each, and each message is acknowledged before the next is sent. "
    "CPU time covers storing, checking and merging a day's readings, compared with a table of 30 "
    "rows, the fewest that create one; it is the median of three alternating runs."
)
READINGS: Final = 1440
SESSION_READINGS: Final = 48
SENT_READINGS: Final = 360
REPEATS: Final = 3
MB_BUDGET, CPU_BUDGET = 50.0, 1.5
_TIMEOUT_S: Final = 60.0
_RELEASED_INTERVAL_S: Final = 60.0
_DECLARED: Final = CollectionDeclaration(topic="pumps", label="state", max_rows=DEFAULT_MAX_ROWS)
_SAMPLES: Final = {
    "inputs": {
        f"sensor_{n}": {"topic": "pumps", "path": f"sensor_{n}", "type": "number"} for n in range(8)
    },
    "trigger": "pumps",
    "label": {"name": "state", "path": "state", "predict": "classes"},
}
_SEPARATE_SAMPLES: Final = {
    "inputs": {f"sensor_{n}": {"topic": f"pumps/{n}", "path": "value"} for n in range(4)},
    "trigger": "pumps/3",
    "time": "time",
    "label": {"name": "state", "topic": "pumps/state", "path": "value", "time": "time"},
}


class DailyWrites(NamedTuple):
    """The megabytes that the collector's process and one merge write in a day."""

    collector_mb: float
    merge_mb: float


def generate_readings(sensors: int = 8) -> Iterator[bytes]:
    """Yield readings with a number of sensors and a label."""
    rng = random.Random(0)
    for number in count():
        values = {f"sensor_{n}": round(rng.gauss(20, 5), 2) for n in range(sensors)}
        yield json.dumps(values | {"state": ("ok", "worn")[number % 2]}).encode()


def create_folder(stack: ExitStack) -> Path:
    """Create a temporary folder on disk. The system's may be in memory, which has no writes."""
    folder = tempfile.TemporaryDirectory(prefix=".roost-benchmark-", dir=Path.home())
    return Path(stack.enter_context(folder))


def create_collection(stack: ExitStack, rows: int, sensors: int = 8) -> CollectionFiles:
    """Declare a collection on a table of `rows` rows, with an inbox that has been in use."""
    files, readings = CollectionFiles(create_folder(stack) / "pumps"), generate_readings(sensors)
    collected = rows // 10 if rows == DEFAULT_MAX_ROWS else 0
    source = files.folder.with_name("rows.json")
    source.write_bytes(b"[%b]" % b",".join(islice(readings, rows - collected)))
    import_table(source, files.folder, "state")
    files.declaration.write_bytes(_DECLARED.to_file())
    os.utime(files.declaration, (time.time() - 86_400,) * 2)  # Its first hour is over.
    files.inbox.parent.mkdir()
    with closing(Inbox.open(files.inbox)) as inbox:
        inbox.add(Delivery(payload, os.urandom(32)) for payload in islice(readings, collected))
    merge_log(files.folder)
    return files


def written_mb(pid: int) -> float:
    """Return the megabytes that a process has sent to storage."""
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["write_bytes"]) / 1e6


def wait_until(condition: Callable[[], object]) -> None:
    """Poll until a condition holds."""
    deadline = time.monotonic() + _TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError("the collector does not respond")
        time.sleep(0.005)


class SteppedCollector:
    """A broker, a sensor and a collector's process that appends only on request."""

    def __init__(self, stack: ExitStack, files: CollectionFiles, checkout: Checkout) -> None:
        """Start the processes, which end with `stack`."""
        port = stack.enter_context(broker())
        broker_file = files.folder.with_name("local-broker.toml")
        broker_file.write_text(f'url = "mqtt://127.0.0.1:{port}"\n')
        self._control, theirs = socket.socketpair()
        self._control.settimeout(_TIMEOUT_S)
        script = Path(__file__).with_name("stepped_sidecar.py")
        with theirs:
            sidecar = subprocess.Popen(
                [sys.executable, script, str(theirs.fileno()), files.declaration, broker_file],
                stdin=subprocess.PIPE,
                env=checkout.environment(),
                pass_fds=[theirs.fileno()],
            )
        self.pid = stack.enter_context(sidecar).pid
        stack.enter_context(self._control)
        self._sensor = client("sensor", port, clean=True)
        self._sensor.loop_start()
        stack.callback(self._sensor.loop_stop)
        self._await_step()  # A collector appends once when it starts.
        wait_until(
            lambda: files.status.exists() and json.loads(files.status.read_bytes())["is_subscribed"]
        )

    def send(self, topic: str, payload: bytes) -> None:
        """Publish a message, and wait until the collector has acknowledged it."""
        self._sensor.publish(topic, payload, qos=1)
        self._await_step()

    def append(self) -> None:
        """End the collector's interval, and wait for its append."""
        self._control.sendall(b".")
        self._await_step()

    def _await_step(self) -> None:
        if not self._control.recv(1):
            raise RuntimeError("the collector has exited")


def measure_day(
    stack: ExitStack,
    files: CollectionFiles,
    readings: Iterator[dict[str, bytes]],
    checkout: Checkout = WORKING_TREE,
) -> DailyWrites:
    """Send readings, each as payloads by topic, to a new collector, and then merge its log."""

    def count_stored() -> int:
        with open_readonly(files.inbox) as database:
            return Inbox(database).counts()["stored"]

    interval_s = DEFAULT_INTERVAL_S if checkout == WORKING_TREE else _RELEASED_INTERVAL_S
    collector = SteppedCollector(stack, files, checkout)
    expected, before = count_stored() + SENT_READINGS, written_mb(collector.pid)
    for minute, messages in enumerate(islice(readings, SENT_READINGS)):
        if minute and 60 * minute % interval_s == 0:
            collector.append()
        for topic, payload in messages.items():
            collector.send(topic, payload)
        subprocess.run(["sync", f"{files.inbox}-shm"], check=True)
    collector.append()
    collector_mb = (written_mb(collector.pid) - before) * READINGS / SENT_READINGS
    if (stored := count_stored()) != expected:
        raise RuntimeError(f"the collector has stored {stored} readings instead of {expected}")
    before = written_mb(os.getpid())
    merge_log(files.folder)
    return DailyWrites(collector_mb, written_mb(os.getpid()) - before)


def generate_separate_messages() -> Iterator[dict[str, bytes]]:
    """Yield readings as the payloads of four sensors and a label, by topic."""
    for minute, reading in enumerate(generate_readings(4)):
        at = 1_800_000_000 + 60 * minute
        yield {
            f"pumps/{name.removeprefix('sensor_')}": json.dumps({"time": at, "value": v}).encode()
            for name, v in json.loads(reading).items()
        }


def measure_separate_writes(checkout: Checkout) -> DailyWrites:
    """Return the writes of a day if each reading arrives in five separate messages."""
    with ExitStack() as stack:
        files = create_collection(stack, DEFAULT_MAX_ROWS, sensors=4)
        save_declaration(files.folder, SampleDeclaration.from_json(_SEPARATE_SAMPLES))
        return measure_day(stack, files, generate_separate_messages(), checkout)


def measure_writes(*, has_samples: bool) -> DailyWrites:
    """Return the writes of a day if each reading arrives in one message."""
    with ExitStack() as stack:
        files = create_collection(stack, DEFAULT_MAX_ROWS)
        if has_samples:
            save_declaration(files.folder, SampleDeclaration.from_json(_SAMPLES))
        return measure_day(stack, files, ({"pumps": payload} for payload in generate_readings()))


def measure_session_writes(stack: ExitStack) -> float:
    """Return the megabytes that the session of a service writes in a day."""
    port = stack.enter_context(broker())
    sensor = client("sensor", port, clean=True)
    sensor.loop_start()
    stack.callback(sensor.loop_stop)
    settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{port}")
    session = LocalSession(create_folder(stack) / "serve.db", settings)
    stack.callback(session.close)
    with session.attach(TaskStream(topics=("$local/ask",), to="answers"), StreamStats()) as stdin:
        before = written_mb(os.getpid())
        for payload in islice(generate_readings(), SESSION_READINGS):
            sensor.publish("ask", payload, qos=1)
            os.read(stdin.read_end, 4096)
            stdin.record_output(1)
            time.sleep(0.3)
        return (written_mb(os.getpid()) - before) * READINGS / SESSION_READINGS


def measure_cpu_ms(rows: int) -> float:
    """Return the mean CPU time of an append during a day, including its share of the merges."""
    with ExitStack() as stack:
        files = create_collection(stack, rows)
        inbox = stack.enter_context(closing(Inbox.open(files.inbox)))
        collector, started = create_collector(files, _DECLARED, inbox), time.process_time()
        for payload in islice(generate_readings(), READINGS):
            inbox.add([Delivery(payload, os.urandom(32))])
            collector.append()
        collector.flush()
        return 1000 * (time.process_time() - started) / READINGS


def _row(name: str, value: float, unit: str) -> dict[str, Any]:
    row = {"row": name, "value": round(value, 2), "unit": unit, "met": True}
    return row | {"peer": EMPTY, "peer_value": None, "ratio": None, "budget": EMPTY}


def measure() -> list[dict[str, Any]]:
    """Return the benchmark's rows."""
    if sys.platform != "linux":
        raise RuntimeError("this benchmark needs Linux")
    # Byte counts do not depend on the load, so they are measured in parallel processes.
    with released_checkout() as release, ProcessPoolExecutor(4, get_context("spawn")) as pool:
        separate = pool.map(measure_separate_writes, (WORKING_TREE, release))
        declared, whole = (pool.submit(measure_writes, has_samples=has) for has in (True, False))
        with ExitStack() as stack:
            session_mb, rows = measure_session_writes(stack), []
        new_mb, old_mb = map(sum, separate)
    for name, writes in (("declared samples", declared), ("whole messages", whole)):
        total_mb = sum(writes.result()) + session_mb
        row = _row(f"writes in a day, {name}", total_mb, "MB")
        rows.append(row | {"budget": MB_BUDGET, "met": total_mb <= MB_BUDGET})
    row = ratio_row("writes in a day, five messages", "MB", new_mb, old_mb, None, release.name)
    rows.append(row | {"budget": MB_BUDGET, "met": new_mb <= MB_BUDGET})
    sizes = (DEFAULT_MAX_ROWS, MIN_FIRST_READINGS)
    full_ms, empty_ms = alternating_medians([partial(measure_cpu_ms, n) for n in sizes], REPEATS)
    ratio = round(full_ms / empty_ms, 3)
    return [
        *rows,
        _row("writes of one merge", whole.result().merge_mb, "MB"),
        _row("writes of a service's session", session_mb, "MB"),
        _row("CPU time of an append", full_ms, "ms")
        | {"peer": "a table of 30 rows, same run", "peer_value": round(empty_ms, 2)}
        | {"ratio": ratio, "budget": CPU_BUDGET, "met": ratio <= CPU_BUDGET},
    ]
