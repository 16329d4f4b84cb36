"""Dashboard latency on a large site, compared with a site that fits on one screen.

    uv run python benchmarks/dashboard/run.py

Each site is a set of retained messages on its own mosquitto. The dashboard's API requests are timed
over HTTP; then Chromium, if installed, loads the page.
"""

import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import httpx
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all
from roost.protocol.round import topics as learning
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.task import topics as tasks
from roost.protocol.task.presence import Presence, PresenceStatus, Resources, Telemetry
from roost.wire.message import Message

from benchmarks.comparison import alternating_medians
from benchmarks.forwarding.run import broker
from benchmarks.rounds.run import free_port
from tests.system.browser.webdriver import LARGE, missing_requirement, running

METHOD: Final = (
    "Dashboard latency with 1,000 devices and 10,000 rounds. The baseline is a small site of 24 "
    "devices and 500 rounds, the most that the dashboard shows at once. Request times are "
    "medians of 50."
)
EXPERIMENT: Final = "digits"
REPEATS: Final = 50
PAGES: Final = 7
DEADLINE_S: Final = 120.0
SHOWN: Final = """
document.querySelector("#devices li") && document.querySelector(".chart path") && performance.now()
"""


class Size(NamedTuple):
    """The size of a site."""

    devices: int
    rounds: int


FEW: Final = Size(24, 500)
MANY: Final = Size(1_000, 10_000)
REQUESTS: Final = (
    ("device list", "proplets?limit=24", 3.0),
    ("round list", "rounds?limit=25", 3.0),
    ("500-point curve", f"experiments/{EXPERIMENT}/curve?points=500", 20.0),
    ("experiment list", "experiments?limit=50", 20.0),
    ("search", "search?q=board-7&limit=50", 40.0),
    ("device history", "proplets/board-7/history", 20.0),
    ("current activity", "now", 20.0),
)
"""Each request's label and path, and its maximum slowdown on the large site."""


def retained_messages(size: Size) -> Iterator[Publish]:
    """Yield the retained messages of a site."""

    def publish(topic: str, message: Message) -> Publish:
        return Publish(topic, message.encode(), retain=True)

    for n in range(size.devices):
        name = f"board-{n}"
        presence = Presence(
            proplet_id=name, status=PresenceStatus.ONLINE, boot_id="b", mounts=("train",),
            labels={"hall": str(n % 9)}, resources=Resources(cpus=4, memory_mb=2000, arch="arm"),
        )  # fmt: skip
        yield publish(tasks.PRESENCE.format(proplet_id=name), presence)
        yield publish(tasks.TELEMETRY.format(proplet_id=name), Telemetry(load=1.0, battery=80.0))
    draw = random.Random(1)
    for n in range(1, size.rounds + 1):
        id_ = f"{EXPERIMENT}:{n:04d}"
        outcome = RoundComplete(
            round_id=id_, outcome=RoundStatus.COMPLETED, updates=10, duration_s=1.0,
            base_model=f"fl/models/digits_v{n - 1}", model_topic=f"fl/models/digits_v{n}",
            verdicts={f"board-{index}": "accepted" for index in range(10)},
            metrics={"accuracy": draw.random()}, base_evaluation={"accuracy": draw.random()},
        )  # fmt: skip
        yield publish(learning.ROUND_COMPLETE.format(round_id=id_), outcome)
    state = ExperimentState(
        experiment_id=EXPERIMENT, state=ExperimentStatus.COMPLETED, rounds=size.rounds,
        rounds_completed=size.rounds,
    )  # fmt: skip
    yield publish(learning.EXPERIMENT_STATE.format(experiment_id=EXPERIMENT), state)


@contextmanager
def dashboard(size: Size) -> Iterator[str]:
    """Run a dashboard for a site of this size, and yield its address."""
    with broker() as port, tempfile.TemporaryDirectory() as folder:
        url = f"mqtt://127.0.0.1:{port}"
        session = Session(BrokerSettings(broker=url), "operator", rng=random.Random(1), clean=True)
        session.start()
        session.wait_connected(DEADLINE_S)
        publish_all(session, list(retained_messages(size)), DEADLINE_S)
        session.stop()
        address = f"http://127.0.0.1:{(own := free_port())}"
        settings = {
            "ROOST_BROKER": url,
            "ROOST_DASHBOARD_PORT": str(own),
            "ROOST_STATE_DIR": folder,
        }
        process = subprocess.Popen(
            [sys.executable, "-m", "roost.dashboard"],
            env={**os.environ, **settings},
            stderr=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
        )
        try:
            await_all(address, size)
            yield address
        finally:
            process.kill()
            process.wait()


def await_all(address: str, size: Size) -> None:
    """Wait until the dashboard has loaded all devices and rounds."""
    ends = time.monotonic() + DEADLINE_S
    while time.monotonic() < ends:
        time.sleep(0.1)
        try:
            counts = httpx.get(f"{address}/api/v1/now").json()["counts"]
        except httpx.HTTPError:
            continue
        if (counts["proplets"], counts["rounds"]) == size:
            return
    raise TimeoutError(f"timed out waiting for the dashboard to load {size}")


def time_request(addresses: Sequence[str], path: str) -> tuple[list[float], int]:
    """Return a request's median milliseconds at each site, and the last site's response size.

    Requests alternate between the sites, so background load affects them equally.
    """
    with httpx.Client(timeout=DEADLINE_S) as client:
        urls = [f"{address}/api/v1/{path}" for address in addresses]
        requests = [partial(timed, partial(client.get, url)) for url in urls]
        medians_s = alternating_medians(requests, REPEATS)
        size = len(client.get(urls[-1]).raise_for_status().content)
    return [median_s * 1000 for median_s in medians_s], size


def timed(do: Callable[[], object]) -> float:
    """Return the seconds that a call takes."""
    began = time.perf_counter()
    do()
    return time.perf_counter() - began


def load_page(addresses: Sequence[str]) -> tuple[list[float], list[float]]:
    """Return, for each site, the milliseconds until the page is rendered, and its DOM size."""
    times: dict[str, list[float]] = {address: [] for address in addresses}
    elements = {}
    with (
        tempfile.TemporaryDirectory() as folder,
        running("chromium", Path(folder), LARGE) as browser,
    ):
        for address in list(addresses) * PAGES:
            browser.open(address)
            times[address].append(browser.when(SHOWN))
            elements[address] = browser.run("return document.querySelectorAll('*').length")
    return [statistics.median(durations) for durations in times.values()], list(elements.values())


def row(what: str, unit: str, values: Sequence[float], most: float) -> dict[str, Any]:
    """Return a row: the large site relative to the small one."""
    few, many = values
    return {
        "row": what,
        "value": many,
        "unit": unit,
        "peer": "small site",
        "peer_value": few,
        "ratio": many / few,
        "budget": f"≤ {most:g} ×",
        "met": many <= most * few,
    }


def measure() -> list[dict[str, Any]]:
    """Send the same requests to both sites."""
    rows = []
    with dashboard(FEW) as few, dashboard(MANY) as many:
        for what, path, most in REQUESTS:
            times, size = time_request((few, many), path)
            rows.append(row(f"{what}, {size / 1000:.2g} KB", "ms", times, most))
        if missing_requirement("chromium") is None:
            times, elements = load_page((few, many))
            rows.append(row("page load, until the curve and devices appear", "ms", times, 2.0))
            rows.append(row("DOM elements", "", elements, 1.5))
    return rows


if __name__ == "__main__":
    for measured in measure():
        print(measured)
