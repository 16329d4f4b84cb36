"""Samples grouped by person, for validation splits, simulated devices and DP-SGD."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from typing import Any

import numpy as np
from roost.train.errors import UsageError

Rows = np.ndarray[Any, np.dtype[np.int64]]

SUBJECTS_FILES = ("subjects.npy", "analysis_subjects.npy")
"""The files in which `roost data import --id` stores the person of each row.

A table without a label has only the second.
"""


class People:
    """The samples of each person.

    Args:
        ids: The person of each sample, as numbers or strings, in any order.

    Attributes:
        of_sample: The number of each sample's person, counted from 0.

    Raises:
        UsageError: If ``ids`` is not a flat sequence, or has missing values.
    """

    def __init__(self, ids: object) -> None:
        array = np.asarray(ids)
        if array.ndim != 1:
            raise UsageError("`people` must be a sequence with one id per sample")
        if any(value is None or value != value for value in array.tolist()):  # noqa: PLR0124 - NaN
            raise UsageError("`people` has missing ids; fill them in, or drop those samples")
        keys = array.astype(str) if array.dtype == object else array
        self._ids, inverse = np.unique(keys, return_inverse=True)
        self.of_sample: Rows = inverse
        self._sizes = np.bincount(self.of_sample)
        self._starts: Rows = np.cumsum(self._sizes) - self._sizes
        self._samples = np.argsort(self.of_sample, kind="stable")

    def __len__(self) -> int:
        """Return the number of people."""
        return len(self._sizes)

    def names(self) -> list[str]:
        """Return each person's id as text, which is the same for 7, 7.0, "7" and b"7"."""
        ids = self._ids
        if ids.dtype.kind == "S":
            ids = np.char.decode(ids, "utf-8", "surrogateescape")
        return [
            str(int(id_) if isinstance(id_, float) and id_.is_integer() else id_)
            for id_ in ids.tolist()
        ]

    def draw_samples(self, people: Iterable[int]) -> list[int]:
        """Return one secretly chosen sample of each of these people."""
        return [
            int(self._samples[self._starts[person] + secrets.randbelow(int(self._sizes[person]))])
            for person in people
        ]

    def samples_of(self, people: Rows) -> Rows:
        """Return all samples of these people, in ascending order."""
        return np.flatnonzero(np.isin(self.of_sample, people))


def split_by_person(people: object, holdout: float = 0.1, seed: int = 0) -> tuple[Rows, Rows]:
    """Split samples for training and validation so that no person is on both sides.

    Do not use it for private rounds: one more person changes the whole split, which epsilon does
    not account for. For a table that grows by appends, use `split_table`.

    Args:
        people: The person of each sample, such as the array in ``subjects.npy``.
        holdout: The fraction of the people to hold out.
        seed: Selects the split, which is the same in every round.

    Returns:
        The indices of the training samples, and those of the held-out samples.

    Raises:
        UsageError: If ``holdout`` is out of range, or ``people`` is invalid.
    """
    if not 0 <= holdout < 1:
        raise UsageError(f"holdout must be at least 0 and below 1, got {holdout}")
    groups = People(people)
    order = np.random.default_rng(seed).permutation(len(groups))
    count = min(round(holdout * len(groups)), len(groups) - 1)
    return groups.samples_of(order[count:]), groups.samples_of(order[:count])
