"""Boosted trees: accuracy on public tables, and the duration and upload of a fit."""

import importlib
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

from benchmarks.tables.run import install
from benchmarks.trees import speed

METHOD: Final = (
    "Boosted trees with default settings. Scores are means over three splits of public tables "
    "that were not used to choose the defaults, with three sites of 55, 32 and 13% of the rows and "
    "different distributions. Those sites compute the guest's histograms in NumPy. Roost holds out "
    "a tenth of the rows for early stopping; LightGBM trains on all of them, with its defaults. "
    "The claims tables are divided by region, and LightGBM may also stop early on them. "
    "The timed fit runs on `roost up`, on generated rows, stops after 30 trees, and includes "
    "the command's start and the evaluation."
)


def measure() -> list[dict[str, Any]]:
    """Return the rows of the results table."""
    with tempfile.TemporaryDirectory() as folder:
        for name, version in (("lightgbm", "4.7.0"), ("rdata", "1.1.0")):
            sys.path.append(str(install(f"{name}=={version}", Path(folder, name))))
        scores: list[dict[str, Any]] = importlib.import_module(
            "benchmarks.trees.accuracy"
        ).measure()
    return [*scores, *speed.measure()]
