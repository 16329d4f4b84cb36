"""Messages: strict, bounded, versioned (WIRE rules)."""

import json
import re

import pytest
from roost.protocol.task.proplet_requests import StopReason, StopTask
from roost.protocol.task.request import TaskInput, TaskRequest
from roost.wire.blob import Manifest
from roost.wire.ids import derive_id
from roost.wire.message import MAX_JSON_BYTES
from roost.wire.refusal import MALFORMED, NEWER_VERSION, TOO_LARGE, Refusal, RejectedError


def refusal(payload: bytes) -> Refusal:
    """Return how a stop order is refused."""
    with pytest.raises(RejectedError) as caught:
        StopTask.decode(payload)
    return caught.value.refusal


def test_encode_and_decode_round_trip() -> None:
    message = StopTask(attempt=3, reason=StopReason.STALE)
    assert StopTask.decode(message.encode()) == message


def test_unknown_fields_are_ignored() -> None:
    """A newer sender may add fields within the same protocol version (WIRE-011)."""
    assert StopTask.decode(b'{"attempt":1,"reason":"stale","new":[1]}').attempt == 1


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"{",
        b"[]",
        b"null",
        b"\xff\xfe",
        b"[" * 100_000,
        b'{"attempt":"1","reason":"stale"}',
        b'{"attempt":1.5,"reason":"stale"}',
        b'{"attempt":1,"reason":"no such"}',
    ],
)
def test_invalid_payload_is_rejected_as_malformed(payload: bytes) -> None:
    """WIRE-010, WIRE-011."""
    assert refusal(payload) is MALFORMED


def test_newer_protocol_version_is_rejected() -> None:
    """WIRE-013."""
    assert refusal(b'{"attempt":1,"reason":"stale","v":2}') is NEWER_VERSION


def test_oversized_payload_is_rejected_before_parsing() -> None:
    """WIRE-010."""
    assert refusal(b" " * (MAX_JSON_BYTES + 1)) is TOO_LARGE


@pytest.mark.parametrize(
    ("fields", "fix"),
    [
        ({"task_id": "my task"}, "use 1 to 64 letters, digits"),
        ({"proplet": "attic/1"}, "use 1 to 64 letters, digits"),
        ({"stream": {"topics": ["a"], "to": "alarms/#"}}, "name one topic, without + and #"),
    ],
)
def test_common_mistakes_get_plain_language_errors(fields: dict[str, object], fix: str) -> None:
    """Regression: the error showed a regular expression."""
    order = {"task_id": "t", "image": "program:x", **fields}
    with pytest.raises(RejectedError, match=re.escape(fix)):
        TaskRequest.decode(json.dumps(order).encode())


def test_error_names_the_field_value_and_fix() -> None:
    """WIRE-021."""
    with pytest.raises(RejectedError, match=r"field 'attempt'.*got -1.*Send a JSON object"):
        StopTask.decode(b'{"attempt":-1,"reason":"stale"}')
    with pytest.raises(RejectedError, match=r"field 'image' is missing; .*and 2 more"):
        TaskRequest.decode(b'{"deadline_s":0,"env":1,"mounts":["/"]}')


def test_nan_and_infinity_are_rejected() -> None:
    """WIRE-012."""
    for word in (b"NaN", b"Infinity", b"1e999"):
        with pytest.raises(RejectedError):
            TaskRequest.decode(b'{"task_id":"t","image":"blob:x","deadline_s":' + word + b"}")


@pytest.mark.parametrize("given", [{}, {"topic": "a", "text": "b"}])
def test_input_requires_exactly_one_source(given: dict[str, str]) -> None:
    """TASK-003."""
    with pytest.raises(ValueError, match="input 'x' needs exactly one"):
        TaskInput(name="x", **given)


@pytest.mark.parametrize(
    ("given", "content"),
    [
        ({"text": "häh"}, "häh".encode()),
        ({"text": ""}, b""),
        ({"base64": "AAE="}, b"\x00\x01"),
        ({"topic": "a"}, None),
        ({"blob": f"o/{'0' * 64}"}, None),
    ],
)
def test_only_text_and_base64_inputs_have_inline_content(
    given: dict[str, str], content: bytes | None
) -> None:
    """TASK-003."""
    assert TaskInput(name="x", **given).inline_content() == content


def test_invalid_base64_input_is_rejected() -> None:
    """TASK-003."""
    with pytest.raises(ValueError, match="invalid base64"):
        TaskInput(name="x", base64="not base64!").inline_content()


@pytest.mark.parametrize(("size", "chunks"), [(0, 0), (1, 1), (1024, 1), (1025, 2)])
def test_manifest_chunk_count_rounds_up(size: int, chunks: int) -> None:
    """BLOB-003."""
    manifest = Manifest(owner="o", sha256="0" * 64, size=size, chunk_bytes=1024)
    assert manifest.chunks == chunks


def test_spec_has_the_request_env_but_no_task_id() -> None:
    request = TaskRequest(task_id=derive_id("a", "b"), image="blob:x", env={"A": "1"})
    assert request.spec().env == {"A": "1"}
    assert not hasattr(request.spec(), "task_id")
