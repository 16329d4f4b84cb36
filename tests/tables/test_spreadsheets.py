"""A workbook's sheet is the table that it shows."""

import datetime as dt
import re
import sys
import zipfile
from pathlib import Path
from typing import Any

import numpy as np
import openpyxl
import pytest
from roost.datasets.text import read_table_documents
from roost.tables import AmbiguousTableError, ReadOptions, TableError, import_table

pytestmark = pytest.mark.extra

ROWS = [
    ["Fruit of March"],
    ["weight", "ripe", "picked", "kind"],
    [0.9, True, dt.datetime(1970, 1, 2, tzinfo=None), "pear"],  # noqa: DTZ001 - as Excel has it
    [None, False, dt.datetime(1970, 1, 3, 12, tzinfo=None), "apple"],  # noqa: DTZ001
]


def book(folder: Path, *names: str) -> Path:
    """Write a workbook with these sheets, and an empty one."""
    made = openpyxl.Workbook()
    for name in names:
        sheet = made.create_sheet(name)
        for row in ROWS:
            sheet.append(row)
    made.save(folder / "t.xlsx")
    return folder / "t.xlsx"


def test_sheet_with_numbers_booleans_and_dates_is_imported(tmp_path: Path) -> None:
    done = import_table(book(tmp_path, "March"), tmp_path / "data", "kind")
    assert list(done.label.classes) == ["apple", "pear"]
    found = np.load(tmp_path / "data" / "features.npy")
    np.testing.assert_allclose(found, [[0.9, 1, 1], [np.nan, 0, 2.5]], rtol=1e-6)


def test_multiple_sheets_require_the_sheet_option(tmp_path: Path) -> None:
    file = book(tmp_path, "March", "April")
    with pytest.raises(
        AmbiguousTableError, match="2 sheets: March, April; answer with --sheet 'March'"
    ):
        import_table(file, tmp_path / "data", "kind")
    assert import_table(file, tmp_path / "data", "kind", ReadOptions(sheet="April")).rows == 2
    with pytest.raises(TableError, match="no sheet 'May'; it has Sheet, March, April"):
        import_table(file, tmp_path / "data", "kind", ReadOptions(sheet="May"))


def test_missing_reader_library_error_has_the_pip_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "python_calamine", None)
    with pytest.raises(TableError, match="pip install -U python-calamine"):
        import_table(book(tmp_path, "March"), tmp_path / "data", "kind")
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    (tmp_path / "t.parquet").write_bytes(b"PAR1rest")
    with pytest.raises(TableError, match="pip install pyarrow"):
        import_table(tmp_path / "t.parquet", tmp_path / "data", "kind")


def rewritten(file: Path, pattern: bytes, new: bytes) -> Path:
    """Change the XML of a workbook, as other programs write it."""
    made = file.with_name(f"new-{file.name}")
    with zipfile.ZipFile(file) as old, zipfile.ZipFile(made, "w") as out:
        for name in old.namelist():
            out.writestr(name, re.sub(pattern, new, old.read(name)))
    return made


def sheet_of(folder: Path, rows: list[list[Any]], *merged: str) -> Path:
    """Write a workbook of one sheet."""
    made = openpyxl.Workbook()
    for row in rows:
        made.worksheets[0].append(row)
    for cells in merged:
        made.worksheets[0].merge_cells(cells)
    made.save(folder / "one.xlsx")
    return folder / "one.xlsx"


