"""Samples of a site's memory and disk use, and the verdict on their growth."""

import os
import statistics
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import combinations
from pathlib import Path
from typing import Final, NamedTuple

import psutil
from roost.chassis.storage.store import open_readonly
from roost.site.broker_config.mosquitto import detect_release

WARM_UP_TASKS: Final = 24_000
"""By then, the manager and both busy proplets have reached their limits on finished tasks."""
MIN_SAMPLES: Final = 6
MAX_BYTES_PER_TASK: Final = 200
AUDIT: Final = "disk: audit trail"
LOGS: Final = "disk: logs"
#: Files that are deleted only after more tasks or days than the test covers.
RETENTION: Final = {AUDIT: "grows for 400 days", LOGS: "rotated by size"}
LEAKING_BROKER: Final = "broker (Mosquitto before 2.0.16)"
#: Additional bytes per task, from costs that are known to be permanent.
_DOCUMENTED_GROWTH: Final = {
    f"memory: {LEAKING_BROKER}": 1500,  # 0.9 KB per deleted topic, and 1.5 topics per task
    "disk: manager": 250,  # 0.5 KB per permanent launch key, and two tasks per launch
}
_LOG_NAMES: Final = {"logs", "printed", "sent", "sent.before"}
_AUDIT_BYTES: Final = (
    "SELECT coalesce(sum(pgsize), 0) FROM dbstat "
    "WHERE name IN (SELECT name FROM sqlite_master WHERE tbl_name LIKE 'audit%')"
)


class Sample(NamedTuple):
    """The bytes in use, by resource, after a number of tasks."""

    tasks: int
    usage: Mapping[str, int]


def take_sample(tasks: int, state: Path, pids: Mapping[str, int]) -> Sample:
    """Measure a running site. Raises `psutil.NoSuchProcess` if a service has crashed."""
    usage: Counter[str] = Counter()
    for name, pid in pids.items():
        process = psutil.Process(pid)
        label = LEAKING_BROKER if _is_leaking_mosquitto(process) else name
        usage[f"memory: {label}"] = _anonymous_bytes(process)
        for child in process.children(recursive=True) if name.startswith("proplet") else ():
            with suppress(psutil.NoSuchProcess):
                usage[f"memory: {name} workers"] += _anonymous_bytes(child)
    for folder, subfolders, files in os.walk(state):
        for name in (*subfolders, *files):
            path = Path(folder, name)
            resource = _disk_resource(path.relative_to(state).parts, pids)
            with suppress(FileNotFoundError):
                usage[resource] += path.lstat().st_blocks * 512
            if name == "state.sqlite":
                with open_readonly(path) as database:
                    (audit_bytes,) = database.execute(_AUDIT_BYTES).fetchone()
                usage[AUDIT] += audit_bytes
                usage[resource] -= audit_bytes
    return Sample(tasks, usage)


def _is_leaking_mosquitto(process: psutil.Process) -> bool:
    return process.name() == "mosquitto" and detect_release(process.exe()).version < (2, 0, 16)


def _anonymous_bytes(process: psutil.Process) -> int:
    memory = process.memory_info()
    return memory.rss - memory.shared


def _disk_resource(parts: Sequence[str], services: Mapping[str, int]) -> str:
    if _LOG_NAMES.intersection(parts):
        return LOGS
    return "disk: " + next((part for part in parts if part in services), "other")


def growth_per_task(samples: Sequence[Sample], resource: str) -> float | None:
    """Return the median slope after the warm-up in bytes per task; None with too few samples."""
    steady = [sample for sample in samples if sample.tasks >= WARM_UP_TASKS]
    if len(steady) < MIN_SAMPLES:
        return None
    return statistics.median(
        (last.usage.get(resource, 0) - first.usage.get(resource, 0)) / (last.tasks - first.tasks)
        for first, last in combinations(steady, 2)
    )


def find_problems(samples: Sequence[Sample]) -> list[str]:
    """Return the reasons why the samples do not show that growth is below its limits."""
    problems = []
    for resource in samples[-1].usage:
        growth = growth_per_task(samples, resource)
        if growth is None:
            return [f"a verdict needs {MIN_SAMPLES} samples from {WARM_UP_TASKS:,} tasks on"]
        limit = MAX_BYTES_PER_TASK + _DOCUMENTED_GROWTH.get(resource, 0)
        if growth > limit and resource not in RETENTION:
            problems.append(f"{resource} still grows by {growth:,.0f} bytes per task")
    return problems


def format_table(samples: Sequence[Sample]) -> str:
    """Return each resource's use and verdict as Markdown."""
    shown = [s for s in samples if s.tasks % 12_000 == 0 or s in (samples[0], samples[-1])]
    header = ["MB after tasks", *(f"{s.tasks:,}" for s in shown), "Bytes per task", "Verdict"]
    rows = [header, ["---"] * len(header)]
    for resource in sorted(samples[-1].usage):
        sizes = [f"{sample.usage.get(resource, 0) / 1e6:.1f}" for sample in shown]
        if (growth := growth_per_task(samples, resource)) is None:
            rows.append([resource, *sizes, "", "too few tasks"])
            continue
        verdict = "below the limit" if growth <= MAX_BYTES_PER_TASK else "**grows**"
        rows.append([resource, *sizes, f"{round(growth):,}", RETENTION.get(resource, verdict)])
    legend = (
        f"Memory is anonymous resident memory. Growth is the median slope from {WARM_UP_TASKS:,} "
        f"tasks on, and its\nlimit is {MAX_BYTES_PER_TASK} bytes per task. Growth below the limit "
        "can still be linear: launch keys, round ids\nand replay records are stored permanently, "
        "and finished sums for 7 days.\n"
        "Memory that the services share counts for each of them.\n"
    )
    return "\n".join([legend, *(f"| {' | '.join(row)} |" for row in rows)])
