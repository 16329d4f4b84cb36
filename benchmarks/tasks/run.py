"""Thousands of tasks on simulated proplets, a tenth of which are killed and restarted.

    uv run python -m benchmarks tasks

The broker and manager are real processes. Each proplet has its own MQTT session and runs the real
core (see device.py), with timers instead of guests. The retained states and the proplets' reports
are audited for lost and duplicated tasks. The baseline is a paho loop that exchanges the same
messages without storing or validating anything.
"""

import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.topics import LAUNCH, WORKLOADS_STATE

from benchmarks.rounds.run import await_topics
from benchmarks.scale.run import Stage, stage
from benchmarks.tasks.audit import Audit, Verdict
from benchmarks.tasks.device import ROOMS, TELEMETRY_S, name
from benchmarks.tasks.round_cpu import measure_round_cpu

METHOD: Final = (
    "Task throughput: the manager's CPU time per task, excluding telemetry, and its memory. Ten "
    "tasks per proplet are launched at once: 20% for a named proplet, 60% by label and 20% for "
    "any proplet. Guests take up to 0.5 s, and each simulated proplet runs two concurrently. "
    "Halfway through, 10% of the proplets go offline for up to 10 s. The last row is the CPU time "
    "of a round in a whole `roost up` site with real proplets, without the guest processes. The "
    "working tree and the release alternate in seven turns of 20 rounds."
)
COUNTS: Final = (100, 300, 1_000)
TASKS_EACH: Final = 10
GUEST_S: Final = 0.5
OFFLINE_S: Final = 10.0
DEADLINE_S: Final = 1800.0
GROWTH: Final = 1.3


@dataclass(frozen=True, slots=True)
class Measured:
    """The measurements of one run.

    Attributes:
        proplets: The number of proplets.
        tasks: The number of tasks launched.
        seconds: From the first launch to the last end.
        cpu_s: CPU seconds by process.
        idle: CPU seconds by process per second, with telemetry only.
        memory: The manager's peak resident bytes above idle.
        verdict: The audit result.
    """

    proplets: int
    tasks: int
    seconds: float
    cpu_s: dict[str, float]
    idle: dict[str, float]
    memory: int
    verdict: Verdict

    def cost_ms(self, process: str) -> float:
        """Return CPU milliseconds per task, excluding telemetry."""
        return (self.cpu_s[process] - self.idle[process] * self.seconds) / self.tasks * 1e3


def measure() -> list[dict[str, Any]]:
    """Return all rows; `SCALE=100,300` measures these counts only."""
    counts = [int(text) for text in os.environ.get("SCALE", "").split(",") if text] or COUNTS
    bare = run(counts[0], counts[0] * TASKS_EACH, manager="bare").cost_ms("bare")
    found = [run(count, count * TASKS_EACH) for count in counts]
    # Background load inflates CPU time, so measure the smallest fleet both before and after
    # the larger ones.
    few = [found[0], *(run(count, count * TASKS_EACH) for count in counts[:1] if counts[1:])]
    least = sum(result.cost_ms("manager") for result in few) / len(few)
    limit = f"≤ {GROWTH} × {least:.3g} ms ({counts[0]:,} proplets, measured first and last)"
    rows = [
        row
        for result in found
        for row in (cost_row(result, GROWTH * least, limit, bare), memory_row(result))
    ]
    return [*rows, measure_round_cpu()]


def cost_row(found: Measured, most: float, limit: str, bare: float) -> dict[str, Any]:
    """Return the row of the manager's CPU time."""
    verdict, cost = found.verdict, found.cost_ms("manager")
    others = ", ".join(f"{each} {spent:.0f}" for each, spent in found.cpu_s.items())
    return {
        "row": f"{found.proplets:,} proplets, {found.tasks:,} tasks: lost {len(verdict.lost)}, "
        f"succeeded twice {len(verdict.doubled)}, ran again {len(verdict.again)}; "
        f"{found.seconds:.0f} s total; CPU s: {others}; manager's telemetry load "
        f"{found.idle['manager']:.1%} of a core",
        "value": cost,
        "unit": "CPU ms per task",
        "peer": "bare paho loop, same messages",
        "peer_value": bare,
        "ratio": cost / bare,
        "budget": f"none lost or duplicated; {limit}",
        "met": verdict.clean and cost <= most,
    }


def memory_row(found: Measured) -> dict[str, Any]:
    """Return the row of the manager's memory."""
    return {
        "row": f"{found.proplets:,} proplets: manager's peak memory over idle",
        "value": found.memory / 1e6,
        "unit": "MB",
        "peer": "–",
        "peer_value": None,
        "ratio": None,
        "budget": "–",
        "met": True,
    }


