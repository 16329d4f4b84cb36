"""A risk model that a release built from a dictionary still trains with its stored defaults.

``python -m tests.upgrade.test_model_defaults COMMIT`` records one with that commit's code. Never
change a recording.
"""

import sys
from dataclasses import replace
from pathlib import Path

import pytest
from roost.client.requests.model_defaults import complete_hyperparams
from roost.client.tabular.dictionary_model import model_from_dictionary
from roost.protocol.round.formats.model import encode_model, parse_model
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.model_dictionary import columns_from_dictionary
from roost.tables.schemas.schema import SchemaSource

from tests.support.releases import call_in_release

FOLDER = Path(__file__).with_name("model_defaults")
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


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*")), ids=lambda path: path.stem)
@pytest.mark.parametrize(
    ("strategy", "expected"),
    [
        ("fedavg", {"epochs": 30, "batch_size": 65_536, "lr": 0.2, "scaffold": 1}),
        ("fedadam", {"epochs": 10, "batch_size": 128}),
    ],
)
def test_a_request_gets_the_stored_defaults_for_its_strategy(file, strategy, expected):
    """DATASET-070."""
    metadata = parse_model(file.read_bytes()).metadata
    assert complete_hyperparams({"strategy": strategy}, metadata)["hyperparams"] == expected


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
