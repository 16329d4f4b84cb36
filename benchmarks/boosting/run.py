"""The CPU time that one more boosted tree costs a whole site."""

import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np
from roost.tables import import_table

from benchmarks.comparison import (
    WORKING_TREE,
    Checkout,
    alternating_medians,
    command_cpu_s,
    ratio_row,
    released_checkout,
)
from benchmarks.large.deployment import Deployment
from benchmarks.simulation.run import LOOPBACK_ONLY
from benchmarks.tables.run import install

DEVICES, ROWS, COLUMNS = 3, 3_000, 18
FEW_TREES, MORE_TREES, XGBOOST_TREES = 2, 14, 102
TURNS: Final = 3
MAX_RATIO: Final = 0.3
XGBOOST: Final = "3.2.0"
METHOD: Final = (
    f"A regression with default settings on {DEVICES} devices with {ROWS:,} generated rows and "
    f"{COLUMNS} columns each. The cost of a tree is the difference between fits of {MORE_TREES} "
    f"and {FEW_TREES} trees, in CPU time of `roost up`, its broker, the proplets and their guests. "
    f"Values are medians of {TURNS} alternating turns, and both versions must produce the same "
    f"models. XGBoost's federated mode fits {XGBOOST_TREES} and {FEW_TREES} trees of the same "
    "depth with about as many bins. It has no masks, sandbox or crash recovery."
)


def write_tables(folder: Path) -> list[Path]:
    """Write one CSV file per device. The label `y` depends on products of the other columns."""
    header = ",".join([*(f"x{column}" for column in range(COLUMNS)), "y"])
    files = [folder / f"{device}.csv" for device in range(DEVICES)]
    for seed, file in enumerate(files):
        rng = np.random.default_rng(seed)
        x = rng.normal(size=(ROWS, COLUMNS)).round(4)
        y = (x[:, ::2] * (x[:, 1::2] > 0)).sum(axis=1) + rng.normal(size=ROWS)
        np.savetxt(file, np.c_[x, y], "%g", ",", header=header, comments="")
    return files


@contextmanager
def running_site(checkout: Checkout, folder: Path, tables: list[Path]) -> Iterator[Deployment]:
    """Run a version of Roost with one device per table, and let it compile its guests."""
    with Deployment(folder, tls=False, env=checkout.environment()) as site:
        for number, table in enumerate(tables, 1):
            import_table(table, site.device_folder(f"device-{number}") / "data/homes", "y")
            site.add_device()
        site.await_devices()
        fit_on_site(site, {}, 1)
        yield site


def fit_on_site(site: Deployment, digests: dict[int, str], trees: int) -> float:
    """Return the site's CPU seconds for a fit, whose model must match the one in `digests`."""
    before_s = site.cpu_s()
    options = "--dataset", "homes", "--arch", "trees", "--set", f"trees={trees}"
    events = site.roost("experiment", "start", *options)
    outcome = next(event for event in events if event.get("fit") and event.get("model_digest"))
    assert outcome["fit"]["trees"] == trees, outcome
    digest = outcome["model_digest"]
    assert digests.setdefault(trees, digest) == digest, f"the models of {trees} trees differ"
    return site.cpu_s() - before_s


def fit_with_xgboost(packages: Path, tables: list[Path], trees: int) -> float:
    """Return the CPU seconds of a fit. Its server listens on all interfaces, so it gets none."""
    script = Path(__file__).with_name("in_xgboost.py")
    command = [*LOOPBACK_ONLY, "env", f"PYTHONPATH={packages}", sys.executable, script]
    return command_cpu_s([*command, str(trees), *tables])


def cost_per_tree(fit: Callable[[int], float], trees: int) -> float:
    """Return the CPU seconds of each tree beyond the first few."""
    return (fit(trees) - fit(FEW_TREES)) / (trees - FEW_TREES)


def measure() -> list[dict[str, Any]]:
    """Return the rows of the results table."""
    with tempfile.TemporaryDirectory() as name, released_checkout() as release:
        folder, digests = Path(name), dict[int, str]()
        tables = write_tables(folder)
        packages = install(f"xgboost=={XGBOOST}", folder / "packages", "--no-deps")
        with (
            running_site(WORKING_TREE, folder / "current", tables) as current,
            running_site(release, folder / "released", tables) as released,
        ):
            systems = (
                partial(cost_per_tree, partial(fit_on_site, current, digests), MORE_TREES),
                partial(cost_per_tree, partial(fit_on_site, released, digests), MORE_TREES),
                partial(cost_per_tree, partial(fit_with_xgboost, packages, tables), XGBOOST_TREES),
            )
            value, baseline, xgboost = alternating_medians(systems, TURNS)
    row = f"CPU per tree, whole site, {DEVICES} × {ROWS:,} rows"
    return [
        ratio_row(row, "s", value, baseline, MAX_RATIO, release.name),
        ratio_row(row, "s", value, xgboost, None, f"XGBoost {XGBOOST}, federated, unmasked"),
    ]


if __name__ == "__main__":
    for result_row in measure():
        print(result_row)
