"""The numbers of rows, as pandas keeps them beside the data, teach nothing."""

from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from roost.tables import ImportedTable, ReadOptions, import_table

pytestmark = pytest.mark.extra

#: As after a shuffle and a split: neither from 0, nor without gaps.
LEFT = [7, 3, 12, 5, 0, 9]


def frame(index: Any) -> pd.DataFrame:
    """A table whose rows are called so."""
    rows = {"a": [1.5, 2.5, 4.5, 3.5, 7.5, 2.5], "k": ["x", "y", "x", "y", "x", "y"]}
    return pd.DataFrame(rows, index=index)


def taken(file: Path) -> ImportedTable:
    """Import a file."""
    return import_table(file, file.parent / "data", "k")


def csv(folder: Path, table: pd.DataFrame) -> Path:
    """Write a table as pandas does if nobody says `index=False`."""
    table.to_csv(folder / "t.csv")
    return folder / "t.csv"


@pytest.mark.parametrize(
    "index",
    [LEFT, [0, 1, 2, 0, 1, 2], [4, 6, 9, 2, 3, 8], [7, 7, 3, 12, 5, 7], [1, 2, 0, 2, 1, 0]],
    ids=["split", "concatenated", "filtered and concatenated", "drawn twice", "mixed"],
)
def test_csv_index_column_is_dropped(tmp_path: Path, index: list[int]) -> None:
    """Includes the `Unnamed: 0` column left by a pandas round trip."""
    first = csv(tmp_path, frame(index))
    assert [each.name for each in taken(first).features] == ["a"]
    again = taken(csv(tmp_path, pd.read_csv(first)))
    assert [each.name for each in again.features] == ["a"]
    assert again.left_out == {
        "column 1, which has no name,": "it only counts the rows",
        "Unnamed: 0": "it only numbers the rows; give it a name to use it as data",
    }


def test_parquet_index_is_dropped(tmp_path: Path) -> None:
    pytest.importorskip("pyarrow", reason="SKIPPED LOUDLY: pyarrow is not installed")
    levels = pd.MultiIndex.from_arrays([[1, 1, 1, 2, 2, 2], LEFT])
    for index in (LEFT, [1, 1, 2, 2, 1, 1], levels):
        frame(index).to_parquet(tmp_path / "t.parquet")
        done = taken(tmp_path / "t.parquet")
        assert [each.name for each in done.features] == ["a"]
        assert "it only numbers the rows" in done.left_out["__index_level_0__"]


def test_parquet_index_exported_to_csv_is_dropped(tmp_path: Path) -> None:
    table = frame(pd.Index([1, 1, 2, 2, 1, 1], name="__index_level_0__")).reset_index()
    table.to_csv(tmp_path / "t.csv", index=False)
    assert [each.name for each in taken(tmp_path / "t.csv").features] == ["a"]


@pytest.mark.parametrize(
    ("index", "kind"),
    [
        (pd.date_range("2026-01-01", periods=6, freq="h"), "date"),
        (pd.Index([20, 30, 20, 20, 30, 20]), "number"),
        (pd.Index([0.5, 1.5, 7.5, 2.5, 3.5, 8.5]), "number"),
        (pd.Index(["north", "south", "north", "south", "east", "east"]), "words"),
    ],
    ids=["dates", "few numbers", "fractions", "places"],
)
def test_index_that_holds_data_is_kept(tmp_path: Path, index: Any, kind: str) -> None:
    assert [each.kind for each in taken(csv(tmp_path, frame(index))).features] == [kind, "number"]
    named = taken(csv(tmp_path, frame(index.rename("at"))))
    assert [each.name for each in named.features] == ["at", "a"]


def test_multiindex_levels_are_classified_separately(tmp_path: Path) -> None:
    done = taken(csv(tmp_path, frame(pd.MultiIndex.from_arrays([[1, 1, 1, 2, 2, 2], LEFT]))))
    assert [each.name for each in done.features] == ["column 1", "a"]
    assert "'column 1' has no name in the file, and may be a row index" in str(done.notes[0])


def test_reset_index_column_gets_an_identifier_note(tmp_path: Path) -> None:
    """A named column may hold data, so it is not dropped."""
    for name in ("index", "level_0", "row_nr"):
        told = taken(csv(tmp_path, frame(pd.Index(LEFT, name=name)))).notes
        assert f"column '{name}' looks like an identifier" in "\n".join(map(str, told))


def test_unnamed_column_can_be_excluded_by_its_generated_name(tmp_path: Path) -> None:
    file = csv(tmp_path, frame(pd.Index([20, 30, 20, 20, 30, 20])))
    answers = ReadOptions(leave_out=frozenset(["column 1"]))
    done = import_table(file, tmp_path / "data", "k", answers)
    assert [each.name for each in done.features] == ["a"]
