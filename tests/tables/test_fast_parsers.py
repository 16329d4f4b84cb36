"""What is quick gives the same as what is thorough: lines cut by themselves, and by pyarrow."""

import csv
import io
import re
import sys
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from roost.tables import TableError, import_table
from roost.tables.files import fast_parsers
from roost.tables.files.fast_decimals import read_decimals
from roost.tables.files.layout_detection import Layout
from roost.tables.files.row_source import RowSource, StrayQuotesError

#: Numbers, what some programs take for one, what stands for no value, and what csv treats apart.
CELLS = st.one_of(
    st.floats(allow_nan=False, allow_infinity=False).map(repr),
    st.integers(-1000, 1000).map(str),
    st.sampled_from(["", " ", "NA", "nan", "NaN", "NAN(1)", "inf", "Infinity", "-", ".", "#N/A"]),
    st.sampled_from(["+5", "5.", ".5", "-0", "007", "1e5", "1e999", "1e-999", "1_0", "0x10", "5f"]),
    st.sampled_from([" 5", "5 ", "\t5", "\ufeff5", "\u00a05", "\u0665", "\u22125", "5*", "<5"]),
    st.sampled_from(['"5"', '"', '"1,234"', '"a\nb"', "1.234,5", "true", "no", "2026-03-01", "é"]),
    st.sampled_from(["null", "false", "[5]", "5]", "{}", "-Infinity", "1,5", "9" * 400]),
)
PLAIN = st.integers(0, 999).map(lambda number: f"{number / 8}")


@st.composite
def tables(draw: st.DrawFn) -> str:
    """Rows of plain numbers with some odd cells, and sometimes with a cell too few or too many."""
    width = draw(st.integers(1, 4))
    rows = [[draw(PLAIN) for _ in range(width)] for _ in range(draw(st.integers(4, 12)))]
    for _ in range(draw(st.integers(0, 3))):
        row = draw(st.sampled_from(rows))
        row[draw(st.integers(0, len(row) - 1))] = draw(CELLS)
    if draw(st.integers(0, 5)) == 0:
        rows.insert(draw(st.integers(1, len(rows))), draw(st.lists(CELLS, max_size=width + 2)))
    separator, end = draw(st.sampled_from(",;\t")), draw(st.sampled_from(["\n", "\r\n", "\r"]))
    labelled = [[*row, str(at % 2)] for at, row in enumerate(rows)]
    names = [*"abcd"[:width], "k"]
    return end.join(separator.join(row) for row in [names, *labelled]) + draw(
        st.sampled_from(["", end, end * 2])
    )


@given(tables())
@example("a,k\n1,2\n,\n3,4\n")
@example('a,k\n1,2\n3,"4\n5"\n6,7\n')
@example("a,k\n1,2\n\n3,4,,\n")
@example('a;k\n"1,234";0\n0.0;1\n')
@example('a,k\n",0\n",1\n2,0\n')
def test_row_splitting_matches_the_csv_module(text: str) -> None:
    """Blank rows and empty cells beyond the last column are left out."""
    header = text.splitlines()[0]
    separator = next(sign for sign in ",;\t" if sign in header)
    width = len(header.split(separator))
    layout = Layout(separator, ("",) * width, ("",) * width, 1)
    try:
        rows = [*csv.reader(io.StringIO(text, newline=""), delimiter=separator, strict=True)][1:]
    except csv.Error:
        rows = [["bad"]]
    full = [row for row in rows if any(map(str.strip, row)) or (len(row) == width and any(row))]
    is_whole = all(len(row) >= width and not any(row[width:]) for row in full)
    with TemporaryDirectory() as folder:
        (Path(folder) / "t.csv").write_text(text, encoding="utf-8", newline="")
        source = RowSource(Path(folder) / "t.csv", "utf-8")
        try:
            blocks = list(source.iter_row_blocks(layout))
        except StrayQuotesError:  # The importer then reads one row per line.
            lines = [line for line in text.splitlines()[1:] if line]
            assert not is_whole or len(full) < len(lines)
            assert all(line.count(separator) == width - 1 for line in lines)
            literal = source.iter_row_blocks(replace(layout, literal_quotes=True))
            assert sum(len(block[0]) for block in literal) == len(lines)
            return
        except TableError as error:
            blocks, message = None, str(error)
    assert (blocks is not None) == is_whole
    if blocks is None:
        assert re.search(r"line \d+", message)
        return
    found = [list(row) for block in blocks for row in zip(*block, strict=True)]
    assert found == [row[:width] for row in full]


