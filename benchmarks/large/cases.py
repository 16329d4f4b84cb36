"""Options, the case runner and result rows, shared by the large-model benchmarks."""

import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.large.usage import UsageMonitor

SERVICE_MB, BROKER_MB = 300, 200

Row = dict[str, Any]
Case = Callable[[Path], list[Row]]


@dataclass(frozen=True)
class Options:
    """Overrides for a trial run. None selects the benchmark's own value.

    Attributes:
        millions: The synthetic model's size, in millions of parameters.
        rounds: The number of rounds.
        outage_s: The length of a network outage in seconds.
        only: The names of the cases to run.
    """

    millions: int | None = None
    rounds: int | None = None
    outage_s: float | None = None
    only: Sequence[str] | None = None


def run_cases(cases: Mapping[str, Case], options: Options) -> list[Row]:
    """Run each selected case in a temporary folder. A failure yields a row without a figure."""
    if unknown := set(options.only or ()) - set(cases):
        sys.exit(f"unknown case: {', '.join(sorted(unknown))}; choose from {', '.join(cases)}")
    rows = []
    for name in options.only or cases:
        start = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="roost-bench-") as folder:
            try:
                new_rows = cases[name](Path(folder))
            except Exception:  # noqa: BLE001 - reported, and the other cases still run
                traceback.print_exc()
                new_rows = [{**row(name, "failed"), "budget": "completes", "met": False}]
        print(f"  {name} took {time.monotonic() - start:.0f} s", flush=True)
        for result in new_rows:
            if not result["met"]:
                print(f"    missed: {result['row']}: {result['value']}", flush=True)
        rows += new_rows
    return rows


def row(
    name: str,
    value: float | str,
    unit: str = "",
    baseline: tuple[str, float] | None = None,
    *,
    at_most: float | None = None,
    at_least: float | None = None,
    max_ratio: float | None = None,
) -> Row:
    """Return a result row, with an optional named baseline and at most one target."""
    peer, peer_value = baseline or ("–", None)
    ratio = None if peer_value is None else value / peer_value
    budget, met = "–", True
    if at_most is not None:
        budget, met = f"≤ {at_most:,.0f} {unit}", value <= at_most
    elif at_least is not None:
        budget, met = f"≥ {at_least:,.0f} {unit}", value >= at_least
    elif max_ratio is not None:
        budget, met = f"≤ {max_ratio:g} ×", ratio <= max_ratio
    result = {"row": name, "value": value, "unit": unit, "peer": peer, "peer_value": peer_value}
    return {**result, "ratio": ratio, "budget": budget, "met": met}


def memory_rows(name: str, usage: UsageMonitor) -> list[Row]:
    """Return the peak memory of the services and commands, and of the broker."""
    peaks = dict(sorted(usage.peak_mb.items(), key=lambda item: -item[1]))
    broker = peaks.pop("broker")
    peaks.pop("script", None)
    details = ", ".join(f"{role} {used:.0f}" for role, used in peaks.items())
    return [
        row(f"{name}: largest process ({details})", max(peaks.values()), "MB", at_most=SERVICE_MB),
        row(f"{name}: broker", broker, "MB", at_most=BROKER_MB),
    ]
