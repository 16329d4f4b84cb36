"""Fixed-width tables, stray quotes, and formats that are not text tables."""

from pathlib import Path

import numpy as np
import pytest
from roost.tables import ImportedTable, TableError

from tests.tables.test_files import features, import_content

TOWNS = """\
beds   rate  town        k
  12   40.5  Palm Bay    x
   9   22.0  Reno        y
  15   51.5  Santa Rosa  x
"""


def cells(folder: Path, done: ImportedTable) -> dict[str, list[object]]:
    """Return the imported features by column; None is a missing value."""
    return {
        column.name: [
            None if np.isnan(value) else list(column.words)[int(value)] if column.words else value
            for value in values.tolist()
        ]
        for column, values in zip(done.features, features(folder).T, strict=True)
    }


@pytest.mark.parametrize(
    "text",
    [
        TOWNS,
        TOWNS.replace("\n", "  \n"),
        TOWNS.replace("\n", "\r\n"),
        "Hotels of the western region\n\n" + TOWNS,
        TOWNS.replace("k\n", "k\n" + "-" * 26 + "\n"),
        TOWNS.replace("k\n", "k\n----  -----  ----------  -\n"),
        TOWNS.replace(".", ","),
    ],
    ids=["plain", "padded", "crlf", "title", "rule", "rules", "decimal comma"],
)
def test_a_fixed_width_table_is_read_by_position(tmp_path: Path, text: str) -> None:
    """Values may contain spaces."""
    done = import_content(tmp_path, text, "k")
    assert cells(tmp_path, done) == {
        "beds": [12, 9, 15],
        "rate": [40.5, 22, 51.5],
        "town": ["Palm Bay", "Reno", "Santa Rosa"],
    }
    assert list(done.label.classes) == ["x", "y"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        # A blank cell and a value of two words cancel out when a line is split at spaces.
        (
            "town      zone  k\nPalm Bay        x\nRedding   west  y\n",
            {"town": ["Palm Bay", "Redding"], "zone": [None, "west"]},
        ),
        (
            "town       n  k\nPalm Bay   1  x\nLong Neck  2  y\n",
            {"town": ["Palm Bay", "Long Neck"], "n": [1, 2]},
        ),
        (
            "heart rate  n  k\n61          1  x\n72          2  y\n",
            {"heart rate": [61, 72], "n": [1, 2]},
        ),
        (
            "rate      n      k\n      61      1  x\n       7         y\n",
            {"rate": [61, 7], "n": [1, None]},
        ),
        (
            "n             time k\n1 1970-01-02 12:00 x\n2 1970-01-03 00:00 y\n",
            {"n": [1, 2], "time": [1.5, 2]},
        ),
        # As DataFrame.to_string(index=False) writes it.
        ("  n   s k\n1.0 a b x\n2.5   c y\n", {"n": [1, 2.5], "s": ["a b", "c"]}),
        ("a  b  k\n1  2  x\n100  2000  y\n", {"a": [1, 100], "b": [2, 2000]}),
        ("# a b k\n1 2 x\n3 4 y\n", {"a": [1, 3], "b": [2, 4]}),
    ],
    ids=[
        "blank",
        "aligned words",
        "name",
        "right-aligned",
        "timestamps",
        "tight",
        "unaligned",
        "comment",
    ],
)
def test_space_separated_cells_stay_in_their_columns(
    tmp_path: Path, text: str, expected: dict[str, list[object]]
) -> None:
    assert cells(tmp_path, import_content(tmp_path, text, "k")) == expected


def test_column_positions_come_from_all_lines(tmp_path: Path) -> None:
    """The first value with a space is beyond the part of the file that shows the header."""
    pad = " " * 200
    text = f"town{pad}n  k\n" + f"Reno{pad}1  x\n" * 1400 + f"Reno Nevada{pad[7:]}2  y\n"
    assert import_content(tmp_path, text, "k").features[0].words == {"Reno": 1400, "Reno Nevada": 1}


@pytest.mark.parametrize(
    "text", ["n town k \n1 Palm Bay x \n2 Reno y \n3 Santa Rosa x \n", "heart rate k\n61 x\n7 y\n"]
)
def test_unaligned_values_with_spaces_are_rejected(tmp_path: Path, text: str) -> None:
    with pytest.raises(TableError, match=r"line 2: .*double quotes"):
        import_content(tmp_path, text, "k")


