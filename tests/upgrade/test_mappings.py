"""A recorded mapping keeps its meaning. Record a new format in a new file, and keep the old."""

import shutil
from pathlib import Path

import numpy as np
import pytest

from tests.tables.test_analysis import store

EXPORT = "Ward 4\nid;born;dose;zip;died\n1;02/01/68;1,125;1067;yes\n2;03/01/68;-9;2067;no\n"
AFTER_REMOVAL = (
    '{"v": 1, "kind": "table", "id": "person", "left_out": [], "options": {"leave_out": ["zip"]}}'
)


@pytest.mark.parametrize(
    "file", sorted(Path(__file__).with_name("mappings").iterdir()), ids=lambda file: file.stem
)
def test_a_recorded_mapping_answers_every_question(file: Path, tmp_path: Path) -> None:
    shutil.copy(file, tmp_path / "data.mapping.json")
    table = store(tmp_path, EXPORT)
    assert ([column.name for column in table.features], table.people) == (["dose", "zip"], 2)
    rows = np.load(tmp_path / "data/analysis.npy")
    np.testing.assert_equal(rows, [[-730, 1.125, 0, 1], [-729, np.nan, 1, 0]])


def test_the_mapping_of_a_removed_dataset_still_withholds_its_columns(tmp_path: Path) -> None:
    (tmp_path / "data.mapping.json").write_text(AFTER_REMOVAL)
    rows = "".join(f"p{n // 2},{n % 7},{n % 3},{'yes' if n % 2 else 'no'}\n" for n in range(20))
    table = store(tmp_path, f"person,dose,zip,died\n{rows}", "died")
    assert ([column.name for column in table.features], table.people) == (["dose"], 10)
