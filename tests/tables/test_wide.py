"""A table's width costs no memory, and changes nothing in what it becomes."""

from pathlib import Path

import numpy as np
from roost.tables import ReadOptions, import_table
from roost.tables.inference.reader import detect_format


def test_wide_table_is_read_in_bounded_blocks(tmp_path: Path) -> None:
    rows, width = 250, 1_000
    names = ",".join(f"c{n}" for n in range(width))
    with (tmp_path / "t.csv").open("w") as file:
        file.write(f"{names},k\n")
        for row in range(rows):
            numbers = ",".join(str((row * 7 + n) % 1000 / 8) for n in range(width))
            file.write(f"{numbers},{'xy'[row % 2]}\n")
    form = detect_format(tmp_path / "t.csv", ReadOptions())
    held = [len(block) * len(block[0]) for block in form.source.iter_row_blocks(form.layout)]
    assert max(held) <= 200_000
    assert sum(held) == rows * (width + 1)
    import_table(tmp_path / "t.csv", tmp_path / "data", "k")
    found = np.load(tmp_path / "data" / "x.npy")
    row, column = np.mgrid[:rows, :width]
    np.testing.assert_array_equal(found, (row * 7 + column) % 1000 / 8)
