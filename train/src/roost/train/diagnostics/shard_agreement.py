"""Detection of simulated devices that pass different data to `fl.shard`, or never call it."""

import json
import zlib
from collections.abc import Iterable, Mapping, Sized
from contextlib import suppress
from numbers import Number
from pathlib import Path
from typing import Any

import numpy as np
from roost.train.output.progress_output import warn

UNPARTITIONED_VARIABLE = "ROOST_UNPARTITIONED"
"""Variable that a simulation sets if it found no partitioning in the script's own sources."""
UNPARTITIONED_MESSAGE = (
    "the script never calls `fl.shard` or `fl.partition`, so all simulated devices load the same "
    "data, and may test on each other's training rows. After loading the data, add "
    "`data = fl.shard(data)`"
)
_SAMPLED_ROWS = 16
_SAMPLED_CHARS = 256
_MESSAGE = (
    "simulated devices pass different data to fl.shard, so their partitions may overlap each other "
    "and the test set. Seed whatever splits or shuffles it, as in `np.random.default_rng(0)`"
)


def warn_if_devices_disagree(
    data: object, file: Path, round_id: str, first_settings: Mapping[str, Any] | None
) -> None:
    """Compare a checksum of the data with the one that the previous device left in a file.

    Args:
        data: The argument of ``fl.shard``.
        file: The record that the simulated devices share.
        round_id: The round's id. It is empty on the device that creates version 0, which then
            trains the first round without sharding again.
        first_settings: The hyperparameters if the task creates or trains version 0; otherwise None.
    """
    with suppress(Exception):  # the folder may be read-only, and a dataset may raise anything
        settings = json.dumps(first_settings, sort_keys=True, default=dict)
        creation, checksum = f"creation/{zlib.crc32(settings.encode())}", f"{_checksum(data):08x}"
        file.parent.mkdir(parents=True, exist_ok=True)
        previous = file.read_text(encoding="utf-8") if file.exists() else ""
        source, _, expected = previous.strip().partition(" ")
        if not round_id or source not in (round_id, creation):
            expected = checksum
        if expected != checksum:
            warn(_MESSAGE)
        if not round_id or source != round_id:
            file.write_text(f"{round_id or creation} {expected}\n", encoding="utf-8")


def _checksum(data: Any) -> int:
    """Return a checksum of a few rows. Datasets are not read, since they may augment randomly."""
    if isinstance(data, Path):
        return _checksum(data.name)  # each device may have its own temporary folder
    if isinstance(data, str | bytes):
        return zlib.crc32(repr(data[-_SAMPLED_CHARS:]).encode(), len(data))
    if isinstance(data, Number):
        return zlib.crc32(repr(data).encode())
    if hasattr(data, "dtype") and not hasattr(data, "iloc") and not hasattr(data, "tocsr"):
        rows = np.asarray(data[_sampled(len(data))] if data.ndim else data)
        values = _checksum(rows.tolist()) if rows.dtype.hasobject else zlib.crc32(rows.tobytes())
        return _checksum((*data.shape, values))
    return zlib.crc32(repr([*map(_checksum, _parts(data))]).encode())


def _parts(data: Any) -> Iterable[Any]:
    """Return the values that identify a container's samples and their order."""
    if isinstance(data, tuple | Mapping):
        return data.values() if isinstance(data, Mapping) else data
    if isinstance(data, list):
        return len(data), *data[_sampled(len(data))]
    if hasattr(data, "iloc"):
        return data.index, data.iloc[_sampled(len(data))].to_numpy()
    if hasattr(data, "tocsr"):
        return data.tocsr().indices, data.tocsr().data
    if hasattr(data, "dataset") and hasattr(data, "indices"):
        return (data.indices,)
    return getattr(data, "tensors", ()), len(data) if isinstance(data, Sized) else 0


def _sampled(length: int) -> slice:
    return slice(None, None, max(1, length // _SAMPLED_ROWS))
