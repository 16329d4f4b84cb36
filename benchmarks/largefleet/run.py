"""The cost of a large fleet of enrolled devices, compared with small ones.

    uv run python -m benchmarks largefleet

`python -m benchmarks.largefleet.run --help` lists the sizes, and prints without recording.
"""

import argparse
import json
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from typing import Any, Final

from benchmarks.largefleet.site import MeasuredSite, populated_site

METHOD: Final = (
    "A large enrolled fleet, on a prepared site (see the enrollment section). "
    "Mosquitto with Roost's ACL, the manager, the coordinator and the "
    "model server are real; the dashboard is not running. The devices are simulated in one "
    "process, with short presences and paced heartbeats. A tenth have their own TLS connection "
    "and user, and the others share one connection. Commands are timed as whole processes."
)
_SMALL_FLEET: Final = 100
_DEFAULT_QUEUE: Final = 1_000
_SETTLE_S: Final = 5.0

Row = dict[str, Any]


@dataclass(frozen=True)
class Sizes:
    """The benchmark's parameters. A fleet of 0 devices is skipped."""

    devices: int = 100_000
    per_round: int = 1_000
    default_queue_devices: int = 5_000
    idle_s: int = 120


def measure() -> list[Row]:
    """Return all rows at full size."""
    return list(rows(Sizes()))


def rows(sizes: Sizes) -> Iterator[Row]:
    """Yield each row as soon as it is measured."""
    if sizes.devices:
        yield from _large_fleet_rows(sizes)
    if sizes.default_queue_devices:
        yield from _default_queue_rows(sizes.default_queue_devices, sizes.per_round)


def _large_fleet_rows(sizes: Sizes) -> Iterator[Row]:
    size, fleet = sizes.per_round, _describe(sizes.devices)
    with populated_site(_SMALL_FLEET, _SMALL_FLEET // 10) as site:
        small = _time_commands(site)
    with populated_site(size, size // 10) as site:
        time.sleep(_SETTLE_S)
        alone_s, _ = site.sampled_round(size)
    with populated_site(sizes.devices, sizes.devices // 10) as site:
        time.sleep(_SETTLE_S)
        costs = site.idle_cost(sizes.idle_s)
        for index, (unit, limit) in enumerate((("cores", 0.5), ("GB", 2.0))):
            shares = ", ".join(f"{name} {cost[index]:.2f}" for name, cost in costs.items())
            total = sum(cost[index] for cost in costs.values())
            yield _row(f"idle, {fleet}: {shares}", total, unit, ("target", limit), 1)
        seconds, updates = site.sampled_round(size)
        title = f"round of {size:,} from {fleet}, lost {size - updates}"
        row = _row(title, seconds, "s", (_describe(size), alone_s), 1.5)
        yield row | {"met": row["met"] and updates == size}
        for title, seconds in _time_commands(site).items():
            yield _row(
                f"{title}, {fleet}", seconds, "s", (_describe(_SMALL_FLEET), small[title]), 2
            )


def _default_queue_rows(devices: int, size: int) -> Iterator[Row]:
    def exact(title: str, count: int, expected: int) -> Row:
        title = f"default queue, {_describe(devices)}: {title}"
        row = _row(title, count, "devices", ("expected", expected), 1)
        return row | {"budget": "exact", "met": count == expected}

    with populated_site(devices, devices // 10, _DEFAULT_QUEUE) as site:
        yield exact("listed", site.listed(), devices)
        for service in ("manager", "coordinator"):
            site.kill(service)
            site.start(service)
        yield exact("listed after a restart", site.listed(), devices)
        seconds, updates = site.sampled_round(size)
        yield exact(f"updates in the next round, which took {seconds:.0f} s", updates, size)


def _time_commands(site: MeasuredSite) -> dict[str, float]:
    page_s = min(site.command("device", "list", "--limit", "100")[0] for _ in range(3))
    site.command("model", "init", "--arch", "mlp", "--layers", "4,2", "--model", "small")
    start_s, _ = site.command(
        "experiment", "start", "--model", "small", "--per-round", "50", "--detach"
    )
    return {"first page of 100": page_s, "starting an experiment of 50 per round": start_s}


def _describe(devices: int) -> str:
    return f"{devices:,} devices ({devices // 10:,} TLS connections)"


def _row(title: str, value: float, unit: str, peer: tuple[str, float], limit: float) -> Row:
    ratio = value / peer[1]
    return {
        "row": title,
        "value": value,
        "unit": unit,
        "peer": peer[0],
        "peer_value": peer[1],
        "ratio": ratio,
        "budget": f"≤ {limit:g} ×",
        "met": ratio <= limit,
    }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=Sizes.__doc__)
    for option, default in asdict(Sizes()).items():
        parser.add_argument(f"--{option.replace('_', '-')}", type=int, default=default)
    for result in rows(Sizes(**vars(parser.parse_args()))):
        print(json.dumps(result, ensure_ascii=False), flush=True)
