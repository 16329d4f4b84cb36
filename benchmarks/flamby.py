"""Helpers for the sections on FLamby's tables: the hospitals, predictions and rows of results.

FLamby's scores are the means over its five seeds of the rows `Pooled Test` in `RESULTS_URL`.
"""

import csv
import json
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from benchmarks.large.deployment import START_TIMEOUT_S, Deployment

RESULTS_URL: Final = (
    "https://github.com/owkin/FLamby/tree/edacf54d5211520583b0133d55ac39b6fda8324b/flamby/results"
)
FLAMBY: Final = f"[FLamby]({RESULTS_URL})"
Records = Sequence[Mapping[str, str]]


def write_table(file: Path, records: Records) -> Path:
    """Write records as a CSV file, and return the file."""
    with file.open("w", newline="", encoding="utf-8") as out:
        table = csv.DictWriter(out, list(records[0]))
        table.writeheader()
        table.writerows(records)
    return file


def read_table(file: Path) -> list[dict[str, str]]:
    """Return the records of a CSV file."""
    with file.open(newline="", encoding="utf-8") as lines:
        return list(csv.DictReader(lines))


@contextmanager
def hospitals(
    folder: Path, dataset: str, label: str, tables: Sequence[Records]
) -> Iterator[Deployment]:
    """Run a site with one device per table, until the block ends."""
    with Deployment(folder, "--proplets", str(len(tables)), tls=False) as site:
        for number, records in enumerate(tables, 1):
            file = write_table(folder / f"hospital-{number}.csv", records)
            options = ("--dataset", dataset, "--label", label, "--on", f"proplet-{number}")
            site.roost("data", "import", file, *options)
        deadline = time.monotonic() + START_TIMEOUT_S
        while not _have_dataset(site, dataset, len(tables)):
            assert time.monotonic() < deadline, f"timed out waiting for {dataset} on every device"
            time.sleep(0.5)
        yield site


def _have_dataset(site: Deployment, dataset: str, count: int) -> bool:
    devices = site.roost("device", "list")
    return sum(f'"{dataset}"' in json.dumps(device) for device in devices) >= count


def predict(site: Deployment, model: str, records: Records, output: str) -> list[str]:
    """Return the predictions of `roost model predict` for records that no device has."""
    file, result = write_table(site.folder / "test.csv", records), site.folder / f"{model}.csv"
    site.roost("model", "predict", file, "--model", model, "-o", result)
    return [record[f"predicted {output}"] for record in read_table(result)]


def row(
    name: str, value: float, unit: str, peer: str, other: float, *, margin: float | None = None
) -> dict[str, Any]:
    """Return a row whose value may be `margin` below its baseline; None sets no target."""
    least = None if margin is None else other - margin
    return {
        "row": name,
        "value": value,
        "unit": unit,
        "peer": peer,
        "peer_value": other,
        "ratio": value / other,
        "budget": "–" if least is None else f"≥ {least:.3g} {unit}".rstrip(),
        "met": least is None or value >= least,
    }
