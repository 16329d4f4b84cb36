"""The shared vectors of tables, as the command reads them; the page for phones runs them, too."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.tables import AmbiguousTableError, ReadOptions, TableError, import_table

VECTORS = Path(__file__).parents[2] / "specs" / "vectors" / "tables.json"
CASES = json.loads(VECTORS.read_text(encoding="utf-8"))["cases"]


@pytest.mark.parametrize("case", [pytest.param(each, id=each["name"]) for each in CASES])
def test_import_matches_the_shared_test_vectors(tmp_path: Path, case: dict[str, Any]) -> None:
    file, said = tmp_path / "t.csv", case.get("said", {})
    file.write_bytes(case["text"].encode())
    lists = {name: frozenset(said.get(name, ())) for name in ("missing", "leave_out")}
    answers = ReadOptions(header=said.get("header"), **lists)

    def take() -> None:
        import_table(file, tmp_path / "data", case["label"], answers)

    if case.get("asks"):
        with pytest.raises(AmbiguousTableError):
            take()
    elif case.get("refused"):
        with pytest.raises(TableError) as caught:
            take()
        assert not isinstance(caught.value, AmbiguousTableError)
    else:
        take()
        assert_matches_case(case, tmp_path / "data")


def assert_matches_case(case: dict[str, Any], folder: Path) -> None:
    """Compare a data folder with a case's expected values."""
    table = json.loads((folder / "table.json").read_text())
    told = ("name", "kind", "unit", "words", "classes", "numbers")
    found = [
        {name: each[name] for name in told if name in each}
        for each in (*table["inputs"], table["output"])
    ]
    assert found == [*case["inputs"], case["output"]]
    assert table.get("empty") == case.get("empty")
    [x, y] = [
        next(np.load(folder / name) for name in names if (folder / name).exists())
        for names in (("x.npy", "features.npy"), ("y.npy", "label.npy"))
    ]
    np.testing.assert_allclose(x, np.array(case["x"], np.float32), rtol=1e-6)
    np.testing.assert_allclose(y, case["y"], rtol=1e-6)