def outcome(text: str, folder: Path) -> object:
    """Return all that became of a table: its files byte for byte and what was told, or why not."""
    (folder / "t.csv").write_text(text, encoding="utf-8", newline="")
    try:
        done = import_table(folder / "t.csv", folder / "data", "k", predict="classes")
    except TableError as problem:
        return str(problem)
    snapshot = done.snapshot.encode()  # random
    return done.notes, {
        file.name: file.read_bytes().replace(snapshot, b"") for file in (folder / "data").iterdir()
    }


@given(tables())
@example("a;b;k\n1,5;2;0\n2,5;3;1\n1.234,5;4;0\n2,5;5;1\n")
@example("a\tb\tk\n1\t2\t0\n2\t3\t1\n1,5\t4\t0\n2\t5\t1\n")
@example("a,b,k\n1.5,2,0\nNA,3,1\n1e999,4,0\n-0,5,1\n")
def test_import_is_identical_with_and_without_pyarrow(text: str) -> None:
    pytest.importorskip("pyarrow", reason="SKIPPED LOUDLY: pyarrow is not installed")
    found = []
    for worth in (0, 1 << 60):
        with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
            patch.setattr(fast_parsers, "MIN_LARGE_FILE_BYTES", worth)
            found.append(outcome(text, Path(folder)))
    assert found[0] == found[1]


@given(tables())
@example("a;b;k\n1,5;-0;0\n2,5;3;1\n1.234;4;0\n2,5;5;1\n")
def test_bulk_numeric_parsers_match_the_per_cell_parser(text: str) -> None:
    found = []
    for name, value in (
        ("MIN_LARGE_FILE_BYTES", 0),
        ("MIN_LARGE_FILE_BYTES", 1 << 60),
        ("_numeric_parser", lambda *_: None),
    ):
        with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
            patch.setitem(sys.modules, "pyarrow", None)
            patch.setattr(fast_parsers, name, value)
            found.append(outcome(text, Path(folder)))
    assert found[0] == found[1] == found[2]


@pytest.mark.parametrize("read", [fast_parsers._read_json, read_decimals])
@pytest.mark.parametrize("line", [
    "true,1", "null,1", "[5],1", "{},1", "NaN,1", "1e999,1", "1,2,3\n4", "1", "1,2]", "1.2.3,1",
    ".-5,1", "5-,1", "-,1", ".,1", ",1", ".", "1,2,",
])  # fmt: skip
def test_fast_parser_returns_none_for_a_malformed_row(
    read: fast_parsers._NumberParser, line: str
) -> None:
    assert [list(column) for column in read("1.5,0\n-2,1", 2) or ()] == [[1.5, -2], [0, 1]]
    assert read(f"1.5,0\n{line}\n-2,1", 2) is None
    assert read("1.5,0\n-2,1", 3) is None


@given(st.lists(st.from_regex(r"-?([0-9]{1,9}\.?|\.[0-9])[0-9]{0,9}", fullmatch=True), min_size=1))
@example(["-0", "-0.00", "0.1", "5.", "-.5", "007", "999999999999999", ".00000000000001"])
@example(["9007199254740.993"])
def test_read_decimals_matches_float_exactly_up_to_15_characters(cells: list[str]) -> None:
    found = read_decimals("\n".join(cells), 1)
    if max(map(len, cells)) > 15:
        assert found is None
    else:
        assert found is not None
        assert [each.hex() for each in found[0]] == [float(cell).hex() for cell in cells]
