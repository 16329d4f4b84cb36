"""IID and non-IID dataset partitioning, for simulating several devices on one machine."""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import numpy as np
from roost.train.datasets.people import People, Rows
from roost.train.errors import UsageError
from roost.train.output.progress_output import warn

Data = TypeVar("Data")

_SEED = 20170328
# The minimum number of samples per device, if there are enough for all.
_MIN_SAMPLES = 10
# A longer tuple probably holds samples, not datasets such as a training, validation and test text.
_MAX_TEXTS, _MAX_DATASETS = 3, 32
_recent_owners = deque[tuple[list[Any], Rows]](maxlen=4)


def parse_shard(text: str, device: str = "") -> tuple[int, int]:
    """Parse a shard specification into (partition number from 1, partition count).

    Args:
        text: ``2/4`` for the second of four partitions, or all device ids, such as ``a,b,c``.
        device: This device's id.

    Raises:
        UsageError: If the text has neither form, or does not list this device.
    """
    number, slash, total = text.partition("/")
    if slash and number.isdecimal() and total.isdecimal() and 1 <= int(number) <= int(total):
        return int(number), int(total)
    devices = text.split(",")
    if device and device in devices:
        return devices.index(device) + 1, len(devices)
    raise UsageError(
        f"ROOST_SHARD must be a partition such as 2/4 or a device list that includes {device!r}, "
        f"got {text!r}"
    )