@pytest.mark.parametrize("size", [b'<dimension ref="A1:B101"/>', b'<dimension ref="A1"/>', b""])
def test_all_rows_are_read_despite_a_wrong_or_missing_dimension(
    tmp_path: Path, size: bytes
) -> None:
    file = sheet_of(tmp_path, [["a", "k"], *([n, "xyz"[n // 100]] for n in range(300))])
    done = import_table(rewritten(file, rb"<dimension [^>]*>", size), tmp_path / "data", "k")
    assert {name: count for name, (_, count) in done.label.classes.items()} == {
        **dict.fromkeys("xyz", 100)
    }


@pytest.mark.parametrize("value", [rb"\1<v></v>", rb"\1<v>0</v>", rb"\1"])
def test_formulas_without_cached_values_are_rejected(tmp_path: Path, value: bytes) -> None:
    """Writer libraries do not evaluate formulas, and one stores zeros instead."""
    file = sheet_of(tmp_path, [["a", "f", "k"], [1, "=A2*2", "x"], [2, "=A3*2", "y"]])
    file = rewritten(file, rb"(<f>[^<]*</f>)<v ?/>", value)
    with pytest.raises(TableError, match=r"cell B2 .* open it in Excel or Libre"):
        import_table(file, tmp_path / "data", "k")


def test_formulas_are_read_from_their_cached_values(tmp_path: Path) -> None:
    file = sheet_of(tmp_path, [["a", "f", "k"], [1, "=A2*2", "x"], [2, "=A3*2", "y"]])
    file = rewritten(file, rb'(r="B2">)(<f>[^<]*</f>)<v ?/>', rb"\1\2<v>7</v>")
    file = rewritten(file, rb'(r="B3")>(<f>[^<]*</f>)<v ?/>', rb'\1 t="str">\2<v></v>')
    import_table(file, tmp_path / "data", "k")
    found = np.load(tmp_path / "data" / "features.npy")
    np.testing.assert_array_equal(found, [[1, 7], [2, np.nan]])


def test_merged_cell_value_fills_its_whole_range(tmp_path: Path) -> None:
    rows = [
        ["Fruit of March"],
        ["place", "size", None, "kind"],
        [None, "least", "most", None],
        ["north", 1, 2, "pear"],
        [None, 3, 4, "apple"],
        ["south", 5, 6, "pear"],
    ]
    file = sheet_of(tmp_path, rows, "A1:D1", "A2:A3", "B2:C2", "D2:D3", "A4:A5")
    done = import_table(file, tmp_path / "data", "kind")
    assert [each.name for each in done.features] == ["place", "size least", "size most"]
    assert done.features[0].words == {"north": 2, "south": 1}


def test_group_headers_are_ignored_when_column_names_are_unique(tmp_path: Path) -> None:
    rows = [
        ["where", None, "how", None],
        ["site", "row", "size", "k"],
        ["a", 1, 5, "x"],
        ["b", 1, 7, "y"],
    ]
    done = import_table(sheet_of(tmp_path, rows, "A1:B1", "C1:D1"), tmp_path / "data", "k")
    assert [each.name for each in done.features] == ["site", "row", "size"]


def test_single_column_sheet_is_ignored(tmp_path: Path) -> None:
    made = openpyxl.load_workbook(book(tmp_path, "March"))
    made.create_sheet("Read me", 0).append(["Weighed by Ann."])
    made.save(tmp_path / "t.xlsx")
    assert import_table(tmp_path / "t.xlsx", tmp_path / "data", "kind").rows == 2


def test_durations_error_cells_and_hidden_rows_are_imported(tmp_path: Path) -> None:
    rows = [
        ["lasted", "began", "n", "k"],
        [dt.timedelta(hours=25, minutes=30), dt.time(8, 15), 3, "x"],
        [dt.timedelta(minutes=30), dt.time(9, 45), "#DIV/0!", "y"],
    ]
    file = rewritten(sheet_of(tmp_path, rows), b'<row r="3"', b'<row r="3" hidden="1"')
    done = import_table(file, tmp_path / "data", "k")
    assert [each.kind for each in done.features] == ["time", "time", "number"]
    found = np.load(tmp_path / "data" / "features.npy")
    np.testing.assert_allclose(found, [[25.5, 8.25, 3], [0.5, 9.75, np.nan]])
    assert "1 hidden row is also read" in str(done.notes[0])


def test_hidden_rows_of_text_are_reported(tmp_path: Path) -> None:
    rows = [["text", "k"], ["too slow", "x"], ["filtered out", "y"]]
    file = rewritten(sheet_of(tmp_path, rows), b'<row r="3"', b'<row r="3" hidden="1"')
    notes = []
    assert len([*read_table_documents(file, "text", ReadOptions(), notes)]) == 2
    assert "1 hidden row is also read" in str(notes[0])


def test_hidden_sheet_is_ignored_unless_requested(tmp_path: Path) -> None:
    file = rewritten(
        book(tmp_path, "March", "Lists"), b'(name="Lists"[^>]*)"visible"', rb'\1"hidden"'
    )
    assert import_table(file, tmp_path / "data", "kind").rows == 2
    assert import_table(file, tmp_path / "data", "kind", ReadOptions(sheet="Lists")).rows == 2


def test_distant_stray_cell_is_rejected(tmp_path: Path) -> None:
    """The sheet would expand to billions of cells."""
    made = openpyxl.load_workbook(sheet_of(tmp_path, [["a", "k"], [1, "x"], [2, "y"]]))
    made.worksheets[0]["XFD1048576"] = " "
    made.save(tmp_path / "t.xlsx")
    with pytest.raises(TableError, match="delete stray cells far below or beside the table"):
        import_table(tmp_path / "t.xlsx", tmp_path / "data", "k")


def test_password_protected_workbook_is_rejected(tmp_path: Path) -> None:
    """Excel stores every encrypted workbook in the legacy container format."""
    shut = b"\xd0\xcf\x11\xe0" + bytes(600) + "EncryptedPackage".encode("utf-16-le") + bytes(600)
    (tmp_path / "t.xlsx").write_bytes(shut)
    with pytest.raises(TableError, match="is password-protected"):
        import_table(tmp_path / "t.xlsx", tmp_path / "data", "k")


def test_libreoffice_ods_sheet_is_imported(tmp_path: Path) -> None:
    names = ("office", "table", "text")
    spaces = "".join(
        f' xmlns:{name}="urn:oasis:names:tc:opendocument:xmlns:{name}:1.0"' for name in names
    )
    first = 'float" office:value="1.5" table:number-rows-spanned="2'
    others = ('date" office:date-value="1970-01-02', 'time" office:time-value="PT25H30M00S')
    table = [
        [f'string" office:string-value="{name}' for name in "adtk"],
        [first, *others, 'string" office:string-value="x'],
        [None, *others, 'string" office:string-value="y'],
    ]
    rows = ""
    for row in table:
        cells = (
            f'<table:table-cell office:value-type="{value}"/>'
            if value
            else "<table:covered-table-cell/>"
            for value in row
        )
        rows += f"<table:table-row>{''.join(cells)}</table:table-row>"
    with zipfile.ZipFile(tmp_path / "t.ods", "w") as out:
        out.writestr("mimetype", "application/vnd.oasis.opendocument.spreadsheet")
        out.writestr("META-INF/manifest.xml", f"<manifest{spaces}/>")
        out.writestr(
            "content.xml",
            f"<office:document-content{spaces}><office:body><office:spreadsheet>"
            f'<table:table table:name="S">{rows}</table:table>'
            "</office:spreadsheet></office:body></office:document-content>",
        )
    import_table(tmp_path / "t.ods", tmp_path / "data", "k")
    assert np.load(tmp_path / "data" / "x.npy").tolist() == [[1.5, 1, 25.5]] * 2


def test_a_parquet_file_is_read(tmp_path: Path) -> None:
    pyarrow = pytest.importorskip("pyarrow", reason="SKIPPED LOUDLY: pyarrow is not installed")
    parquet = pytest.importorskip("pyarrow.parquet")
    table = pyarrow.table({"a": [1.5, None], "k": ["x", "y"]})
    parquet.write_table(table, tmp_path / "t.parquet")
    import_table(tmp_path / "t.parquet", tmp_path / "data", "k")
    found = np.load(tmp_path / "data" / "features.npy")
    np.testing.assert_array_equal(found, [[1.5], [np.nan]])


@pytest.mark.parametrize("gap", [[], [[]]])
def test_footnotes_are_not_stored_as_rows(tmp_path: Path, gap: list[Any]) -> None:
    workbook, file = openpyxl.Workbook(), tmp_path / "t.xlsx"
    for row in [["ward", "beds"], ["north"], ["south", 4], ["west", 7], *gap, ["* Estimated"]]:
        workbook.active.append(row)
    workbook.save(file)
    if not gap:
        with pytest.raises(AmbiguousTableError, match="--footnotes skip"):
            import_table(file, tmp_path / "data")
        import_table(file, tmp_path / "data", None, ReadOptions(footnotes="skip"))
    table = import_table(file, tmp_path / "data")
    assert (table.rows, table.lines.skipped["footnote"]) == (3, 1)
    assert import_table(file, tmp_path / "data", None, ReadOptions(footnotes="keep")).rows == 4
