"""The demo's handwritten digits dataset, partitioned among proplets as private data.

`digits.csv.gz` holds 1,797 labelled images of 8 by 8 pixels, with values from 0 to 16:
"Optical Recognition of Handwritten Digits", E. Alpaydin and C. Kaynak, UC Irvine repository,
https://doi.org/10.24432/C50P49, CC BY 4.0, in the form in which scikit-learn ships it.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from roost.chassis.files import open_atomic
from roost.client.demo import ALPHA
from roost.client.errors import UsageError

CLASSES = 10
_MIN_SAMPLES = 20
_FILE = Path(__file__).with_name("digits.csv.gz")
_PIXEL_MAX = 16.0
_TEST_SHARE = 0.2


@dataclass(frozen=True)
class Split:
    """A set of images and their labels.

    Attributes:
        x: float32, (n, 64), pixels in 0..1.
        y: int64, (n,), digits in 0..9.
    """

    x: NDArray[np.float32]
    y: NDArray[np.int64]

    def __len__(self) -> int:
        return len(self.y)

    def take(self, rows: NDArray[np.int64]) -> Split:
        """Return the images and labels at the indices `rows`, in that order."""
        return Split(self.x[rows], self.y[rows])


def load_digits() -> Split:
    """Load all 1,797 samples in file order."""
    table = np.loadtxt(_FILE, delimiter=",", dtype=np.int64)
    return Split((table[:, :-1] / _PIXEL_MAX).astype(np.float32), table[:, -1])


def split_off_test(samples: Split, seed: int) -> tuple[Split, Split]:
    """Return (train, test), with a random fifth of the samples as the test split."""
    order = np.random.default_rng([seed, 0]).permutation(len(samples))
    cut = round(len(samples) * _TEST_SHARE)
    return samples.take(np.sort(order[cut:])), samples.take(np.sort(order[:cut]))


def demo_partitions(shares: int, seed: int, alpha: float = ALPHA) -> tuple[list[Split], Split]:
    """Return one training partition for each of `shares` proplets, and the test split.

    Raises:
        UsageError: If there are too many proplets.
    """
    train, test = split_off_test(load_digits(), seed)
    return partition_non_iid(train, shares, seed, alpha=alpha, at_least=_MIN_SAMPLES), test


def partition_non_iid(
    samples: Split, shares: int, seed: int, *, alpha: float, at_least: int
) -> list[Split]:
    """Split the samples into non-IID partitions, each with its own class distribution.

    Each class is divided in proportions drawn from a symmetric Dirichlet distribution (Hsu et al.
    2019, arXiv:1909.06335). The whole draw is repeated until every partition is large enough.

    Args:
        samples: The samples to split. Each goes to exactly one partition.
        shares: The number of partitions.
        seed: The random seed. The same seed produces the same partitions.
        alpha: The Dirichlet concentration: smaller is more non-IID.
        at_least: The minimum number of samples per partition.

    Raises:
        UsageError: If not every partition can get `at_least` samples.
    """
    if shares * at_least > len(samples):
        raise UsageError(
            f"cannot split {len(samples)} samples among {shares} proplets: each needs at least "
            f"{at_least}"
        )
    rng = np.random.default_rng([seed, 1])
    for _ in range(1000):
        owners = _draw_partitions(samples.y, shares, alpha, rng)
        if np.min(np.bincount(owners, minlength=shares)) >= at_least:
            return [samples.take(np.flatnonzero(owners == part)) for part in range(shares)]
    raise UsageError(
        f"no random partition of {len(samples)} samples gave each of {shares} proplets at least "
        f"{at_least}: use fewer proplets or a larger --alpha"
    )


def _draw_partitions(
    y: NDArray[np.int64], shares: int, alpha: float, rng: np.random.Generator
) -> NDArray[np.int64]:
    """Draw a partition index for each sample, as an array of shape (n,)."""
    owners = np.empty(len(y), dtype=np.int64)
    for label in np.unique(y):
        rows = rng.permutation(np.flatnonzero(y == label))
        cuts = np.cumsum(rng.dirichlet(np.full(shares, alpha)))[:-1] * len(rows)
        for part, part_rows in enumerate(np.split(rows, cuts.round().astype(np.int64))):
            owners[part_rows] = part
    return owners


def folders_hold_only_digits(folders: Iterable[Path]) -> bool:
    """Return whether every folder contains only samples from the digits dataset."""
    digits = load_digits()
    known = {(x.tobytes(), int(y)) for x, y in zip(digits.x, digits.y, strict=True)}
    for folder in folders:
        try:
            if {entry.name for entry in folder.iterdir()} != {"x.npy", "y.npy"}:
                return False
            xs, ys = (np.load(folder / name, mmap_mode="r") for name in ("x.npy", "y.npy"))
            if not all((x.tobytes(), int(y)) in known for x, y in zip(xs, ys, strict=True)):
                return False
        except (OSError, ValueError, TypeError, EOFError):
            return False
    return True


def write_xy(folder: Path, samples: Split) -> None:
    """Write `x.npy` and `y.npy` to `folder`, atomically replacing each existing file."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "dataset.json").unlink(missing_ok=True)  # It would describe the replaced data.
    for name, array in (("x", samples.x), ("y", samples.y)):
        with open_atomic(folder / f"{name}.npy") as out:
            np.save(out, array)
