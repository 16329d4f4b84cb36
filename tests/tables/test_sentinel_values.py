"""A number that stands for no value is noticed by what it does among the others of its column."""

import random
from pathlib import Path

import pytest
from roost.tables import ImportedTable, PredictionType, ReadOptions, import_table

RANDOM = random.Random(7)
SCALE = [n % 5 + 1 for n in range(60)]


def between(least: float, most: float, digits: int = 1) -> list[float]:
    """Return 300 measurements."""
    return [round(RANDOM.uniform(least, most), digits) for _ in range(300)]


def around(mean: float, deviation: float) -> list[float]:
    """Return 300 measurements whose edges are thin."""
    return [round(RANDOM.gauss(mean, deviation), 1) for _ in range(300)]


def noted(folder: Path, cells: list[str], label: str = "k", **said: object) -> ImportedTable:
    """Import a column of some cells."""
    rows = "".join(f"{cell},{n % 2},{n / 7:.3f}\n" for n, cell in enumerate(cells))
    (folder / "t.csv").write_text(f"a,k,b\n{rows}")
    answers = ReadOptions(**said)  # type: ignore[arg-type]
    predict: PredictionType = "number" if label == "a" else "classes"
    return import_table(folder / "t.csv", folder / "data", label, answers, predict=predict)


@pytest.mark.parametrize(
    ("measured", "none", "times"),
    [
        (between(0.1, 12), ["-200"], 40),
        (between(-5, 30), ["85", "-127"], 4),
        (between(15, 25), ["9999"], 3),
        (between(0, 27, 0), ["999"], 290),
        (between(980, 1040), ["0"], 9),
        (around(72, 12), ["0"], 9),
        (between(1, 871, 0), ["-1"], 200),
        (SCALE, ["99", "98"], 5),
        (SCALE, ["9"], 5),
        (SCALE, ["-9"], 5),
        ([20.5, 21.0, 21.5, 20.0], ["-127"], 2),
        ([20.5, 21.0, 21.5, 20.0], ["9999"], 2),
        (between(0, 9), ["65535"], 2),
    ],
)
@pytest.mark.parametrize("label", ["k", "a"])
def test_repeated_outlier_is_reported_as_a_possible_sentinel(
    tmp_path: Path, measured: list[float], none: list[str], times: int, label: str
) -> None:
    cells = [*map(str, measured), *none * times]
    RANDOM.shuffle(cells)
    told = [str(note) for note in noted(tmp_path, cells, label).notes]
    for each in none:
        [note] = [note for note in told if note.startswith(f"{each} in column 'a'")]
        option = f"'a={each}'" if each == "0" or float(each) in range(43) else each
        assert f"(override with --missing {option})" in note


@pytest.mark.parametrize(
    "cells",
    [
        [*[0] * 200, *between(0, 9)],  # rain
        [*[0] * 400, *between(1400, 1600)],  # a machine that is off most of the time
        [1, 2, 5, 10, 100] * 40,  # steps
        [-1, 0, 1] * 40,
        [4, 6, 8] * 40,
        [0, 100] * 40,
        [1, 2, 5, 10, 1000] * 4,
        [1995, 1996, 1997] * 40,
        [*SCALE, 10],
        [*between(0, 90), *[90] * 200],  # the end of a scale
        [*between(10, 20), 5000],  # once
    ],
    ids=str,
)
def test_legitimate_repeated_values_are_not_reported(tmp_path: Path, cells: list[float]) -> None:
    """Real data repeats at zero, at the ends of a scale and in discrete steps."""
    told = [str(note) for note in noted(tmp_path, [*map(str, cells)]).notes]
    assert [note for note in told if "may mark a missing value" in note] == []


def test_sentinel_near_the_end_of_a_large_table_is_reported(tmp_path: Path) -> None:
    cells = [*map(str, between(0, 9) * 40)]
    cells[-300] = cells[-100] = "65535"
    [note] = noted(tmp_path, cells).notes
    assert note.text == "65535 in column 'a' is read as data, but may mark a missing value"


def test_column_scoped_missing_option_matches_any_spelling(tmp_path: Path) -> None:
    cells = [*map(str, between(980, 1040)), *["0", "0.000", "0.0"] * 3]
    done = noted(tmp_path, cells, missing=frozenset(["a=0"]))
    assert [each.missing for each in done.features] == [9, 0]
    assert done.rows == len(cells)


def test_sentinel_date_is_reported_and_can_be_marked_missing(tmp_path: Path) -> None:
    cells = [f"{n % 28 + 1:02}.03.2026" for n in range(300)] + ["01.01.1900"] * 4
    [note] = [str(each) for each in noted(tmp_path, cells).notes if "1900" in str(each)]
    assert "1900-01-01 in column 'a' is read as data, but may mark a missing value" in note
    done = noted(tmp_path, cells, missing=frozenset(["1900-01-01"]))
    assert done.features[0].missing == 4


def test_sentinel_in_several_columns_gets_a_single_note(tmp_path: Path) -> None:
    rows = [
        f"{a},{b},{n % 2}\n"
        for n, (a, b) in enumerate(zip(between(1, 9), between(20, 40), strict=True))
    ]
    rows[::9] = [f"-200,-200,{n % 2}\n" for n in range(len(rows[::9]))]
    (tmp_path / "t.csv").write_text("a,b,k\n" + "".join(rows))
    done = import_table(tmp_path / "t.csv", tmp_path / "data", "k")
    [note] = done.notes
    assert note.text == "-200 in columns 'a', 'b' is read as data, but may mark a missing value"
    assert note.option == "--missing -200"
