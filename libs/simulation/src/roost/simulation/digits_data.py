"""The demo's handwritten digits: a partition per proplet and a held-out test split."""

import numpy as np
from roost.client.demo import ALPHA, MOUNT, TEST_SPLIT
from roost.client.digits import Split, demo_partitions, write_xy
from roost.site.device.offered_folders import refuse_if_offered
from roost.site.state_dir import StateDir

__all__ = ["ALPHA", "MOUNT", "TEST_SPLIT", "partition_digits"]


def partition_digits(
    state: StateDir, names: list[str], seed: int, *, alpha: float = ALPHA
) -> tuple[list[dict[str, object]], int]:
    """Partition the digits into the data folders of the named proplets.

    Returns:
        A summary row for each proplet, and the size of the test split.

    Raises:
        UsageError: If there are too many proplets, or one's dataset is an offered folder.
    """
    for name in names:
        refuse_if_offered(state.mount(name, MOUNT))
    parts, test = demo_partitions(len(names), seed, alpha)
    write_xy(state.held_out_dir(TEST_SPLIT), test)
    rows: list[dict[str, object]] = []
    for name, part in zip(names, parts, strict=True):
        folder = state.mount(name, MOUNT)
        write_xy(folder, part)
        rows.append(
            {
                "proplet": name,
                "samples": len(part),
                "most_of": _format_top_digits(part),
                "folder": str(folder),
            }
        )
    return rows, len(test)


def _format_top_digits(part: Split) -> str:
    """Format a partition's three most common digits, as in `8 (25 %), 9 (19 %), 6 (18 %)`."""
    counts = np.bincount(part.y, minlength=1)
    top_digits = np.argsort(-counts, kind="stable")[:3]
    return ", ".join(f"{d} ({100 * counts[d] / len(part):.0f} %)" for d in top_digits)
