"""Mutated payloads against the real decoders, held against an independent oracle.

A decoder answers with what it read or with a numbered refusal, never with another exception; it
accepts what the oracle finds acceptable, and nothing else.
"""

import json
import random
import time
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from roost.protocol.round.formats.model import ModelFormat, digest, parse_model
from roost.protocol.round.formats.model_label import read_label
from roost.protocol.round.formats.tensorfile import digest_file, read_layout
from roost.protocol.round.formats.update import parse_update
from roost.protocol.task.request import TaskRequest
from roost.wire.json import MAX_DEPTH, dump_compact, read_object
from roost.wire.message import Message
from roost.wire.refusal import RejectedError

from tests.support.hypothesis_settings import examples

from . import oracle, samples
from .mutate import Mutator
from .shapes import BASE, raw_safetensors

SOON_S = 20.0
CHANCE = st.randoms(use_true_random=False)


def read(decode: Callable[[bytes], Any], payload: bytes) -> Any:
    """Return what a decoder makes of a payload, None for a refusal; nothing else may come."""
    began = time.monotonic()
    found, refused = None, None
    try:
        found = decode(payload)
    except RejectedError as error:
        refused = error
    assert time.monotonic() - began < SOON_S
    if refused is not None:
        assert 100 < refused.refusal.code < 400
        assert len(refused.detail) <= 1000
        assert refused.detail.encode()
    return found


@pytest.mark.parametrize("kind", samples.MESSAGES)
def test_unmutated_samples_are_valid(kind: type[Message]) -> None:
    payload = samples.text(kind)
    assert oracle.message(kind.__name__, payload) is True
    assert kind.decode(payload).encode()


@pytest.mark.parametrize("kind", samples.MESSAGES)
@given(chance=CHANCE)
@examples(150)
def test_message_is_accepted_only_when_valid_under_its_schema(
    kind: type[Message], chance: random.Random
) -> None:
    """WIRE-010, WIRE-014, WIRE-020, WIRE-061, WIRE-062."""
    payload = Mutator(chance).payload(samples.text(kind))
    found = read(kind.decode, payload)
    expected = oracle.message(kind.__name__, payload)
    if expected is not None:
        assert (found is not None) == expected, payload
    if found is not None:
        assert kind.decode(found.encode()) == found, "what was read can be written again"


@pytest.mark.parametrize(
    ("lengths", "is_valid"), [([640] * 8, True), ([641], False), ([10] * 9, False)]
)
def test_oracle_and_decoder_agree_on_the_limits_of_an_image_list(lengths, is_valid) -> None:
    """The JSON Schema limits only the total length (TASK-112)."""
    images = " ".join("file:".ljust(length, "x") for length in lengths)
    payload = json.dumps({"task_id": "t", "image": images}).encode()
    assert oracle.message("TaskRequest", payload) is is_valid
    assert (read(TaskRequest.decode, payload) is not None) is is_valid


@pytest.mark.parametrize("kind", samples.MESSAGES)
def test_oracle_and_decoder_agree_on_the_supported_versions(kind: type[Message]) -> None:
    """The JSON Schema does not limit the version (WIRE-013)."""
    for version in range(1, kind.VERSION + 2):
        payload = json.dumps({**samples.MESSAGES[kind], "v": version}).encode()
        is_accepted = read(kind.decode, payload) is not None
        assert oracle.message(kind.__name__, payload) is is_accepted, payload


def test_oracle_rejects_unknown_tensor_fields() -> None:
    """The reference library ignores unknown fields, which caused rare false mismatches."""
    header = b'{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4]%s}}'
    assert oracle.tensors(raw_safetensors(header % b"", bytes(4))) is not None
    assert oracle.tensors(raw_safetensors(header % b',"x":0', bytes(4))) is None


@given(chance=CHANCE)
@examples(150)
def test_update_parsing_matches_the_reference_library(chance: random.Random) -> None:
    """UPDATE-001, UPDATE-002, MODEL-010, MODEL-011."""
    payload = Mutator(chance).payload(chance.choice(samples.updates()))
    found = read(parse_update, payload)
    expected = oracle.update(payload, "r", BASE, samples.ARRAYS)
    if expected:
        assert found is not None, payload
        weight, arrays = expected
        assert found.num_samples == weight
        assert digest_file(found.file, found.layout) == digest(arrays)
    elif expected is False and found is not None:
        assert _differs(found), payload


def _differs(found: Any) -> bool:
    """Whether an update that can be read does not fit the round, which the core refuses."""
    said = (found.round_id, found.base_model_uri)
    if said != ("r", BASE) or not 0 < found.num_samples <= 1_000_000_000:
        return True
    binary = found.form is ModelFormat.SAFETENSORS
    has = {e.name: (e.shape, e.dtype if binary else "") for e in found.layout.entries}
    wants = {n: (a.shape, a.dtype.str if binary else "") for n, a in samples.ARRAYS.items()}
    return has != wants


@given(chance=CHANCE)
@examples(100)
def test_accepted_safetensors_file_matches_the_reference_library(chance: random.Random) -> None:
    """MODEL-010, MODEL-013."""
    file = samples.MODEL
    for _ in range(chance.choice((0, 1, 1, 2))):
        file = Mutator(chance).tensors(file)
    found = read(parse_model, file)
    expected = oracle.tensors(file)
    if found is not None and found.form is ModelFormat.SAFETENSORS:
        assert expected is not None, file
        assert digest(expected) == digest(found.tensors)
        assert digest_file(file, read_layout(file)) == digest(found.tensors)
    read(lambda payload: read_label(ModelFormat.SAFETENSORS, read_layout(payload).metadata), file)


@given(chance=CHANCE)
@examples(100)
def test_accepted_json_model_matches_numpy(chance: random.Random) -> None:
    """MODEL-002, MODEL-014."""
    payload = Mutator(chance).payload(samples.JSON_MODEL)
    found = read(parse_model, payload)
    if found is None or found.form is not ModelFormat.JSON:
        return
    said = oracle.content(payload)
    expected = oracle.tensors({name: said[name] for name in ("w", "b") if name in said})
    assert expected is not None
    assert digest(expected) == digest(found.tensors)
    read(lambda _payload: read_label(found.form, found.metadata), payload)


@given(chance=CHANCE)
@examples(100)
@example(random.Random(1))
def test_accepted_launch_messages_round_trip(chance: random.Random) -> None:
    """BIND-010, BIND-021."""
    payload = Mutator(chance).payload(chance.choice([samples.text(k) for k in samples.MESSAGES]))
    found = read(read_object, payload)
    if found is None:
        return
    again = dump_compact(found).encode()
    assert read_object(again) == found
    try:
        value = oracle.parse(payload)
    except oracle.Unspecified:
        return
    assert isinstance(value, dict)
    assert oracle._depth(value) <= MAX_DEPTH
