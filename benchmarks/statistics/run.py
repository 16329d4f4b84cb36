"""`roost stats describe` on five devices, compared with pandas on the pooled file.

    uv run python -m benchmarks.statistics.run [ROWS_PER_DEVICE]

Roost's CPU time covers every process: the command, the broker, the services and the devices, with
all passes and their secure sums. The first run also compiles the guest on each device. Importing
the tables is not counted. pandas reads the pooled CSV file and describes it. The devices hold the
same rows, with 19 numeric columns and one of classes.
"""

import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from roost.tables import import_table

from benchmarks.comparison import descendants_cpu_s
from benchmarks.large.deployment import Deployment, roost
from benchmarks.large.usage import UsageMonitor
from benchmarks.tables.run import install, make_table, run

METHOD: Final = (
    "`roost stats describe`, with quartiles, on five devices with 20 columns each: CPU time of all "
    "processes, compared with pandas reading and describing the pooled file."
)
DEVICES, COLUMNS = 5, 20
REPEATS: Final = 2
MAX_MEMORY_GROWTH: Final = 1.1
PANDAS: Final = """
sys.path.append(sys.argv[2])
import pandas
pandas.read_csv(sys.argv[1]).describe()
"""


def usage(action: Callable[[], object]) -> tuple[float, float]:
    """Return an action's CPU seconds, and the peak MB of a device's largest process."""
    with UsageMonitor(discovery_interval_s=0.05) as monitor:
        before = descendants_cpu_s()
        action()
        seconds = descendants_cpu_s() - before
    return seconds, monitor.peak_mb["proplet"]


def start_devices(site: Deployment, sizes: dict[str, int]) -> None:
    """Give every device a table of each size, under an owner's policy."""
    data = site.folder / "data"
    for mount, rows in sizes.items():
        make_table(site.folder / "table.csv", rows, COLUMNS)
        import_table(site.folder / "table.csv", data / mount, None)
        roost(
            "stats",
            "allow",
            "--dataset",
            mount,
            "--sum-of",
            DEVICES,
            "--file",
            data / "mounts.toml",
        )
    for number in range(1, DEVICES + 1):
        shutil.copytree(data, site.device_folder(f"device-{number}") / "data")
        site.add_device()
    site.await_devices()


def measure(rows: int = 1_000_000) -> list[dict[str, Any]]:
    """Run both sides, and return the rows of the results table."""
    sizes = {"large": rows, "small": rows // 10}
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        make_table(folder / "pooled.csv", DEVICES * rows, COLUMNS)
        pandas = install("pandas>=2.3", folder / "pandas")
        peer = min(run(PANDAS, folder / "pooled.csv", pandas)[0] for _ in range(REPEATS))
        (folder / "pooled.csv").unlink()
        with Deployment(folder / "site", tls=False) as site:
            start_devices(site, sizes)

            def describe(mount: str) -> None:
                (result,) = site.roost("stats", "describe", "--dataset", mount)
                column = result["tables"]["numeric"][0]
                assert column["count"] == DEVICES * sizes[mount], result
                assert column["50%"] is not None, result

            first, _ = usage(lambda: describe("large"))
            _, small_mb = usage(lambda: describe("small"))
            runs = [usage(lambda: describe("large")) for _ in range(REPEATS)]
    seconds, large_mb = min(s for s, _ in runs), max(mb for _, mb in runs)
    what, baseline = f"describing {DEVICES} × {rows:,} rows", "pandas, pooled file"
    return [
        _row(what, (seconds, peer), "CPU s", baseline, 1),
        _row(f"{what}, first run", (first, peer), "CPU s", baseline, 1),
        _row(
            f"a device's largest process, {rows:,} rows",
            (large_mb, small_mb),
            "MB",
            f"{sizes['small']:,} rows",
            MAX_MEMORY_GROWTH,
        ),
    ]


def _row(
    row: str, values: tuple[float, float], unit: str, peer: str, limit: float
) -> dict[str, Any]:
    value, peer_value = values
    return {
        "row": row,
        "value": value,
        "unit": unit,
        "peer": peer,
        "peer_value": peer_value,
        "ratio": value / peer_value,
        "budget": f"≤ {limit} ×",
        "met": value <= limit * peer_value,
    }


if __name__ == "__main__":
    for result_row in measure(*map(int, sys.argv[1:])):
        print(result_row)
