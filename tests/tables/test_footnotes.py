"""A source line below a delimited table is skipped, and a truncated file is refused (TABLE-023)."""

import pytest
from roost.tables import ReadOptions, TableError, import_table

ROWS = "country,growth,debt\nChad,1.5,40\nPeru,2.5,35\nFiji,3.5,80\n"


def store(folder, text, encoding="utf-8", **options):
    (folder / "t.csv").write_bytes(text.encode(encoding))
    return import_table(folder / "t.csv", folder / "data", None, ReadOptions(**options))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "cp1252"])
@pytest.mark.parametrize(
    "end", ["\n© IMF", '\n"Source: IMF, 2024"\n\n', ",,\nSource: IMF,,\nNote: é,,\n"]
)
def test_text_below_a_blank_line_is_skipped(tmp_path, end, encoding):
    text = (ROWS + end).replace("\n", "\r\n")
    table = store(tmp_path, text, encoding)
    assert (table.rows, "skipped as footnotes" in str(table.notes)) == (3, True)
    assert table.lines.used + sum(table.lines.skipped.values()) == len(text.splitlines())


@pytest.mark.parametrize("answer", [None, "skip"])
@pytest.mark.parametrize(
    "text",
    [
        ROWS + "Ma",
        ROWS + "Mali,4",
        ROWS + "\nMali,4",
        ROWS.replace("\n", "\n\n") + "Ma",
        ROWS + "\n12",
    ],
)
def test_a_truncated_file_is_refused(tmp_path, text, answer):
    with pytest.raises(TableError, match="may be truncated"):
        store(tmp_path, text, footnotes=answer)


@pytest.mark.parametrize("end", ["Source: IMF\n", "\nSource: IMF, 2024\n"])
def test_other_footnotes_need_the_option(tmp_path, end):
    with pytest.raises(TableError, match="use --footnotes skip"):
        store(tmp_path, ROWS + end)
    assert store(tmp_path, ROWS + end, footnotes="skip").rows == 3


def test_a_row_with_only_a_first_cell_can_be_kept(tmp_path):
    assert store(tmp_path, ROWS + "Mali,,\n").rows == 4
    assert store(tmp_path, ROWS + "\nMali,,\n", footnotes="keep").rows == 4
