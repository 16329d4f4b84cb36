"""Each row of a table of texts is read as one document."""

import csv
import json

import pytest
from roost.datasets.text import read_table_documents
from roost.tables import ReadOptions


def read_back(path, names, texts):
    rows = [[text if name == "text" else at for name in names] for at, text in enumerate(texts)]
    with path.open("w", newline="", encoding="utf-8") as file:
        if path.suffix == ".csv":
            csv.writer(file).writerows([names, *rows])
        else:
            file.writelines(json.dumps(dict(zip(names, row, strict=True))) + "\n" for row in rows)
    return ["".join(row.chunks) for row in read_table_documents(path, "text", ReadOptions(), [])]


@pytest.mark.parametrize("name", ["texts.csv", "texts.jsonl"])
@pytest.mark.parametrize(
    ("columns", "text"),
    [
        (["text"], "Headline\n\nFirst paragraph"),
        (["text"], "\nFirst paragraph\n"),
        (["text", "id"], "Hello,\nmy card is lost"),
        (["text", "id"], "Hello, my card is lost\n"),
        (["id", "text"], "My card is lost\nThanks, Ann"),
        (["id", "text", "stars"], "Hello,\nthanks, Ann"),
    ],
)
def test_a_text_whose_lines_resemble_rows_is_not_split(tmp_path, name, columns, text):
    texts = ["good service", text, "too slow"]
    assert read_back(tmp_path / name, columns, texts) == texts


def test_half_of_an_emoji_becomes_the_replacement_character(tmp_path):
    texts = read_back(tmp_path / "texts.jsonl", ["id", "text"], ["cut \ud83d", "whole \U0001f44d"])
    assert texts == ["cut \ufffd", "whole \U0001f44d"]


@pytest.mark.parametrize("name", ["texts.csv", "texts.jsonl"])
@pytest.mark.parametrize(
    "texts",
    [
        ["too slow", "not sure", "yes", "no", "yes"],
        ["too slow", "10", "7"],
        ["too slow", "pasted\tcells", "well, maybe"],
    ],
)
def test_a_single_column_has_neither_units_nor_separators(tmp_path, name, texts):
    assert read_back(tmp_path / name, ["text"], texts) == texts


@pytest.mark.parametrize(
    "content",
    [
        "who,text\nann,too slow\nbob,yes\ncy,no\n",
        "age,text\nYour age?,Your opinion?\n31,too slow\n45,yes\n52,no\n",
    ],
)
def test_only_other_columns_reveal_a_second_header_row(tmp_path, content):
    (tmp_path / "survey.csv").write_text(content)
    rows = read_table_documents(tmp_path / "survey.csv", "text", ReadOptions(), [])
    assert [row.chunks for row in rows] == [["too slow"], ["yes"], ["no"]]


@pytest.mark.parametrize(("name", "is_reported"), [("texts.csv", True), ("texts.jsonl", False)])
def test_quotes_that_may_have_joined_texts_are_reported_only_for_text_files(
    tmp_path, name, is_reported
):
    read_back(tmp_path / name, ["text"], ["good service", "too slow\nmy screen is 15", "fine"])
    notes = []
    list(read_table_documents(tmp_path / name, "text", ReadOptions(), notes))
    assert any("lines 3 to 4 are read as one row" in str(note) for note in notes) == is_reported