def run(
    proplets: int,
    tasks: int,
    *,
    manager: str = "manager",
    guest_s: float = GUEST_S,
    away_s: float = OFFLINE_S,
    idle_s: float = TELEMETRY_S,
) -> Measured:
    """Launch tasks, kill a tenth of the proplets halfway through, and audit the results.

    Args:
        proplets: The number of proplets.
        tasks: The number of tasks.
        manager: ``bare`` runs the baseline loop instead, without kills.
        guest_s: A guest's maximum run time, in seconds.
        away_s: A killed proplet's maximum downtime, in seconds.
        idle_s: The seconds to sample idle CPU use before the first launch.
    """
    is_bare = manager == "bare"
    with (
        tempfile.TemporaryDirectory() as folder,
        stage(Path(folder), () if is_bare else ("manager",)) as deployment,
        _process(deployment, "bare") if is_bare else _nothing(),
        _process(deployment, "fleet", str(proplets), str(guest_s)) as fleet,
    ):
        audit = Audit(deployment.url)
        session = Session(BrokerSettings(broker=deployment.url), "launcher", rng=random.Random(1))
        session.start()
        session.wait_connected(30)
        await_topics(session, [WORKLOADS_STATE.template])
        audit.wait_online(proplets, DEADLINE_S)
        idle = deployment.settle(manager)
        before, load = _sample_cpu(deployment, idle_s)
        begin = time.perf_counter()
        requests = list(_requests(proplets, tasks))
        for request in requests:
            session.publish(Publish(LAUNCH.template, request.encode()))
        audit.wait_ended(tasks // 2, DEADLINE_S)
        if not is_bare:
            _ask(fleet, f"kill {proplets // 10} {away_s}")
        audit.wait_ended(tasks, DEADLINE_S)
        seconds = time.perf_counter() - begin
        cpu_s = {service: deployment.cpu_s(service) - before[service] for service in before}
        memory = deployment.peak(manager) - idle
        verdict = audit.judge(request.task_id for request in requests)
        session.stop()
        audit.stop()
    return Measured(proplets, tasks, seconds, cpu_s, load, memory, verdict)


def _sample_cpu(deployment: Stage, for_s: float) -> tuple[dict[str, float], dict[str, float]]:
    """Return each process's total CPU seconds, and its CPU load over `for_s` seconds."""
    before, begin = (
        {service: deployment.cpu_s(service) for service in deployment.pids},
        time.perf_counter(),
    )
    time.sleep(for_s)
    now, took = (
        {service: deployment.cpu_s(service) for service in deployment.pids},
        time.perf_counter() - begin,
    )
    return now, {service: (now[service] - before[service]) / took for service in now}


def _requests(proplets: int, tasks: int) -> Iterator[TaskRequest]:
    rng = random.Random(1)
    for number in range(tasks):
        where: dict[str, Any] = {"selector": {"room": f"room-{rng.randrange(ROOMS)}"}}
        if number % 5 == 0:
            where = {"proplet": name(rng.randrange(proplets))}
        elif number % 5 == 1:
            where = {}
        yield TaskRequest(
            task_id=f"t-{number:05d}", image="file:guest.wasm", deadline_s=DEADLINE_S, **where
        )


def _ask(fleet: "subprocess.Popen[str]", command: str) -> int:
    assert fleet.stdin is not None
    assert fleet.stdout is not None
    fleet.stdin.write(command + "\n")
    fleet.stdin.flush()
    return int(fleet.stdout.readline())


@contextmanager
def _nothing() -> Iterator[None]:
    yield None


@contextmanager
def _process(deployment: Stage, module: str, *given: str) -> Iterator["subprocess.Popen[str]"]:
    """Run a module of this benchmark as a subprocess."""
    process = subprocess.Popen(
        [sys.executable, "-m", f"benchmarks.tasks.{module}", deployment.url, *given],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    deployment.pids[module] = process.pid
    try:
        yield process
    finally:
        process.kill()
        process.wait(30)


if __name__ == "__main__":
    # Used by a test. Arguments: proplets, tasks, maximum guest seconds, maximum downtime.
    guest_s, away_s = map(float, sys.argv[3:])
    found = run(int(sys.argv[1]), int(sys.argv[2]), guest_s=guest_s, away_s=away_s, idle_s=0.0)
    print(json.dumps(asdict(found.verdict)), flush=True)
