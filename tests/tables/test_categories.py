"""A word that was written in two ways is one; words that differ for real stay two."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.tables import (
    ReadOptions,
    Schema,
    combine_table_summaries,
    encode_record,
    encode_table,
    import_table,
    merge_schemas,
)


def taken(folder: Path, cells: list[str], **said: Any) -> tuple[list[str], list[int], list[str]]:
    """Return the classes of some cells, the class of each, and the notes."""
    rows = "".join(f"{n % 7},{cell}\n" for n, cell in enumerate(cells))
    (folder / "t.csv").write_text(f"a,k\n{rows}")
    done = import_table(folder / "t.csv", folder / "data", "k", ReadOptions(**said))
    return (
        [*done.label.classes],
        np.load(folder / "data/label.npy").tolist(),
        [*map(str, done.notes)],
    )


@pytest.mark.parametrize(
    ("cells", "classes"),
    [
        (["OK", "ok", "OK", " Ok ", "bad"], ["OK", "bad"]),
        (["on  duty", "on duty", "on\u00a0duty", "on duty", "off"], ["off", "on duty"]),
        (["caf\u00e9", "cafe\u0301", "CAF\u00c9", "caf\u00e9", "bar"], ["bar", "caf\u00e9"]),
        (["\uff2f\uff2b", "OK", "OK", "OK", "bad"], ["OK", "bad"]),
        (["True", "1", "yes", "TRUE", "no", "0"], ["no", "yes"]),
        (["Yes", "y", "YES", "yes", "N", "No"], ["no", "yes"]),
    ],
)
def test_spelling_variants_merge_into_one_class(
    tmp_path: Path, cells: list[str], classes: list[str]
) -> None:
    """The most common spelling names the class."""
    found, places, notes = taken(tmp_path, cells)
    assert found == classes
    assert len({*places[:4]}) == 1
    assert places[0] != places[-1]
    assert bool(notes) == (
        classes != ["no", "yes"] and len({*map(str.strip, cells)}) > len(classes)
    )


def test_case_variants_stay_distinct_with_exact_words_or_no_other_class(tmp_path: Path) -> None:
    cells = ["M", "m", "F"] * 3
    found, places, [note] = taken(tmp_path, cells)
    assert (found, places[:3]) == (["F", "M"], [1, 1, 0])
    assert note == "'m' is treated as 'M' in column 'k' (override with --exact-words)"
    assert taken(tmp_path, cells, exact_words=True)[0] == ["F", "M", "m"]
    found, _, [note] = taken(tmp_path, ["AA", "Aa", "aa"] * 3)
    assert found == ["AA", "Aa", "aa"]
    assert note == "'AA' and 'Aa' are separate categories in column 'k'"


def schema_of(folder: Path, text: str, **said: Any) -> Schema:
    """Return the schema of one table."""
    (folder / "t.csv").write_text(text)
    import_table(folder / "t.csv", folder / "data", "k", ReadOptions(**said))
    return merge_schemas({"p": json.loads((folder / "data" / "table.json").read_text())})[0]


def test_spelling_variants_share_one_input_at_prediction(tmp_path: Path) -> None:
    schema = schema_of(tmp_path, "c,k\nRed,0\nred,1\nred,0\nblue,1\n")
    assert schema.inputs[0].words == ("blue", "red")
    (tmp_path / "new.csv").write_text("c\nRED\n Blue\npink\n")
    unknown: dict[str, str] = {}
    [[_, inputs]] = encode_table(tmp_path / "new.csv", schema, ReadOptions(), unknown)[1]
    assert (inputs, unknown) == ([[0, 1, 0], [1, 0, 0]], {"c": "pink"})
    assert encode_record({"c": "RED"}, schema) == [0, 1]


def test_exact_words_survive_the_merge_and_ambiguous_spelling_is_unknown(tmp_path: Path) -> None:
    schema = schema_of(tmp_path, "c,k\nRed,0\nred,1\nblue,1\n", exact_words=True)
    assert schema.inputs[0].words == ("Red", "blue", "red")
    assert encode_record({"c": "RED"}, schema) == [0, 0, 0]


def test_summary_without_the_exact_flag_has_its_spellings_merged() -> None:
    """Older releases do not send the flag."""

    def told(classes: list[str], **more: bool) -> dict[str, Any]:
        inputs = [{"name": "a", "kind": "number", "sum": 1, "squares": 1, "count": 2}]
        output = {"name": "k", "kind": "classes", "classes": classes, **more}
        return {"v": 1, "inputs": inputs, "output": output}

    old, other = told(["OK", "ok", "bad"]), told(["ok", "bad"])
    assert merge_schemas({"p": old, "q": other})[0].output.classes == ("bad", "ok")
    exact = {"p": told(["OK", "ok", "bad"], exact=True), "q": other}
    for tables in (exact, {"site": combine_table_summaries(exact), "q": other}):
        assert merge_schemas(tables)[0].output.classes == ("OK", "bad", "ok")
    assert merge_schemas({"p": told(["AA", "Aa", "aa"])})[0].output.classes == ("AA", "Aa", "aa")