@pytest.mark.parametrize(
    ("separator", "remarks"),
    [
        ("\t", ["fine", '"new" seal', "fine"]),
        ("\t", ['"open', "fine", "fine"]),
        ("\t", ["fine", '"', '"', "fine"]),
        ("|", ['"a', "fine", 'pipe 5"']),
        (",", ["fine", '"new" seal', "fine"]),
        ("\t", ["fine"] * 1600 + ['"new" seal']),
        (",", ["fine", '"', '"', 'pipe 5"']),
        (",", ['"a', "fine", 'pipe 5"']),
    ],
    ids=["inside", "unclosed", "ditto", "pair", "comma", "late", "comma ditto", "comma pair"],
)
def test_stray_quotes_are_part_of_their_cells(
    tmp_path: Path, separator: str, remarks: list[str]
) -> None:
    """Stray quotes neither stop the import nor join rows."""
    rows = [("n", "remark", "k"), *((str(n), text, "xy"[n % 2]) for n, text in enumerate(remarks))]
    done = import_content(tmp_path, "".join(separator.join(row) + "\n" for row in rows), "k")
    assert cells(tmp_path, done)["remark"] == remarks


def test_line_that_overflows_its_column_is_rejected(tmp_path: Path) -> None:
    """The line must not be mistaken for the end of the header."""
    text = "town    n  k\nReno    1  a\nSanta Rosa Beach  2  b\nTulsa   3  b\n"
    with pytest.raises(TableError, match="line 3"):
        import_content(tmp_path, text, "k")


def test_a_header_above_row_names_is_found_without_numbers(tmp_path: Path) -> None:
    """Every data row has more non-empty cells than the header."""
    assert import_content(tmp_path, ",c,k\nr1,red,u\nr2,blue,v\n", "k").rows == 2


def test_a_quoted_cell_may_still_span_lines(tmp_path: Path) -> None:
    done = import_content(tmp_path, 'k\tn\tremark\nx\t1\t"two\nlines"\ny\t2\tfine\n', "k")
    assert cells(tmp_path, done)["remark"] == ["two\nlines", "fine"]


@pytest.mark.parametrize(
    ("start", "name"),
    [
        (b"HEADER RECORD*******LIBRARY HEADER RECORD!!!!!!!" + b"0" * 30 + b"\0" * 9, "SAS"),
        (b"HEADER RECORD*******LIBV8   HEADER RECORD!!!!!!!" + b"0" * 30 + b"\0" * 9, "SAS"),
        (b"**COMPRESSED** " * 5, "SAS"),
        (b"\xc1\xe2\xc3\xc9\xc9@" * 7 + b"ASCII SPSS PORT FILE\r\n0 1\r\n", "SPSS"),
        ((b"0" * 80 + b"\r\n") * 5 + b"0" * 56 + b"SPSSPORTA8/", "SPSS"),
        (b"\0\1\0\0Standard ACE DB\0", "Access"),
        (b"\x03\x7e\x01\x0e\x05\0\0\0\x61\0\x10\0\0\0", "dBase"),
        (b"Obj\x01\x04\x14avro.codec\0", "Avro"),
    ],
)
def test_unsupported_format_is_named_in_the_error(tmp_path: Path, start: bytes, name: str) -> None:
    """The error suggests exporting the table as CSV."""
    with pytest.raises(TableError, match=f"is an? {name} .*CSV"):
        import_content(tmp_path, start, "k")


JOINED = 'remark,k\nfine,x\n"a,y\nfine,x\npipe 5",y\nfine,y\n'


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("separator", ",;")
@pytest.mark.parametrize("last", ["good", '"well, maybe"', '"two\nlines"'])
def test_quotes_that_may_have_joined_rows_are_reported(tmp_path, separator, end, last):
    """The file is valid CSV with four rows, but was probably meant to have six."""
    text = f"{JOINED}{last},x\n".replace(",", separator).replace("\n", end)
    done = import_content(tmp_path, text.encode(), "k")
    assert done.rows == 4
    assert "lines 3 to 5 are read as one row" in str(done.notes[0])


@pytest.mark.parametrize(
    "text",
    [
        '"remark","k"\n"fine","x"\n"good","y"\n',
        'remark,k\n5" pipe,x\n6" pipe,y\n',
        JOINED.replace('"a,y', '"a'),
        JOINED + '"two\nlines",x\n' * 2,
    ],
    ids=["all quoted", "inches", "incomplete line", "mostly prose"],
)
def test_intended_quotes_are_not_reported(tmp_path, text):
    assert not any("one row" in note.text for note in import_content(tmp_path, text, "k").notes)
