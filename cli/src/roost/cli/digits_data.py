"""The demo's data: handwritten digits in the proplets' folders, the test split outside them."""

import numpy as np
from roost.cli.state import StateDir
from roost.client.demo import ALPHA, MOUNT, TEST_SPLIT
from roost.client.digits import Split, demo_parts, write_xy

__all__ = ["ALPHA", "MOUNT", "TEST_SPLIT", "deal_digits"]


def deal_digits(
    state: StateDir, names: list[str], seed: int, *, alpha: float = ALPHA
) -> tuple[list[dict[str, object]], int]:
    """Write the digits into the folders of `names`.

    Returns:
        A row for each proplet, and the size of the test split.

    Raises:
        UsageProblem: there are too many proplets.
    """
    parts, test = demo_parts(len(names), seed, alpha)
    write_xy(state.held_back(TEST_SPLIT), test)
    rows: list[dict[str, object]] = []
    for name, part in zip(names, parts, strict=True):
        folder = state.mount(name, MOUNT)
        write_xy(folder, part)
        rows.append(
            {
                "proplet": name,
                "samples": len(part),
                "most_of": _commonest(part),
                "folder": str(folder),
            }
        )
    return rows, len(test)


def _commonest(part: Split) -> str:
    """The three commonest digits of a part, such as `8 (25 %), 9 (19 %), 6 (18 %)`."""
    counts = np.bincount(part.y, minlength=1)
    order = np.argsort(-counts, kind="stable")[:3]
    return ", ".join(f"{d} ({100 * counts[d] / len(part):.0f} %)" for d in order)
