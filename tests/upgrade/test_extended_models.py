"""A recorded model that gained a class still names that class and the version that it extended.

``python -m tests.upgrade.test_extended_models 1`` records one.
"""

import sys
from pathlib import Path

import pytest
from roost.coordinator.adapters.model_cache import read_new_classes
from roost.coordinator.core.model.new_classes import NewClasses
from roost.modeling.architectures import init_mlp
from roost.protocol.round.formats.model import encode_safetensors, parse_model
from roost.tables import schema_from_json
from roost.tables.model_extension import Extension, extend_model

from tests.tables.test_model_extension import schema

FOLDER = Path(__file__).parent / "extended_models"


def record():
    tensors, metadata = init_mlp([1, 8, 2], 0), {"schema": schema("ok", "worn").to_json()}
    return encode_safetensors(*extend_model(tensors, metadata, Extension(("jam",)), parent=4))


@pytest.mark.parametrize("path", sorted(FOLDER.iterdir()), ids=lambda path: path.stem)
def test_recorded_extension_keeps_its_new_class_and_parent(path):
    """TABLE-070."""
    metadata = parse_model(path.read_bytes()).metadata
    assert read_new_classes(metadata) == NewClasses({"jam": 0}, parent=4)
    assert schema_from_json(metadata["schema"]).is_extended


if __name__ == "__main__":
    (FOLDER / f"{sys.argv[1]}.safetensors").write_bytes(record())
