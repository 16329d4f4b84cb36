"""One imported table, dealt among several devices.

The file is read once and its samples are dealt, so all parts agree on what each column holds.
"""

import json
import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from roost.client.errors import UsageProblem

_DESCRIPTION: Final = "table.json"
_FEATURES: Final = ("x.npy", "features.npy")
_LABELS: Final = ("y.npy", "label.npy")


def deal_table(whole: Path, folders: Sequence[Path], seed: int = 0) -> list[int]:
    """Write the samples of an imported table into new folders, at random and equally many each.

    Returns:
        How many each got.

    Raises:
        UsageProblem: there are fewer samples than folders.
    """
    told = json.loads((whole / _DESCRIPTION).read_text(encoding="utf-8"))
    if told["rows"] < len(folders):
        raise UsageProblem(
            f"{len(folders)} devices cannot each get one of {told['rows']} rows: choose fewer"
        )
    files = [whole / name for name in (*_FEATURES, *_LABELS) if (whole / name).exists()]
    features, labels = (np.load(file, mmap_mode="r") for file in files)
    order = np.random.default_rng(seed).permutation(told["rows"])
    counts = []
    for at, folder in enumerate(folders):
        rows = np.sort(order[at :: len(folders)])
        x, y = features[rows], labels[rows]
        folder.mkdir(parents=True)
        for file, part in zip(files, (x, y), strict=True):
            np.save(folder / file.name, part)
        text = json.dumps(_described(told, x, y), ensure_ascii=False, indent=1, allow_nan=False)
        (folder / _DESCRIPTION).write_text(text, encoding="utf-8")
        counts.append(len(rows))
    return counts


def _described(told: Mapping[str, Any], x: NDArray[Any], y: NDArray[Any]) -> dict[str, Any]:
    """Return the description of a part: the whole's names and words, with its own sums."""
    inputs = [_counted(each, x[:, at]) for at, each in enumerate(told["inputs"])]
    return {**told, "rows": len(y), "inputs": inputs, "output": _counted(told["output"], y)}


def _counted(column: Mapping[str, Any], values: NDArray[Any]) -> dict[str, Any]:
    there = values[~np.isnan(values)].astype(np.float64)
    total = math.fsum(there)
    own = {
        "count": len(there),
        "missing": len(values) - len(there),
        "sum": total,
        "squares": float(there @ there),
        "spread": float(np.square(there - total / (len(there) or 1)).sum()),
    }
    return {name: own.get(name, value) for name, value in column.items()}
