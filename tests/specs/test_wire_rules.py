"""The wire's rules, held against every message of both protocols at once."""

import contextlib
import json
from collections.abc import Iterator
from typing import Annotated, Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import StringConstraints, TypeAdapter, ValidationError
from roost.protocol.phone.messages import PhoneReport
from roost.protocol.phone.topics import TOPICS as PHONE_TOPICS
from roost.protocol.round.messages import RoundComplete, RoundStart
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.presence import Telemetry
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.report import Report
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.wire.blob import TOPICS as BLOB_TOPICS
from roost.wire.ids import DerivedId, Id, Sha256, derive_id
from roost.wire.message import Message, MessagePart
from roost.wire.refusal import MALFORMED, NEWER_VERSION, TOO_LARGE, Refusal, RejectedError
from roost.wire.service_messages import TOPICS as SERVICE_TOPICS

from specs.generate.schemas import json_schema, messages

EVERY_TOPIC = (*BLOB_TOPICS, *SERVICE_TOPICS, *TASK_TOPICS, *ROUND_TOPICS, *PHONE_TOPICS)
MESSAGES = list(messages(EVERY_TOPIC).values())
WEEK_S = 604_800
ORDERS = ("start", "launch", "cancel", "stop", "resend", "reload", "rollback", "publish",
          "log-level")  # fmt: skip
#: What a schema cannot say, by class.
_SUMMING = [{"id": n, "sign": "04" + "a" * 128, "agree": "04" + "a" * 128, "signature": "a" * 128}
            for n in ("a", "b", "c")]  # fmt: skip
NEEDED = {
    "Manifest": {"sha256": "a" * 64},
    "PayloadManifest": {"sha256": "a" * 64},
    "TaskInput": {"text": "x"},
    "TaskStream": {"topics": ["a"], "to": "b"},
    "VersionRank": {"objective": "max:dice"},
    "OrderSum": {"at_least": 3},
    "SumPlan": {"devices": _SUMMING, "members": [0, 1, 2], "at_least": 3},
}
#: Fields whose objects have names that their writers choose.
FREE = {
    "env",
    "selector",
    "labels",
    "hyperparams",
    "metrics",
    "progress",
    "task",
    "verdicts",
    "builds",
    "signatures",
}
#: Seconds that nobody waits for.
PAST_OR_LEFT = {"time_left_s", "since_s", "ago_s"}
LETTERS = "abcXYZ019._-"
START = """{"round_id":"r","model_uri":"fl/models/m_v0","task_wasm_image":"file:x",
"participants":["p"],"k_of_n":1,"hyperparams":{"lr":#}}"""


def sample(schema: dict[str, Any], known: dict[str, Any]) -> Any:
    """Return a value that a schema allows, with all fields that must be there."""
    if "$ref" in schema:
        return sample(known[schema["$ref"].rsplit("/", 1)[-1]], known)
    if "anyOf" in schema:
        return sample(schema["anyOf"][0], known)
    if "enum" in schema:
        return schema["enum"][0]
    kind = schema.get("type")
    if kind == "object":
        fields = schema.get("properties", {})
        return {name: sample(fields[name], known) for name in schema.get("required", ())}
    if kind == "array":
        return [sample(item, known) for item in schema.get("prefixItems") or [schema["items"]]]
    number = max(1, schema.get("minimum", 1))
    return {"integer": number, "number": number, "boolean": True}.get(str(kind)) or text(schema)


def text(schema: dict[str, Any]) -> str:
    """Return a text that matches the schema's pattern; there are few patterns."""
    constraints = StringConstraints(pattern=schema.get("pattern"))
    adapter = TypeAdapter(Annotated[str, constraints])
    for text in ("x1", "a" * 64, "a" * 22, "a" * 16, "file:x", "fl/models/m_v1", f"o/{'a' * 64}",
                 "04" + "a" * 128, "a" * 128, ""):  # fmt: skip
        with contextlib.suppress(ValidationError):
            return str(adapter.validate_python(text))
    raise AssertionError(f"no sample for {schema}")


def smallest(message: type[MessagePart]) -> dict[str, Any]:
    """Return the smallest object that a message, or a part of one, accepts."""
    schema = message.model_json_schema()
    made: dict[str, Any] = sample(schema, schema.get("$defs", {}))
    return {**made, **NEEDED.get(message.__name__, {})}


