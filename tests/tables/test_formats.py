"""Files of other programs: read, or refused with what makes a table of them."""

import json
from pathlib import Path

import numpy as np
import pytest
from roost.tables import ImportedTable, TableError, import_table

ROWS = [{"a": n / 2, "w": "pqr"[n % 3], "k": "xy"[n % 2]} for n in range(6)]


def taken(folder: Path, content: str | bytes) -> ImportedTable:
    """Import a file's content."""
    (folder / "t").write_bytes(content.encode() if isinstance(content, str) else content)
    return import_table(folder / "t", folder / "data", "k")


@pytest.mark.parametrize(
    "content",
    [
        "".join(json.dumps(row) + "\n" for row in ROWS),
        "\ufeff" + "".join(json.dumps(row) + "\r\n" for row in ROWS),
        json.dumps(ROWS),
        json.dumps(ROWS, indent=1),
        json.dumps({name: {str(n): row[name] for n, row in enumerate(ROWS)} for name in "awk"}),
        json.dumps({str(n): row for n, row in enumerate(ROWS)}),
        "sep=;\na;w;k\n" + "".join(f"{r['a']};{r['w']};{r['k']}\n" for r in ROWS),
        '"a" "w" "k"\n'
        + "".join(f'"{n}" {r["a"]} "{r["w"]}" "{r["k"]}"\n' for n, r in enumerate(ROWS, 1)),
        '"a","w","k"\n'
        + "".join(f'"car {n}",{r["a"]},"{r["w"]}","{r["k"]}"\n' for n, r in enumerate(ROWS)),
    ],
    ids=[
        "lines",
        "with a mark",
        "list",
        "on many lines",
        "pandas",
        "by index",
        "Excel",
        "R",
        "R with names",
    ],
)
def test_other_text_formats_import_as_the_same_table(tmp_path: Path, content: str) -> None:
    """R omits the header of the row-name column."""
    done = taken(tmp_path, content)
    assert [each.name for each in done.features] == ["a", "w"]
    assert {name: count for name, (_, count) in done.label.classes.items()} == {"x": 3, "y": 3}
    found = np.load(tmp_path / "data" / "features.npy")
    assert found.tolist() == [[n / 2, n % 3] for n in range(6)]


def test_nested_json_objects_are_flattened_into_columns(tmp_path: Path) -> None:
    rows = [{"on": {"t": n, "h": 5 - n}, "k": "xy"[n % 2]} for n in range(5)]
    content = "".join(json.dumps(row) + "\n" for row in rows) + '{"on": {"t": null}, "k": "y"}'
    done = taken(tmp_path, content)
    assert [(each.name, each.missing) for each in done.features] == [("on.t", 1), ("on.h", 1)]


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ('{"a": 1, "k": "x"}\n{"a": 2, "k"', "is corrupt or truncated: save it again"),
        ('{"a": 1, "k": "x"}\n[1, 2]', "row 2 is not a JSON object"),
        (
            "a,w,k\n1,'p, q',x\n2,'q, r',y\n",
            "the header has 3 names (a, w, k), but there are 4 columns",
        ),
        ("size fruit k\n1 red apple x\n2 dry plum y\n", "the header has 3 names (size, fruit, k)"),
        (
            "a,w,k\n1,p,x\n2,q",
            "line 3: 2 cells, but there are 3 columns; the file may be truncated",
        ),
        ('a,w,k\n1,p,x\n2,"q', "a quote is not closed, or the file is truncated"),
        ('a,w,k\n1,"p \\"q\\" r",x\n', 'a quote within quotes must be written twice, as ""'),
        (f"a,w,k\n1,{'p' * (1 << 20)}p,x\n", "field larger than field limit"),
        ("-- Dump\n\nCREATE TABLE t (a int);\n", "a SQL script, not a table of rows: export"),
        ("1 1:0.5 2:0.7\n0 1:0.1 2:0.2\n", "in LIBSVM's format"),
        ("version https://git-lfs.github.com/spec/v1\n", "fetch it with git lfs pull"),
        (b"BZh91AY", "compressed with bzip2: unpack it first"),
        (b"\xfd7zXZ\0", "compressed with xz: unpack it first"),
        (b"7z\xbc\xaf\x27\x1c", "an archive: unpack it first"),
        (b"$FL2@(#)", "an SPSS file"),
        (b"<stata_dta><header>", "a Stata file"),
        (b"r\x02\x01\0rest", "a Stata file"),
        (b"\x89HDF\r\n\x1a\n", "an HDF5 or MATLAB file"),
        (b"\x93NUMPY\x01\0", "a NumPy or pickle file: save the table with to_csv"),
        (b"a,k\n1,x\n" + bytes(99), "NUL bytes. Save its table as CSV, or copy it again"),
    ],
)
def test_unreadable_file_error_suggests_a_fix(
    tmp_path: Path, content: str | bytes, said: str
) -> None:
    with pytest.raises(TableError) as caught:
        taken(tmp_path, content)
    assert said in str(caught.value)


def test_a_long_cell_is_read(tmp_path: Path) -> None:
    """The limit is 1 MiB."""
    rows = "".join(f"{n},{'p' * 200_000},{'xy'[n % 2]}\n" for n in range(4))
    assert taken(tmp_path, f"a,w,k\n{rows}").rows == 4


@pytest.mark.extra
def test_parquet_feather_and_orc_are_imported(tmp_path: Path) -> None:
    """Covers nanosecond timestamps and text stored as binary."""
    pa = pytest.importorskip("pyarrow", reason="SKIPPED LOUDLY: pyarrow is not installed")
    from pyarrow import feather, orc, parquet  # noqa: PLC0415 - an extra

    columns = {"a": [1.5, 2.5], "k": pa.array([b"x", b"y"])}
    timed = {"t": pa.array([1, 86_400_000_000_001], pa.timestamp("ns")), **columns}
    for table, write in (
        (timed, parquet.write_table),
        (timed, feather.write_feather),
        (columns, orc.write_table),
    ):
        write(pa.table(table), str(tmp_path / "t"))
        done = import_table(tmp_path / "t", tmp_path / "data", "k")
        assert list(done.label.classes) == ["x", "y"]
        assert [each.total for each in done.features] == [1.0, 4.0][-len(done.features) :]
