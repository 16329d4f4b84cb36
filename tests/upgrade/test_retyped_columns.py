"""Models and options from 74215343 work with columns that are now imported differently."""

import json

import pytest
from roost.tables import InputColumn, OutputColumn, ReadOptions, Schema, encode_table, import_table
from roost.tables.schemas.merge import describe_schema_mismatch

MONTHS, AMOUNTS = ("2025-03", "2025-04"), ("$5", "7")


def import_column(folder, header, cells, label="y", **options):
    """Import a table with one column besides `z` and `y`, and return its summary."""
    rows = [f"{cell},{row % 7}.5,{row % 2}" for row, cell in enumerate(cells * 15)]
    (folder / "t.csv").write_text("\n".join([f"{header},z,y", *rows]))
    import_table(
        folder / "t.csv", folder / "out", label, ReadOptions(**options), reset_mapping=True
    )
    return json.loads((folder / "out/table.json").read_bytes())


@pytest.mark.parametrize(
    ("column", "cells", "encoded", "fix"),
    [
        (InputColumn("x", "words", words=MONTHS), MONTHS, [1, 0], "--words 'x'"),
        (InputColumn("x", "words", words=AMOUNTS), AMOUNTS, [1, 0], "--words 'x'"),
        (InputColumn("x", "yes/no"), ("t", "t"), [1, 1], "true or false"),
        (InputColumn("# x", "number"), ("3", "8"), [3, 8], '"# x"'),
    ],
)
def test_an_earlier_model_predicts_and_training_names_a_working_fix(
    tmp_path, column, cells, encoded, fix
):
    schema = Schema((column,), OutputColumn("y", ("0", "1")))
    assert fix in describe_schema_mismatch(schema, import_column(tmp_path, column.name, cells))
    ((_, inputs),) = encode_table(tmp_path / "t.csv", schema, ReadOptions())[1]
    assert inputs[0][:2] == encoded
    header = fix if "#" in fix else column.name
    cells = ("true", "true") if "true" in fix else cells
    words = frozenset(["x"] if "--words" in fix else [])
    assert not describe_schema_mismatch(schema, import_column(tmp_path, header, cells, words=words))


def test_options_can_name_a_column_with_its_comment_mark(tmp_path):
    cells = ("0", "8", "5")
    table = import_column(tmp_path, "# x", cells, missing=frozenset(["# x=0"]))
    assert table["inputs"][0]["count"] == 30
    assert import_column(tmp_path, "# x", cells, "# x")["output"]["name"] == "# x"
    assert [c["name"] for c in import_column(tmp_path, "# x", cells, id="# x")["inputs"]] == ["z"]