def parts(base: type[MessagePart] = MessagePart) -> Iterator[type[MessagePart]]:
    """Yield every class that a payload, or a piece of one, is read as."""
    for each in base.__subclasses__():
        # The client's partial request inherits the messages' fields, but is never sent.
        if each.__module__.startswith("roost.") and each.__name__ != "PartialRequest":
            yield each
            yield from parts(each)


def refusal(message: type[Message], content: object) -> Refusal:
    """Return how a payload is refused."""
    with pytest.raises(RejectedError) as caught:
        message.decode(json.dumps(content).encode())
    return caught.value.refusal


@pytest.mark.parametrize("message", MESSAGES)
def test_unknown_fields_are_ignored(message: type[Message]) -> None:
    """WIRE-011."""
    content = smallest(message)
    plain = message.decode(json.dumps(content).encode())
    assert message.decode(json.dumps({**content, "newer": {"a": [1]}}).encode()) == plain


def with_more(value: Any) -> Iterator[Any]:
    """Yield copies of a JSON value, each with an unknown field in another object of it."""
    if isinstance(value, dict):
        yield {**value, "newer": {"a": [1]}}
        for key in value.keys() - FREE:
            yield from ({**value, key: each} for each in with_more(value[key]))
    elif isinstance(value, list):
        for place, below in enumerate(value):
            for each in with_more(below):
                yield [*value[:place], each, *value[place + 1 :]]


@pytest.mark.parametrize("part", sorted(set(parts()), key=lambda each: each.__qualname__))
def test_unknown_fields_are_ignored_at_every_depth(part: type[MessagePart]) -> None:
    """Maps with free-form keys are excluded (WIRE-011, TASK-101)."""
    content = smallest(part)
    plain = part.model_validate_json(json.dumps(content))
    for each in with_more(content):
        assert part.model_validate_json(json.dumps(each)) == plain, each


@pytest.mark.parametrize("message", MESSAGES)
def test_a_higher_version_is_refused(message: type[Message]) -> None:
    """A missing `v` means version 1 (WIRE-013)."""
    content = smallest(message)
    assert message.decode(json.dumps(content).encode()).v == 1
    assert message.decode(json.dumps({**content, "v": 1}).encode()).v == 1
    assert refusal(message, {**content, "v": message.VERSION + 1}) is NEWER_VERSION


@pytest.mark.parametrize("message", MESSAGES)
@pytest.mark.parametrize("payload", [b"[]", b"null", b"3", b"\xff", b"{", b""])
def test_payload_that_is_not_a_json_object_is_malformed(
    message: type[Message], payload: bytes
) -> None:
    """WIRE-010."""
    with pytest.raises(RejectedError) as caught:
        message.decode(payload)
    assert caught.value.refusal is MALFORMED


@pytest.mark.parametrize("message", MESSAGES)
def test_payload_size_limit_is_exact(message: type[Message]) -> None:
    """WIRE-010, TASK-063."""
    limit = 262_144 if message in (Report, PhoneReport) else 4 * 1024 * 1024
    content = json.dumps(smallest(message)).encode()
    message.decode(content.ljust(limit))
    with pytest.raises(RejectedError) as caught:
        message.decode(content.ljust(limit + 1))
    assert caught.value.refusal is TOO_LARGE


@pytest.mark.parametrize(
    "wrong",
    [
        {"attempt": "1"}, {"attempt": True}, {"attempt": 1.5}, {"remaining_s": "2"},
        {"task": {"image": 3}}, {"task": {"image": "file:x", "args": "a"}},
        {"task": {"image": "file:x", "limits": {"out_mb": "1"}}},
        {"task": {"image": "file:x", "env": {"A": 1}}},
    ],
)  # fmt: skip
def test_field_types_are_not_coerced(wrong: dict[str, Any]) -> None:
    """WIRE-011, WIRE-020."""
    right = {"attempt": 1, "remaining_s": 2.0, "task": {"image": "file:x"}}
    StartTask.decode(json.dumps(right).encode())
    assert refusal(StartTask, {**right, **wrong}) is MALFORMED


