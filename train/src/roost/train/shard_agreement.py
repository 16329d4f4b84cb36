"""Detection of simulated devices that pass different data to `fl.shard`."""

import zlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
from roost.train.progress_output import warn

_SAMPLED_ROWS = 16
_MESSAGE = (
    "simulated devices pass different data to fl.shard, so their partitions may overlap each other "
    "and the test set. Seed whatever splits or shuffles it, as in `np.random.default_rng(0)`"
)


def warn_if_devices_disagree(data: object, file: Path, round_id: str) -> None:
    """Compare a checksum of the data with the one that the previous device left in a file."""
    with suppress(Exception):  # the folder may be read-only, and a dataset may raise anything
        record = f"{round_id} {_checksum(data):08x}\n"
        file.parent.mkdir(parents=True, exist_ok=True)
        previous = file.read_text(encoding="utf-8") if file.exists() else ""
        if not previous.startswith(f"{round_id} "):
            file.write_text(record, encoding="utf-8")
        elif previous != record:
            warn(_MESSAGE)


def _checksum(data: Any) -> int:
    """Return a checksum of a few rows. Datasets are not read, since they may augment randomly."""
    if isinstance(data, tuple | Mapping):
        parts = data.values() if isinstance(data, Mapping) else data
        return zlib.crc32(repr([*map(_checksum, parts)]).encode())
    if hasattr(data, "iloc"):
        data = data.index
    elif hasattr(data, "dataset") and hasattr(data, "indices"):
        data = data.indices
    elif hasattr(data, "tensors"):
        return _checksum(data.tensors)
    if not isinstance(data, list) and not hasattr(data, "dtype"):
        return len(data)
    rows = np.asarray(data[:: max(1, len(data) // _SAMPLED_ROWS)])
    return zlib.crc32(b"" if rows.dtype.hasobject else rows.tobytes(), len(data))
