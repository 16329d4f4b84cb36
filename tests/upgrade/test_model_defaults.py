"""A risk model that a release built from a dictionary still trains with its stored defaults.

``python -m tests.upgrade.test_model_defaults COMMIT`` records one with that commit's code. Never
change a recording.
"""

import sys
from dataclasses import replace
from pathlib import Path

import pytest
from pydantic import TypeAdapter
from roost.client.requests.model_defaults import complete_hyperparams
from roost.client.requests.recipe import find_recipe
from roost.client.tabular.dictionary_model import model_from_dictionary
from roost.coordinator.core.experiment.state import Training
from roost.model_server.core.states import Version
from roost.protocol.round.formats.model import encode_model, parse_model
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.model_dictionary import columns_from_dictionary
from roost.tables.schemas.schema import SchemaSource

from tests.support.partial_requests import partial_request
from tests.support.releases import call_in_release

FOLDER = Path(__file__).with_name("model_defaults")
BEFORE_RECIPE = FOLDER / "f58996fd.safetensors"
WITH_RECIPE = sorted(set(FOLDER.glob("*")) - {BEFORE_RECIPE})
FIELDS = [
    {"name": "age", "type": "number", "constraints": {"minimum": 0, "maximum": 120}},
    {"name": "died", "type": "boolean"},
]


def write_recording(release):
    study = parse_table_schema({"fields": FIELDS})
    columns = columns_from_dictionary(study, "died")
    schema = replace(columns.schema(), source=SchemaSource.SECURE_SUM)
    FOLDER.mkdir(exist_ok=True)
    with (FOLDER / f"{release}.safetensors").open("xb") as file:
        file.write(encode_model(model_from_dictionary(study, columns, schema, [2], 0)))


@pytest.mark.parametrize(
    ("strategy", "expected"),
    [
        ("fedavg", {"epochs": 30, "batch_size": 65_536, "lr": 0.2, "scaffold": 1}),
        ("fedadam", {"epochs": 10, "batch_size": 128}),
    ],
)
def test_a_request_gets_the_stored_defaults_for_its_strategy(strategy, expected):
    """DATASET-070."""
    metadata = parse_model(BEFORE_RECIPE.read_bytes()).metadata
    assert find_recipe(partial_request({"strategy": strategy}), metadata) is None
    assert (
        complete_hyperparams(partial_request({"strategy": strategy}), metadata).hyperparams
        == expected
    )


@pytest.mark.parametrize(
    "fields",
    [{"hyperparams": {"scaffold": 0}}, {"participants_per_round": 2}, {"max_staleness": 2}],
)
def test_only_plain_fedavg_without_explicit_settings_gets_the_stored_scaffold(fields):
    """DATASET-070."""
    metadata = parse_model(BEFORE_RECIPE.read_bytes()).metadata
    expected = {"epochs": 10, "batch_size": 128} | fields.get("hyperparams", {})
    assert complete_hyperparams(partial_request(fields), metadata).hyperparams == expected


@pytest.mark.parametrize("file", WITH_RECIPE, ids=lambda path: path.stem)
def test_a_model_with_the_recorded_marker_trains_with_the_recipe(file):
    metadata = parse_model(file.read_bytes()).metadata
    assert find_recipe(partial_request({}), metadata) == {"clipping", "equal_steps", "scaffold"}


def test_a_recorded_round_of_the_recipe_keeps_its_settings():
    """Never change this record."""
    record = '{"default_steps":67,"recipe_hyperparams":{"lr":0.15},"name":"training"}'
    training = TypeAdapter(Training).validate_json(record)
    assert (training.default_steps, training.own_hyperparams("a")) == (67, {"lr": 0.15})


def test_a_recorded_regression_keeps_its_label_scale():
    """Never change this record."""
    record = (
        '{"name":"m","version":0,"topic":"t","digest":"d","sha256":"s","size":1,"form":"safetensors",'
        '"parent":null,"publish_id":"p","label_scale":2.5}'
    )
    assert TypeAdapter(Version).validate_json(record).label_scale == 2.5


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
