"""The coordinator's handler extends a cached table model to fit the devices' surveys."""

import json
from dataclasses import replace

import pytest
from roost.client.tabular.model_builder import model_from_schema
from roost.coordinator.adapters.model_cache import ModelCache, read_new_classes
from roost.coordinator.adapters.model_extension import ModelExtender
from roost.coordinator.core.effects import ExtendModel
from roost.coordinator.core.model.new_classes import NewClasses
from roost.protocol.round.formats.model import digest, encode_model, parse_model
from roost.protocol.round.published_dictionaries import AnnouncedDictionary
from roost.tables import schema_from_json
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.dictionary.table_schema import parse_table_schema

from tests.coordinator.world import version
from tests.tables.test_model_extension import schema, survey


@pytest.mark.parametrize("architecture", ["mlp", "trees"])
def test_a_model_is_read_and_then_extended(tmp_path, architecture):
    """TABLE-073."""
    model = model_from_schema(schema("no", "yes"), [4], 0, architecture=architecture)
    cache = ModelCache(tmp_path)
    cache.path(digest(model.tensors)).write_bytes(encode_model(model))
    extender = ModelExtender(cache, lambda *_: None, lambda: 1.0)

    def check(*tables, **fields):
        effect = ExtendModel("extend-1", "fl/models/m_v0", digest(model.tensors), "", **fields)
        surveys = ("not JSON", *map(json.dumps, tables)) if tables else None
        [event] = extender(replace(effect, surveys=surveys))
        return event

    assert (check().classes, check().needs_statistics) == (2, False)
    assert check(survey("no")).digest is None
    assert "AUC needs two" in check(survey("jam"), needs_two_classes=True).problem
    event = check(survey("no", "jam"), version=0)
    metadata = parse_model(cache.path(event.digest).read_bytes()).metadata
    assert schema_from_json(metadata["schema"]).output.classes == ("jam", "no", "yes")
    assert cache.describe(event.digest).new_classes == NewClasses({"jam": 0}, 0)
    [read] = extender(ExtendModel("extend-2", "fl/models/m_v1", event.digest, ""))
    assert (check().is_extended, read.is_extended) == (False, True)
    assert (event.summary, metadata["architecture"]) == ("adds the class jam", architecture)
    cache.path(digest(model.tensors)).unlink()
    assert "could not be read" in check().problem


def test_a_model_gains_the_classes_of_the_dictionary_that_devices_announce(tmp_path):
    """TABLE-073. A dictionary that was published again under the same name is ignored."""
    label = {"name": schema("no").output.name, "categories": ["no", "yes", "jam"]}
    stored = {"fields": [{**label, "type": "string"}]}
    tag = conformance_tag(replace(parse_table_schema(stored), reference="trial@0"))
    model, cache = model_from_schema(schema("no", "yes"), [4], 0), ModelCache(tmp_path)
    carrier = model_from_schema(schema("no", "yes"), [1], 0)
    cache.path(digest(model.tensors)).write_bytes(encode_model(model))

    def check(announced, **metadata):
        key = digest(carrier.tensors)
        cache.path(key).write_bytes(encode_model(replace(carrier, metadata=metadata)))
        dictionary = AnnouncedDictionary(announced, version(0, key, name="trial_dictionary"))
        effect = ExtendModel("extend-1", "m", digest(model.tensors), "", (), dictionary=dictionary)
        [event] = ModelExtender(cache, lambda *_: None, lambda: 1.0)(effect)
        return event.summary, event.problem

    assert check(tag, dictionary=json.dumps(stored)) == ("adds the class jam", None)
    assert check("trial@0 (other)", dictionary=json.dumps(stored)) == ("", None)
    assert check(tag, architecture="mlp") == ("", None)


@pytest.mark.parametrize(
    "text", ["", "[1]", '{"classes": 1}', '{"classes": {"jam": "0"}, "parent": "1"}']
)
def test_malformed_new_classes_are_ignored(text):
    assert read_new_classes({"new_classes": text}) == NewClasses()
