"""Warnings of `roost model predict` and `roost model pull` for converted models."""

import io
from dataclasses import replace
from unittest.mock import Mock

import click
import numpy as np
import pytest
from roost.cli.commands.models import model
from roost.cli.commands.models.model_graph_predict import predict, write_predictions
from roost.client.errors import UsageError
from roost.client.model_download import save_model
from roost.protocol.round.formats.model import encode_model
from roost.tables import ReadOptions

from tests.datasets.graphs import bigram
from tests.support.media_models import series_model

CLASSIFIER = bigram(4, np.zeros((256, 2)), each_position=False, tokenizer={"type": "bytes"})
TRUNCATED = "texts truncated to their first 4 tokens: 1"


@pytest.mark.parametrize(
    ("name", "content", "given", "expected"),
    [
        ("new.csv", "id,text\n1,good\n2,bad\n", {"text": "text"}, []),
        ("new.csv", "id,text\n1,good\n2,\n3,bad\n", {"text": "text"},
         ["rows skipped because their text is empty: 1"]),
        ("new.csv", "id,text\n1,good\n2,\ufeff\n3,bad\n", {"text": "text"},
         ["rows skipped because their text is empty: 1"]),
        ("new.csv", "id,text\n1,good\n2,great\n", {"text": "text"}, [TRUNCATED]),
        ("new.txt", "great", {}, [TRUNCATED]),
        ("unused", "", {"prompt": "great"}, [TRUNCATED]),
    ],
)  # fmt: skip
def test_predict_reports_the_text_that_it_ignores(tmp_path, name, content, given, expected):
    (tmp_path / name).write_text(content)
    notes = []
    predict(Mock(out=Mock(note=notes.append)), CLASSIFIER, [tmp_path / name], given, ReadOptions())
    assert notes == expected


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({"text": "text"}, ["input", "good", "bad"]),
        ({"id_column": "ticket"}, ["id,input", "007,good", "NA,bad"]),
    ],
)
def test_predict_copies_row_ids_on_request(tmp_path, given, expected):
    table, out = tmp_path / "new.csv", io.BytesIO()
    table.write_bytes(b"\xef\xbb\xbfTicket,text\r\n007,good\r\n008,\r\nNA,bad\r\n")
    predictions = predict(Mock(), CLASSIFIER, [table], {"top": 1, **given}, ReadOptions())
    write_predictions(predictions, out, as_json=False)
    assert [row.rsplit(",", 2)[0] for row in out.getvalue().decode().splitlines()] == expected


def test_predict_names_an_empty_file(tmp_path):
    (tmp_path / "a.txt").write_text("good")
    (tmp_path / "b.txt").touch()
    with pytest.raises(UsageError, match=r"b\.txt has no text"):
        predict(Mock(), CLASSIFIER, [tmp_path], {}, ReadOptions())


def test_predict_refuses_an_id_column_for_a_time_series(tmp_path):
    table = tmp_path / "new.csv"
    table.write_text("flow,heat\n1.5,20.5\n2.5,21.5\n")
    with (
        click.Context(model.predict),
        pytest.raises(UsageError, match="--id-column does not apply"),
    ):
        predict(Mock(), series_model(), [table], {"id_column": "flow"}, ReadOptions())


@pytest.mark.parametrize("has_config", [False, True])
def test_pull_warns_that_transformers_cannot_load_a_wrapped_backbone(tmp_path, has_config):
    tensors = dict.fromkeys(["backbone.weight", "head.weight"], np.ones(1, np.float32))
    file, target, warnings = tmp_path / "download", tmp_path / "pulled", []
    file.write_bytes(encode_model(replace(CLASSIFIER, tensors=tensors)))
    target.mkdir()
    if has_config:
        (target / "config.json").write_text("{}")
    save_model(Mock(), file, target, 1, warnings.append)
    (warning,) = map(str, warnings)
    assert "`from_pretrained` cannot load" in warning
