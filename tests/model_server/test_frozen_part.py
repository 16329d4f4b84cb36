"""The versions of a model share their frozen part (MODEL-065)."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import safetensors.numpy
from roost.ios_bridge.adapters.file_parts import cache_file
from roost.ios_bridge.adapters.file_stores import FileCache
from roost.model_server.adapters.frozen_part import find_frozen_part
from roost.modeling.graph_models import graph_model
from roost.protocol.round.formats.frozen_ranges import FrozenPart
from roost.protocol.round.formats.model import encode_model
from roost.protocol.round.formats.non_trainable import FROZEN
from roost.protocol.round.formats.tensorfile import UPDATE_DTYPES, read_layout

from tests.support.frozen_models import frozen_mlp
from tests.support.tensor_files import quantize_model

MODEL = frozen_mlp(256)
METADATA = {**MODEL.metadata, "tokenizer_json": '"é"\n' * 9000, "input": "x" * 5000}
FIRST = encode_model(replace(MODEL, metadata=METADATA))


@pytest.fixture
def part_of(tmp_path):
    def find(content):
        (tmp_path / "model").write_bytes(content)
        return find_frozen_part(tmp_path / "model")

    return find


@pytest.mark.parametrize("convert", [bytes, quantize_model])
def test_part_covers_everything_but_the_head_and_the_label(part_of, convert):
    tensors = {**MODEL.tensors, "head.4": -MODEL.tensors["head.4"]}
    later = safetensors.numpy.save(tensors, {"roost_ancestry": "r" * 5000, **METADATA})
    part = part_of(convert(FIRST))
    assert len(convert(FIRST)) - part.size < 4000
    assert part_of(convert(later)).sha256 == part.sha256
    other = encode_model(replace(frozen_mlp(256, seed=1), metadata=METADATA))
    assert part_of(convert(other)).sha256 != part.sha256


def test_other_models_have_no_part(part_of):
    for metadata in ({}, {FROZEN: '["frozen.2", "unknown"]'}):
        assert part_of(encode_model(replace(MODEL, metadata=metadata))) is None
    assert part_of(b'{"w": [1], "b": 0}') is part_of(FIRST[:-1]) is None


def test_conversion_removes_the_negative_zeros_that_aggregation_would_change():
    tensors = {"frozen.0": np.array([-0.0, -1], "f4")}
    graph = MODEL.metadata["graph"]
    converted = SimpleNamespace(graph=graph, tensors=tensors, trained=(), output_shape=(10,))
    assert np.signbit(graph_model(converted).tensors["frozen.0"]).tolist() == [False, True]


def test_bridge_offers_only_parts_that_belong_to_the_file(part_of, tmp_path):
    """PHONE-090."""
    cache, path = FileCache(tmp_path / "cache", 10**7), tmp_path / "model"
    part = part_of(FIRST)
    file = cache_file(cache, "model", path, part)
    assert cache.find(file.sha256).read_bytes() == FIRST
    assert cache.find(file.parts.rest).stat().st_size == len(FIRST) - part.size
    path.write_bytes(FIRST.replace(b"xxxx", b"yyyy"))
    assert cache_file(cache, "model", path, part).parts is None


def test_coordinator_identifies_the_part_that_devices_cache(part_of):
    """MODEL-066."""
    small = encode_model(frozen_mlp(16))
    contents = [small, *(encode_model(frozen_mlp(8192, seed=seed)) for seed in (0, 1))]
    inline, first, second = (
        FrozenPart.of(read_layout(content, UPDATE_DTYPES), content) for content in contents
    )
    assert inline is None
    assert first.size == second.size == part_of(contents[1]).size
    assert first != second


def test_metadata_with_other_escapes_is_not_part_of_it(part_of):
    escaped = FIRST.replace(b"xxxxxx", rb"\u0078", 1)
    assert part_of(escaped).size < part_of(FIRST).size - 5000
