"""Joules of a run and the GPU of a device, from a `/sys` and a `/dev` that the test writes."""

import os
from collections.abc import Callable
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest
from roost.proplet.adapters.device_info import detect_resources
from roost.proplet.adapters.energy import TaskEnergyMeter
from roost.proplet.file_names import RULES_FILE_NAME
from roost.proplet.guest import GuestOutcome, ModuleCache
from roost.protocol.task.report import Usage

from tests.proplet import guests
from tests.support.platforms import linux_only

from .test_executor import ExecutorHarness

TICKS = os.sysconf("SC_CLK_TCK")


def put(folder: Path, **files: object) -> None:
    """Write small files, each at once."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / "new").write_text(f"{text}\n")
        (folder / "new").replace(folder / name)


def zone(root: Path, which: str, name: str, joules: int) -> None:
    """Set a counter that begins anew at 1000 J."""
    folder = root / "sys/class/powercap" / which
    put(folder, name=name, energy_uj=joules * 10**6, max_energy_range_uj=10**9)


def battery(root: Path, name: str = "BAT0", **files: object) -> None:
    """Let a battery discharge, unless it is told otherwise."""
    usual = {"type": "Battery", "status": "Discharging"}
    put(root / "sys/class/power_supply" / name, **{**usual, **files})


def measured(root: Path, during: Callable[[], None], busy_s: int = 2) -> tuple[object, object]:
    """Return joules and meter of a run of 10 s, 2 of them on a processor."""

    def run() -> GuestOutcome:
        during()
        put(root / "proc", stat=f"cpu  {(5 + busy_s) * TICKS} 0 0 9999 9 0 0 0")
        return GuestOutcome(None, usage=Usage(cpu_s=2.0))

    put(root / "proc", stat=f"cpu  {5 * TICKS} 0 0 100 0 0 0 0")
    usage = TaskEnergyMeter(root, count(step=10).__next__, period_s=3600).measure(run).usage
    return usage.joules, usage.meter


@pytest.mark.parametrize(("busy_s", "joules"), [(2, 80), (8, 20), (0, 80)])
def test_run_is_attributed_its_cpu_share_of_package_energy(
    tmp_path: Path, busy_s: int, joules: int
) -> None:
    """Counter wraparound is handled, and overlapping zones are not counted twice (TASK-230)."""
    zones = {
        "intel-rapl:0": ("package-0", 100, 150),
        "intel-rapl:1": ("package-1", 990, 20),
        "intel-rapl:0:0": ("core", 0, 40),
        "intel-rapl:2": ("psys", 0, 200),
        "intel-rapl-mmio:0": ("package-0", 100, 150),
    }

    def counters(at: int) -> None:
        for which, (name, *values) in zones.items():
            zone(tmp_path, which, name, values[at])

    counters(0)
    assert measured(tmp_path, lambda: counters(1), busy_s) == (joules, "powercap")


def test_battery_energy_sums_system_batteries_and_ignores_peripherals(tmp_path: Path) -> None:
    """TASK-230."""
    zone(tmp_path, "intel-rapl:0", "package-0", 0)
    battery(tmp_path, power_now=4_000_000)
    battery(tmp_path, "BAT1", current_now=-500_000, voltage_now=4_000_000)
    battery(tmp_path, "mouse", scope="Device", power_now=10**9)
    assert measured(tmp_path, lambda: battery(tmp_path, power_now=8_000_000)) == (80, "battery")


@pytest.mark.parametrize(
    ("before", "during"),
    [
        (lambda _: None, lambda _: None),
        (lambda r: battery(r, power_now=10**6), lambda r: battery(r, status="Charging")),
        (lambda r: battery(r, power_now="N/A"), lambda _: None),
        (lambda r: zone(r, "intel-rapl:0", "package-0", 7), lambda _: None),
        (lambda r: put(r / "sys/class/powercap/intel-rapl:0", name="package-0"), lambda _: None),
    ],
    ids=["no meter", "plugged in", "no number", "stands still", "not readable"],
)
def test_unmeasurable_energy_is_reported_as_none(
    tmp_path: Path, before: Callable[[Path], None], during: Callable[[Path], None]
) -> None:
    """TASK-230."""
    before(tmp_path)
    assert measured(tmp_path, lambda: during(tmp_path)) == (None, None)


@pytest.mark.parametrize("guarded", [False, True])
def test_task_reports_joules_unless_reading_guarded_data(
    tmp_path: Path, modules: ModuleCache, *, guarded: bool
) -> None:
    """Energy use could reveal information about the data (TASK-230)."""
    battery(tmp_path, power_now=3_000_000)
    bench = ExecutorHarness(tmp_path, modules)
    meter = TaskEnergyMeter(tmp_path, count(step=10).__next__, period_s=3600)
    bench.executor = replace(bench.executor, meter=meter)
    order = bench.run_effect(guests.prints("hi"), mounts=["attic"])
    if guarded:
        (bench.data / RULES_FILE_NAME).write_text(
            '[[allow]]\nmount = "attic"\nimages = ["*"]\ntopics = ["#"]\n'
        )
    outcome = bench.outcome(order)
    assert outcome.reason is None
    assert outcome.usage is not None
    assert outcome.usage.joules == (None if guarded else 30)


@pytest.mark.parametrize(
    ("file", "found"), [("nvidia0", True), ("kfd", True), ("nvidiactl", None), ("dri", None)]
)
@linux_only
def test_gpu_is_detected_only_from_compute_device_nodes(
    tmp_path: Path, file: str, found: object
) -> None:
    """TASK-168."""
    put(tmp_path / "dev", **{file: ""})
    assert detect_resources(tmp_path).gpu is found
