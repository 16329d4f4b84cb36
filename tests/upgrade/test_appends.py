"""Tables of earlier releases accept appends, and released guests read the result."""

import functools
import json
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from roost.tables import ReadOptions, TableError, append_table, import_table
from roost.tables.dictionary.importer import import_with_dictionary

from tests.client_wasm import runner
from tests.client_wasm.test_tables import model_for, schema_for
from tests.tables import test_dictionary_growth as growth
from tests.tables.test_analysis import analysis_columns, store
from tests.tables.test_append import append, contents, load
from tests.tables.test_mappings import EXPORT, IN_MONTHS, STUDY, downgrade_mapping
from tests.upgrade.test_tables import GUESTS, KEPT

RECORDED = Path(__file__).parent
FRUIT = "picked,weight,grams,colour,kind\n2026-03-15 10:00:09,0.5,150,RED,pear\n"


@pytest.mark.parametrize("recorded", KEPT, ids=lambda path: path.name)
def test_a_released_table_grows(tmp_path, recorded):
    shutil.copytree(recorded / "fruit", tmp_path / "data")
    features, labels = load(tmp_path, "features"), load(tmp_path, "label")
    assert append(tmp_path, FRUIT).added == 1
    np.testing.assert_array_equal(load(tmp_path, "features")[:-1], features)
    assert load(tmp_path, "label").tolist() == [*labels, 1]
    colours = json.loads(contents(tmp_path)["table.json"])["inputs"][-1]["words"]
    assert colours[int(load(tmp_path, "features")[-1, -1])] == "red"
    assert append(tmp_path, FRUIT).is_repeat


@pytest.mark.parametrize("has_grown", [False, True])
def test_the_file_of_a_released_table_is_not_added_again(tmp_path, has_grown):
    """TABLE-033: earlier releases stored no digest of the file."""
    header = "weight,colour,kind\n"
    rows = [f"{n / 10 if n % 9 else ''},{'RGB'[n % 3]},{'ab'[n % 2]}\n" for n in range(90)]
    (tmp_path / "t.csv").write_text(original := header + "".join(rows[:60]))
    import_table(tmp_path / "t.csv", tmp_path / "data", "kind")
    shutil.rmtree(tmp_path / ".data.history")
    if has_grown:
        assert append(tmp_path, header + "".join(rows[61:]) + "0.3,R,\n").added == 30
    with pytest.raises(TableError, match="earlier import"):
        append(tmp_path, original + rows[70])
    result = append(tmp_path, original)
    assert (result.is_repeat, result.rows) == (True, 90 if has_grown else 60)


def test_a_released_mapping_converts_appended_rows(tmp_path):
    study, file, folder = replace(STUDY, id=""), tmp_path / "t.csv", tmp_path / "data"
    file.write_text(EXPORT)
    import_with_dictionary(file, folder, study, IN_MONTHS, ReadOptions(label="died"), confirm=str)
    downgrade_mapping(tmp_path)
    shutil.rmtree(tmp_path / ".data.history")
    file.write_text(EXPORT.replace("600", "612"))
    append_table(file, folder, dictionary=study)
    append(tmp_path, EXPORT.replace("600", "624"))
    assert load(tmp_path, "x")[::2, 0].tolist() == [50, 51, 52]


def test_people_of_a_released_table_are_not_guessed(tmp_path):
    """TABLE-033."""
    shutil.copytree(RECORDED / "tables_with_ids/1/fruit", tmp_path / "data")
    with pytest.raises(TableError, match="original file once more with --replace"):
        append(tmp_path, FRUIT)


def test_a_recorded_digest_of_rows_identifies_their_file(tmp_path):
    shutil.copytree(RECORDED / "appends/2", tmp_path, dirs_exist_ok=True)
    assert append(tmp_path, "size,kind\n1.5,a\n2.5,b\n").is_repeat


def test_a_recorded_history_knows_the_skipped_rows_of_a_file(tmp_path):
    """DICT-044."""
    shutil.copytree(RECORDED / "appends/3", tmp_path, dirs_exist_ok=True)
    with pytest.raises(TableError, match="only the corrected rows"):
        growth.append(tmp_path / "data", growth.FEBRUARY.replace("icu", "west"))
    (tmp_path / "new.csv").write_bytes(growth.FEBRUARY.encode())
    assert append_table(tmp_path / "new.csv", tmp_path / "data", dictionary=growth.NEW).added == 1


def test_a_recorded_history_keeps_its_files_people_and_key(tmp_path):
    shutil.copytree(RECORDED / "appends/1", tmp_path, dirs_exist_ok=True)
    assert append(tmp_path, "id,visit\nada,1\nben,1\n").is_repeat
    assert append(tmp_path, "id,visit\nben,2\nada,3\n").repeated == 1
    assert analysis_columns(tmp_path / "data")["visit"] == [1, 3, 1, 2]


@pytest.mark.parametrize(
    "guest",
    [GUESTS[0], *(pytest.param(path, marks=pytest.mark.thorough) for path in GUESTS[1:])],
    ids=lambda path: path.stem,
)
def test_every_guest_trains_on_the_same_rows_after_an_append(tmp_path, guest, monkeypatch):
    """TABLE-034: each row has its own category, whose weights move only if it is trained on."""
    monkeypatch.setattr(runner, "guest_path", lambda: guest)
    monkeypatch.setattr(runner, "_compiled", functools.cache(runner._compiled.__wrapped__))

    def rows(start, stop):
        return "row,kind\n" + "".join(f"r{n},{'ab'[n % 2]}\n" for n in range(start, stop))

    def trained():
        files = {f"train/{name}": content for name, content in contents(tmp_path).items()}
        schema = schema_for(files)
        layers = runner.random_layers(schema.sizes, 0)
        after = runner.run(runner.Job(model_for(schema, layers), files)).layers
        moved = abs(after[0].weight - layers[0].weight)[0] > 1e-6
        return {int(word[1:]) for word in np.array(schema.inputs[0].words)[moved]}

    store(tmp_path, rows(0, 219), "kind", words=frozenset({"row"}))
    before = trained()
    append(tmp_path, rows(219, 243), max_rows=230)
    after = trained()
    assert len(after) == 207
    assert after - set(range(219, 243)) == before - set(range(13))
