"""Every decision of the importer holds for all rows, not only for the first ones (TABLE-001)."""

import datetime as dt
import sys
from collections.abc import Iterable
from pathlib import Path

import numpy as np
import pytest
from roost.tables import AmbiguousTableError, ReadOptions, TableError
from roost.tables.files import fast_parsers
from roost.tables.importing.preview import preview_table

from tests.tables.test_files import features, import_content

LATE = 1200


def table(cells: Iterable[object], separator: str = ",") -> str:
    """Return a table with these cells in column `a`, a numeric column `b` and the label `k`."""
    rows = [("a", "b", "k"), *((cell, n % 7, n % 2) for n, cell in enumerate(cells))]
    return "".join(separator.join(map(str, row)) + "\n" for row in rows)


def day(year: int, month: int, number: int) -> int:
    """Return a date as days since 1970."""
    return (dt.date(year, month, number) - dt.date(1970, 1, 1)).days


@pytest.fixture(params=["python", "numpy", "pyarrow"])
def _every_parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test with each parser, although its file is small."""
    if request.param != "python":
        pytest.importorskip(request.param)
        monkeypatch.setattr(fast_parsers, "MIN_LARGE_FILE_BYTES", 0)
    if request.param != "pyarrow":
        monkeypatch.setitem(sys.modules, "pyarrow", None)


@pytest.mark.usefixtures("_every_parser")
@pytest.mark.parametrize(
    ("early", "late", "kind"),
    [("", "40.5", "number"), ("NA", "red", "words"), ("", "2026-03-01", "date")],
)
def test_column_with_many_leading_missing_values_is_imported(
    tmp_path: Path, early: str, late: str, kind: str
) -> None:
    column = import_content(tmp_path, table([early] * LATE + [late] * 3), "k").features[0]
    assert (column.name, column.kind, column.count, column.missing) == ("a", kind, 3, LATE)


@pytest.mark.parametrize("blank", [1, 5, LATE])
def test_rows_before_the_first_number_are_data(tmp_path: Path, blank: int) -> None:
    """The rows must not be mistaken for unit rows."""
    text = "a,k\n" + ",off\n" * blank + "1.5,on\n2.5,off\n" * 10
    done = import_content(tmp_path, text, "k")
    assert (done.rows, done.features[0].missing) == (blank + 20, blank)


def test_a_first_row_of_categories_alone_is_data(tmp_path: Path) -> None:
    done = import_content(
        tmp_path, "age,finding,k\n,asthma,relapsed\n61,gout,well\n58,gout,well\n", "k"
    )
    assert (done.rows, done.features[1].unit) == (3, "")


def test_no_header_keeps_the_first_row_of_a_table_without_numbers(tmp_path: Path) -> None:
    assert import_content(tmp_path, "red,a\nblue,b\nred,b\n", "2", header=False).rows == 3
    assert import_content(tmp_path, "red,,a\nblue,1,b\nred,2,a\n", "3", header=False).rows == 3


def test_the_preview_offers_a_late_column_as_the_label(tmp_path: Path) -> None:
    """The dashboard shows the same column types as the import."""
    (tmp_path / "t.csv").write_text(table([""] * LATE + ["x", "y"]))
    look = preview_table(tmp_path / "t.csv", ReadOptions())
    assert (look.columns[0].kind, look.candidates) == ("words", ("a", "b", "k"))


@pytest.mark.parametrize(
    ("cells", "first"),
    [
        (["01/03/2026"] * LATE + ["13/03/2026"], day(2026, 3, 1)),
        (["01/03/2026"] * LATE + ["01/13/2026"], day(2026, 1, 3)),
        # More distinct timestamps than a column can have categories.
        (
            [f"01/03/2026 {n // 60:02}:{n % 60:02}" for n in range(LATE)] + ["01/13/2026 00:00"],
            day(2026, 1, 3),
        ),
    ],
    ids=["day", "month", "timestamps"],
)
def test_late_date_disambiguates_day_and_month(
    tmp_path: Path, cells: list[str], first: int
) -> None:
    import_content(tmp_path, table(cells), "k")
    assert features(tmp_path)[0, 0] == first


@pytest.mark.usefixtures("_every_parser")
@pytest.mark.parametrize(
    ("cells", "question"),
    [
        (
            ["2026-03-01"] * LATE + ["03/04/2026"],
            "column 'a' could begin with the day or the month",
        ),
        (["off"] * 1000 + [n % 50 for n in range(5000)], "'a' holds numbers, but also 'off'"),
    ],
    ids=["date order", "numbers"],
)
def test_ambiguity_is_detected_in_early_and_late_rows(
    tmp_path: Path, cells: list[object], question: str
) -> None:
    for ordered in (cells, cells[::-1]):
        with pytest.raises(AmbiguousTableError, match=question):
            import_content(tmp_path, table(ordered), "k")


def test_late_codes_are_not_merged_into_yes_and_no(tmp_path: Path) -> None:
    """The codes n and f would both be 0."""
    column = import_content(tmp_path, table(["n"] * LATE + ["f", "t"]), "k").features[0]
    assert column.words == {"n": LATE, "f": 1, "t": 1}


def test_others_missing_keeps_a_late_decimal_comma(tmp_path: Path) -> None:
    """Only cells that are not numbers become missing values."""
    import_content(tmp_path, table([1, "ERR", *range(LATE), "1,5"], ";"), "k", others_missing=True)
    assert features(tmp_path)[-1, 0] == 1.5


def test_late_large_integers_stay_distinct(tmp_path: Path) -> None:
    """As float32, both would be 184320000."""
    import_content(tmp_path, table([1] * 10_500 + [184320000, 184320003, 1]), "k")
    assert features(tmp_path)[-3:-1, 0].tolist() == [184320000, 184320003]


@pytest.mark.parametrize("early", [range(10_100), [""] * 10_100], ids=["counting", "empty"])
def test_unnamed_column_with_late_data_is_not_an_index(
    tmp_path: Path, early: Iterable[object]
) -> None:
    """The first 10,000 rows look like an index."""
    done = import_content(tmp_path, table([*early, 0.25, 7.5]).removeprefix("a"), "k")
    assert [column.name for column in done.features] == ["column 1", "b"]


@pytest.mark.parametrize("tail", [b"K\xf6ln,1,0\n", b"K\xc3,1,1"])
def test_a_late_stray_byte_does_not_change_the_encoding(tmp_path: Path, tail: bytes) -> None:
    """The UTF-8 letters that prove the encoding are far above it."""
    text = table(["Zürich"] * 9 + ["x" * 200] * 1400).encode() + tail
    assert "Zürich" in import_content(tmp_path, text, "k").features[0].words


@pytest.mark.parametrize("cell", ["171", "2026-01-14", "08:15", "red", "yes"])
def test_a_column_filled_only_in_unlabeled_rows_is_empty(tmp_path: Path, cell: str) -> None:
    """A longitudinal export has its baseline values in rows without an outcome."""
    done = import_content(tmp_path, "a,b,k\n" + f"{cell},,\n,80.5,x\n{cell},,\n,61,y\n", "k")
    assert ([column.name for column in done.features], done.empty) == (["b"], ("a",))
    np.testing.assert_array_equal(features(tmp_path), [[80.5], [61]])


def test_a_column_of_sentinel_values_is_empty(tmp_path: Path) -> None:
    """The option matches any spelling of the number."""
    done = import_content(tmp_path, table(["-999.0"] * 4), "k", missing=frozenset(["-999"]))
    assert done.empty == ("a",)


@pytest.mark.parametrize("words", [(), ("text",)])
def test_free_text_is_named_as_the_reason_for_having_no_features(
    tmp_path: Path, words: tuple[str, ...]
) -> None:
    text = "k,text\n" + "".join(f"{n % 2},message {n} about lunch\n" for n in range(1100))
    with pytest.raises(TableError, match=r"text.*free text is not supported as a feature"):
        import_content(tmp_path, text, "k", words=frozenset(words))


def test_every_dropped_column_is_named_when_no_feature_is_left(tmp_path: Path) -> None:
    with pytest.raises(TableError, match=r"a is left out: it is empty.*b is left out: as"):
        import_content(tmp_path, table([""] * 4), "k", leave_out=frozenset("b"))


@pytest.mark.parametrize(
    ("text", "note"),
    [
        ("a,k\npending,z\n1,x\n2,y\n", "read as units, but has 'z' in column 'k'"),
        ("a,k\nred,x\nblue,y\na,k\nred,y\n", "header seems to be repeated"),
        ("a,k\n" + "1,x\n" * LATE + "2,x\0\0", "contains a corrupt character"),
        ("visit_date,k\n46082,x\n46090,y\n", "'visit_date' may be spreadsheet dates"),
    ],
    ids=["units", "header", "zeros", "serial dates"],
)
def test_a_possible_misreading_gets_a_note(tmp_path: Path, text: str, note: str) -> None:
    assert any(note in each.text for each in import_content(tmp_path, text, "k").notes)


def test_dates_that_contradict_day_first_suggest_month_first(tmp_path: Path) -> None:
    text = table(["03.04.2026"] * LATE + ["03.14.2026"])
    with pytest.raises(AmbiguousTableError, match="--dates month"):
        import_content(tmp_path, text, "k")
    import_content(tmp_path, text, "k", dates="month")
    assert features(tmp_path)[0, 0] == day(2026, 3, 4)