@pytest.mark.parametrize("word", ["NaN", "Infinity", "-Infinity", "1e999"])
@pytest.mark.parametrize(
    ("message", "content"),
    [
        (StartTask, '{"attempt":1,"remaining_s":#,"task":{"image":"file:x"}}'),
        (
            StartTask,
            '{"attempt":1,"remaining_s":1,"task":{"image":"file:x","limits":{"wall_s":#}}}',
        ),
        (Telemetry, '{"load":#,"memory_free_mb":1}'),
        (Report, '{"attempt":1,"boot_id":"b","status":"running","usage":{"memory_mb":#}}'),
        (RoundComplete, '{"round_id":"r","outcome":"failed","metrics":{"loss":#}}'),
        (Report, '{"attempt":1,"boot_id":"b","status":"progress","progress":{"a":[{"b":#}]}}'),
        (RoundStart, START),
    ],
)  # fmt: skip
def test_nan_and_infinity_are_rejected(message: type[Message], content: str, word: str) -> None:
    """WIRE-012."""
    message.decode(content.replace("#", "1").encode())
    with pytest.raises(RejectedError) as caught:
        message.decode(content.replace("#", word).encode())
    assert caught.value.refusal is MALFORMED


def test_unset_fields_are_omitted_and_null_is_read_as_unset() -> None:
    """WIRE-014."""
    request = TaskRequest(task_id="t", image="file:x")
    written = json.loads(request.encode())
    assert "proplet" not in written
    assert TaskRequest.decode(json.dumps({**written, "proplet": None}).encode()) == request


def numbers(schema: Any, name: str = "") -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield name and schema of every number of a schema."""
    if isinstance(schema, dict):
        if schema.get("type") in ("number", "integer"):
            yield name, schema
        for key, value in schema.get("properties", {}).items():
            yield from numbers(value, key)
        for each in (*schema.get("anyOf", ()), *schema.get("$defs", {}).values()):
            yield from numbers(each, name)


@pytest.mark.parametrize("message", MESSAGES)
def test_time_fields_are_durations_of_at_most_a_week(message: type[Message]) -> None:
    """WIRE-015."""
    for name, schema in numbers(json_schema(message)):
        assert not name.endswith(("_at", "time", "timestamp", "date"))
        if name.endswith("_s") and name not in PAST_OR_LEFT:
            assert schema.get("maximum") == WEEK_S, name


@given(st.text(alphabet=LETTERS, min_size=1, max_size=64).filter(lambda s: s[0].isalnum()))
def test_valid_ids_are_accepted(id_: str) -> None:
    """WIRE-001."""
    assert TypeAdapter(Id).validate_python(id_) == id_


@pytest.mark.parametrize("id_", ["", ".a", "-a", "_a", "a b", "a/b", "a:b", "ä", "a\n", "a" * 65])
def test_invalid_ids_are_rejected(id_: str) -> None:
    """WIRE-001."""
    with pytest.raises(ValidationError):
        TypeAdapter(Id).validate_python(id_)


def test_derived_ids_are_colon_joined_ids_of_at_most_200_characters() -> None:
    """WIRE-002."""
    adapter = TypeAdapter(DerivedId)
    assert adapter.validate_python(derive_id("r1", "p1", "x")) == "r1:p1:x"
    assert adapter.validate_python("alone") == "alone"
    longest = ":".join(["a" * 49] * 4)
    assert len(longest) == 199
    assert adapter.validate_python(longest) == longest
    for wrong in (":a", "a:", "a::b", "a:.b", f"{longest}:a"):
        with pytest.raises(ValidationError):
            adapter.validate_python(wrong)


def test_digests_must_be_64_lowercase_hex_digits() -> None:
    """WIRE-003."""
    adapter = TypeAdapter(Sha256)
    assert adapter.validate_python("0a" * 32) == "0a" * 32
    for wrong in ("0A" * 32, "0a" * 31, "0a" * 33, "0g" * 32, "0a" * 32 + "\n"):
        with pytest.raises(ValidationError):
            adapter.validate_python(wrong)


def test_request_topics_are_not_retained() -> None:
    """WIRE-007."""
    for topic in EVERY_TOPIC:
        is_order = topic.template.rsplit("/", 1)[-1] in ORDERS
        assert not (is_order and topic.retained), topic.template


def test_retained_topics_have_one_writer() -> None:
    """WIRE-008."""
    for topic in EVERY_TOPIC:
        if topic.retained:
            assert len(topic.writers) == 1, topic.template


def test_minimal_sample_of_every_message_round_trips() -> None:
    """WIRE-014."""
    for message in MESSAGES:
        read = message.decode(json.dumps(smallest(message)).encode())
        assert message.decode(read.encode()) == read
    assert len(MESSAGES) > 20
