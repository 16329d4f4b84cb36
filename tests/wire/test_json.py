"""JSON is read strictly, by one reader, and written again as it came."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.protocol.task.request import CancelTask
from roost.wire.json import (
    MAX_DEPTH,
    MAX_JSON_BYTES,
    InvalidJsonError,
    RawJsonNumber,
    dump_compact,
    is_all_finite,
    read_json,
    read_object,
    value_to_text,
)
from roost.wire.refusal import RejectedError

LEAVES = st.none() | st.booleans() | st.integers() | st.text()
VALUES = st.recursive(
    LEAVES, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=20
)


@pytest.mark.parametrize(
    "spelled", ["0", "-0", "1", "0.10", "1e2", "1E+2", "-1.50e-07", "9" * 400, "0.1" + "0" * 40]
)
def test_number_literals_are_preserved_verbatim(spelled: str) -> None:
    """BIND-021."""
    value = read_object(b'{"n":' + spelled.encode() + b"}")["n"]
    assert isinstance(value, RawJsonNumber)
    assert value_to_text(value) == spelled
    assert dump_compact({"n": value}) == '{"n":' + spelled + "}"


@pytest.mark.parametrize(
    ("sent", "text"),
    [
        (b'"plain \\n text"', "plain \n text"),
        (b'""', ""),
        (b"true", "true"),
        (b"null", "null"),
        (b'{ "b" : 1 , "a" : [ 1.0 , null ] }', '{"b":1,"a":[1.0,null]}'),
        ('"é"'.encode(), "é"),
        ('["é\\u0001"]'.encode(), '["é\\u0001"]'),
        (b"[]", "[]"),
    ],
)
def test_value_to_text_returns_strings_verbatim_and_other_values_as_json(
    sent: bytes, text: str
) -> None:
    """BIND-021."""
    assert value_to_text(read_object(b'{"x":' + sent + b"}")["x"]) == text


@given(st.dictionaries(st.text(), VALUES))
def test_compact_dump_round_trips(message: dict[str, object]) -> None:
    """BIND-021."""
    try:
        sent = json.dumps(message, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        return
    assert json.loads(dump_compact(read_object(sent))) == message


@pytest.mark.parametrize(
    ("payload", "why"),
    [
        (b"", "not JSON"),
        (b"\x00\xff\xfe", "byte 1 is not UTF-8"),
        ("{}".encode("utf-16"), "is not UTF-8"),
        (b"\xef\xbb\xbf\xef\xbb\xbf{}", "not JSON"),
        (b'{"a":1,}', "line 1, column"),
        (b"[]", "not a JSON object"),
        (b'"x"', "not a JSON object"),
        (b'{"a":NaN}', "NaN is not JSON"),
        (b'{"a":-Infinity}', "-Infinity is not JSON"),
        (b'{"a":1,"b":2,"a":3}', 'the field "a" occurs twice'),
        (b'{"a":{"x":1,"x":1}}', 'the field "x" occurs twice'),
        (b'{"a":"\\ud800"}', "surrogate"),
        (b'{"\\udfff":1}', "surrogate"),
        (b'{"a":["\\ud800"]}', "surrogate"),
        (b'{"a":' + b"[" * MAX_DEPTH + b"]" * MAX_DEPTH + b"}", "deeper"),
        (b'{"a":' + b"[" * 100_000 + b"]" * 100_000 + b"}", "deeper"),
        (b'{"a":' * 5000 + b"1" + b"}" * 5000, "deeper"),
    ],
)
def test_invalid_json_object_is_rejected_as_malformed(payload: bytes, why: str) -> None:
    """BIND-010."""
    with pytest.raises(RejectedError) as caught:
        read_object(payload)
    assert caught.value.refusal.name == "malformed"
    assert why in caught.value.detail


def test_maximum_nesting_depth_is_accepted() -> None:
    """BIND-010."""
    depth = MAX_DEPTH - 1
    read_object(b'{"a":' + b"[" * depth + b"1" + b"]" * depth + b"}")


def test_byte_order_mark_is_ignored() -> None:
    """Windows Notepad can write a byte order mark."""
    payload = b'\xef\xbb\xbf{"reason":"x"}'
    assert read_object(payload) == {"reason": "x"}
    assert CancelTask.decode(payload).reason == "x"


def test_duplicate_key_is_detected_in_a_large_object() -> None:
    """The check must take linear time."""
    names = ",".join(f'"{number}":0' for number in range(200_000))
    with pytest.raises(RejectedError, match='the field "199999" occurs twice'):
        read_object(f'{{{names},"199999":1}}'.encode())


@pytest.mark.parametrize("spelled", ["1e999", "-1e999", "NaN", "Infinity"])
def test_non_finite_numbers_are_rejected_by_default(spelled: str) -> None:
    """WIRE-012."""
    with pytest.raises(InvalidJsonError):
        read_json(spelled)
    assert not is_all_finite({"a": [read_json(spelled, finite=False)]})


def test_a_number_of_thousands_of_digits_is_refused() -> None:
    """Python limits the number of digits in integer conversion."""
    with pytest.raises(InvalidJsonError, match="digits"):
        read_json("9" * 5000)


def test_oversized_payload_is_rejected() -> None:
    """BIND-010."""
    with pytest.raises(RejectedError) as caught:
        read_object(b" " * (MAX_JSON_BYTES + 1))
    assert caught.value.refusal.name == "too_large"