def iid_partition(data: Data, number: int, total: int, seed: int | None = None) -> Data:
    """Return one of ``total`` IID partitions of about equal size.

    Samples are assigned randomly but identically for all data of the same length, so that images
    and their labels stay together. Text is split into consecutive pieces.

    Args:
        data: A PyTorch dataset, array, tensor, list, data frame, a tuple or dictionary of these,
            or text.
        number: The partition to return, starting at 1.
        total: The number of partitions.
        seed: The seed of the partitioning, or None for a fixed one.

    Raises:
        UsageError: If the data cannot be partitioned or is empty.
    """

    def take(dataset: Any, length: int) -> Any:
        _check_enough(length, total)
        if isinstance(dataset, str | bytes):
            return dataset[length * (number - 1) // total : length * number // total]
        order = _generator(seed).permutation(length)
        return _select(dataset, np.sort(order[number - 1 :: total]))

    return _map_datasets(data, take)  # type: ignore[no-any-return]


def dirichlet_partition(
    data: Data,
    labels: Any,
    alpha: float,
    number: int,
    total: int,
    earlier_labels: Any = None,
    seed: int | None = None,
) -> Data:
    """Return one of ``total`` non-IID partitions, which differ in size and class distribution.

    Each class is split in proportions drawn from a symmetric Dirichlet distribution (Hsu et al.
    2019, arXiv:1909.06335). The proportions are the same for all data with the same number of
    classes, so that a device's test data resembles its training data. Partitions with fewer
    than 10 samples are filled from the largest ones, as far as the data allows.

    Args:
        data: As for ``iid_partition``.
        labels: The class of each sample.
        alpha: The Dirichlet concentration; smaller is more non-IID.
        number: The partition to return, starting at 1.
        total: The number of partitions.
        earlier_labels: The labels of an earlier call. If ``labels`` only lacks some of their
            classes, the remaining classes have the same proportions as in that call.
        seed: The seed of the partitioning, or None for a fixed one.

    Raises:
        UsageError: If the data cannot be partitioned, is empty, or mismatches ``labels``.
    """
    if not alpha > 0:
        raise UsageError(
            f"alpha must be positive, got {alpha}. It is the Dirichlet concentration: smaller is "
            "more non-IID"
        )
    owners = dirichlet_owners(labels, alpha, total, earlier_labels, seed)
    _check_enough(len(owners), total)
    rows = np.flatnonzero(owners == number - 1)

    def take(dataset: Any, length: int) -> Any:
        if length != len(owners):
            raise UsageError(f"there are {length} samples and {len(owners)} labels")
        return _select(dataset, rows)

    return _map_datasets(data, take)  # type: ignore[no-any-return]


def dirichlet_owners(
    labels: Any, alpha: float, total: int, earlier_labels: Any = None, seed: int | None = None
) -> Rows:
    """Return each sample's zero-based partition. A simulation worker computes it only once."""
    key = [np.asarray(value) for value in (alpha, total, seed, labels, earlier_labels)]
    for known, owners in _recent_owners:
        if all(map(np.array_equal, known, key)):
            return owners
    owners = _compute_owners(labels, alpha, total, earlier_labels, seed)
    _recent_owners.append(([value.copy() for value in key], owners))
    return owners


def _compute_owners(
    labels: Any, alpha: float, total: int, earlier_labels: Any, seed: int | None
) -> Rows:
    classes = _class_indices(np.asarray(labels))
    if classes.ndim != 1:
        raise UsageError(f"labels must have one class per sample, got shape {np.shape(labels)}")
    if not len(classes):
        return classes
    if earlier_labels is not None:
        known = np.unique(np.asarray(earlier_labels)).tolist()
        index = {label: position for position, label in enumerate(known)}
        present = np.unique(np.asarray(labels)).tolist()
        if all(label in index for label in present):
            classes = np.array([index[label] for label in present], np.int64)[classes]
    return _assign_partitions(classes, alpha, total, seed)


def person_partition(
    data: Data,
    people: object,
    number: int,
    total: int,
    assigned: dict[str, int] | None = None,
    seed: int | None = None,
) -> Data:
    """Return one of ``total`` random partitions that have about equally many people.

    Args:
        data: As for ``iid_partition``.
        people: The person of each sample.
        number: The partition to return, starting at 1.
        total: The number of partitions.
        assigned: The zero-based partition of each person in earlier calls. New people are added.
        seed: The seed of the partitioning, or None for a fixed one.

    Raises:
        UsageError: If the data cannot be partitioned, has too few people, or mismatches ``people``.
    """
    groups = People(people)
    assigned = {} if assigned is None else assigned
    if len(groups) < total and not assigned:
        raise UsageError(f"cannot partition {len(groups)} people across {total} devices")
    names = groups.names()
    new = [name for name in names if name not in assigned]
    for position, index in enumerate(_generator(seed).permutation(len(new)).tolist()):
        assigned[new[index]] = position % total
    rows = groups.samples_of(np.flatnonzero([assigned[name] == number - 1 for name in names]))

    def take(dataset: Any, length: int) -> Any:
        if length != len(groups.of_sample):
            raise UsageError(f"there are {length} samples and {len(groups.of_sample)} person ids")
        return _select(dataset, rows)

    return _map_datasets(data, take)  # type: ignore[no-any-return]


def _generator(seed: int | None) -> np.random.Generator:
    """Return the partitioning's generator, which is unrelated to a script's with the same seed."""
    if seed is None:
        return np.random.default_rng(_SEED)
    if not isinstance(seed, int | np.integer) or seed < 0:
        raise UsageError(f"the seed of fl.shard must be a non-negative integer, got {seed!r}")
    return np.random.default_rng((_SEED, 1, seed))


def _class_indices(labels: Any) -> Rows:
    """Return the index of each label among the sorted distinct labels.

    Every simulated device repeats this, so labels that already are such indices are not sorted.
    """
    is_integer_vector = labels.dtype.kind in "iu" and labels.ndim == 1 and len(labels) > 0
    if is_integer_vector and labels.min() == 0 and int(labels.max()) < len(labels):
        indices: Rows = labels.astype(np.int64, copy=False)
        if np.bincount(indices.astype(np.intp, copy=False)).all():
            return indices
    return np.asarray(np.unique(labels, return_inverse=True)[1], np.int64)


def _assign_partitions(classes: Rows, alpha: float, total: int, seed: int | None = None) -> Rows:
    """Return the zero-based partition of each sample."""
    rng, owners = _generator(seed), np.empty(len(classes), dtype=np.int64)
    shares = rng.dirichlet(np.full(total, alpha), size=int(np.max(classes)) + 1)
    for number, share in enumerate(shares):
        rows = rng.permutation(np.flatnonzero(classes == number))
        cuts = (np.cumsum(share)[:-1] * len(rows)).round().astype(np.int64)
        counts = np.diff(cuts.clip(max=len(rows)), prepend=0, append=len(rows))
        owners[rows] = np.repeat(np.arange(total), counts)
    _fill_small_partitions(owners, total, rng)
    return owners


def _fill_small_partitions(owners: Rows, total: int, rng: np.random.Generator) -> None:
    """Move random samples, one at a time, from the largest partition to those that are too small.

    Every simulated device repeats this, so the order of the moves is computed in advance.
    """
    sizes, min_size = np.bincount(owners, minlength=total), min(_MIN_SAMPLES, len(owners) // total)
    receivers = np.repeat(np.arange(total), (min_size - sizes).clip(min=0))
    if not len(receivers):
        return
    by_owner, starts = np.argsort(owners, kind="stable"), np.cumsum(sizes) - sizes
    donors = owners[by_owner]
    size_at_move = np.arange(len(owners)) - starts[donors] + 1
    moves = np.argsort(-size_at_move, kind="stable")[: len(receivers)]
    picks = rng.integers(size_at_move[moves]).tolist()
    remaining = {
        donor: by_owner[starts[donor] : starts[donor] + sizes[donor]].tolist()
        for donor in np.unique(donors[moves]).tolist()
    }
    moved = zip(donors[moves].tolist(), picks, strict=True)
    owners[[remaining[donor].pop(pick) for donor, pick in moved]] = receivers


def _check_enough(length: int, total: int) -> None:
    """Reject empty data, and warn if some devices get none, as with a small test set."""
    if not length:
        raise UsageError(f"cannot partition 0 samples across {total} devices")
    if length < total:
        warn(
            f"fl.shard got {length} samples for {total} devices, so some devices have none. They "
            "can skip evaluation, but cannot train"
        )


def _map_datasets(data: Any, take: Callable[[Any, int], Any]) -> Any:
    """Apply ``take`` to a dataset, or to each dataset in a tuple or dictionary."""
    if isinstance(data, tuple):
        _warn_if_samples(data)
        parts = [_map_datasets(item, take) for item in data]
        return type(data)(*parts) if hasattr(data, "_fields") else type(data)(parts)
    if isinstance(data, Mapping):
        return {name: _map_datasets(item, take) for name, item in data.items()}
    try:
        length = data.shape[0] if hasattr(data, "tocsr") else len(data)
    except TypeError:
        raise UsageError(
            f"cannot partition a {type(data).__name__}, which has no length; pass the dataset, not "
            "its loader or iterator"
        ) from None
    return take(data, length)


def _warn_if_samples(items: tuple[Any, ...]) -> None:
    """Warn if a tuple seems to hold samples, as those from ``zip(*pairs)`` do."""
    is_text = all(isinstance(item, str | bytes) for item in items)
    if len(items) > (_MAX_TEXTS if is_text else _MAX_DATASETS):
        warn(
            f"fl.shard cuts each of the {len(items)} items of a tuple into pieces. If they are "
            "samples, pass a list instead; if they are datasets, a dictionary avoids this warning"
        )


def _select(data: Any, rows: Rows) -> Any:
    """Return the samples at these indices, in the same container type where possible."""
    if hasattr(data, "iloc"):  # pandas
        return data.iloc[rows]
    if hasattr(data, "select") and hasattr(data, "features"):  # Hugging Face's data sets
        return data.select(rows)
    if hasattr(data, "tocsr"):  # SciPy cannot index all of its sparse formats
        return data.tocsr()[rows].asformat(data.format)
    if hasattr(data, "shape"):
        return data[rows]
    if isinstance(data, list):
        return [data[row] for row in rows]
    return Subset(data, rows.tolist())


class Subset:
    """A subset of a map-style dataset."""

    def __init__(self, data: Any, rows: list[int]) -> None:
        self.dataset = data
        self.indices = rows

    def __len__(self) -> int:
        """Return the number of samples."""
        return len(self.indices)

    def __getitem__(self, place: int) -> Any:
        """Return one sample."""
        return self.dataset[self.indices[place]]
