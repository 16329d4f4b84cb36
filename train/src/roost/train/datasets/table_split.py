"""The training guest's default validation split of an imported table (rule TABLE-034)."""

import json
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from roost.train.datasets.people import SUBJECTS_FILES, People, Rows
from roost.train.errors import UsageError

_MIN_ROWS = 200
_SECTION = 10


def split_table(folder: str | Path) -> tuple[Rows, Rows]:
    """Split an imported table for training and validation, in a way that appends preserve.

    Like the training guest, this holds out a tenth of the rows or people, and none of fewer than
    200 rows. Do not use it for private rounds.

    Returns:
        The indices of the training rows, and those of the held-out rows.

    Raises:
        UsageError: If the folder has no table with a label.
    """
    description, subjects = Path(folder, "table.json"), Path(folder, SUBJECTS_FILES[0])
    if not description.is_file():
        raise UsageError(f"{folder} has no labeled table; run `roost data import --label COLUMN`")
    rows = np.arange(json.loads(description.read_bytes())["rows"])
    people = People(np.load(subjects) if subjects.exists() else rows)
    sections = np.arange(len(people) // _SECTION if len(rows) >= _MIN_ROWS else 0, dtype=np.uint64)
    bits: NDArray[Any] = (sections + 1) * 0x9E3779B97F4A7C15  # SplitMix64
    bits = (bits ^ bits >> 30) * 0xBF58476D1CE4E5B9
    bits = (bits ^ bits >> 27) * 0x94D049BB133111EB
    chosen = sections * _SECTION + (((bits ^ bits >> 31) >> 32) * _SECTION >> 32)
    held_out = people.samples_of(chosen.astype(np.int64))
    return np.setdiff1d(rows, held_out), held_out
