"""Safetensors files read in place."""

import hashlib
import json
import mmap
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import safetensors.numpy
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra import numpy as npst
from roost.protocol.round.formats.model import digest, encode_safetensors
from roost.protocol.round.formats.tensorfile import (
    BLOCK_BYTES,
    MAX_HEADER_BYTES,
    MAX_JSON_PARTS,
    MAX_TENSORS,
    block_ranges,
    check_file,
    check_finite,
    digest_file,
    header_end,
    read_header,
    read_layout,
    shapes_digest,
    view,
)
from roost.protocol.round.refusals import BAD_MODEL, NOT_FINITE
from roost.wire.refusal import RejectedError

from tests.support.tensor_files import widen_to_f32

DTYPES = ("<f2", "<f4", "<f8")
ARRAYS = st.sampled_from(DTYPES).flatmap(
    lambda dtype: npst.arrays(
        dtype,
        npst.array_shapes(min_dims=0, max_dims=3, min_side=0, max_side=4),
        elements=npst.from_dtype(np.dtype(dtype), allow_nan=False, allow_infinity=False),
    )
)
LETTERS = st.characters(exclude_categories=["Cs"], exclude_characters="\0")
NAMES = st.text(LETTERS, min_size=1, max_size=8)
TENSORS = st.dictionaries(NAMES, ARRAYS, min_size=1, max_size=5)


def raw_safetensors(header: Any, data: bytes = b"") -> bytes:
    """Return a file with this header, however wrong."""
    text = header if isinstance(header, bytes) else json.dumps(header).encode()
    return len(text).to_bytes(8, "little") + text + data


def entry(begin: int, end: int, shape: Any = (1,), dtype: Any = "F32") -> dict[str, Any]:
    """Return one tensor's fields."""
    return {"dtype": dtype, "shape": list(shape), "data_offsets": [begin, end]}


@given(TENSORS, st.dictionaries(st.text(max_size=5), st.text(max_size=5), max_size=3))
def test_files_interoperate_with_the_safetensors_library(
    tensors: dict[str, Any], metadata: dict[str, str]
) -> None:
    """MODEL-010."""
    tensors.pop("__metadata__", None)
    if not tensors:
        return
    ours = safetensors.numpy.load(encode_safetensors(tensors, metadata))
    content = safetensors.numpy.save(tensors, metadata)
    layout = read_layout(content)
    assert layout.metadata == metadata
    assert [each.name for each in layout.entries] == sorted(tensors)
    for each in layout.entries:
        expected = tensors[each.name]
        np.testing.assert_array_equal(ours[each.name], expected)
        np.testing.assert_array_equal(view(content, each), expected)
        assert view(content, each).dtype == ours[each.name].dtype == expected.dtype


@given(TENSORS)
def test_file_digest_equals_array_digest(tensors: dict[str, Any]) -> None:
    """The digest does not depend on metadata or tensor offsets (MODEL-003)."""
    content = encode_safetensors(tensors, {"said": "something"})
    assert digest_file(content, read_layout(content)) == digest(tensors)


def test_digest_is_sha256_of_name_dtype_shape_and_bytes() -> None:
    """MODEL-003."""
    tensors = {"w": np.asarray([[1.0, 2.0]], "<f4"), "b": np.asarray(0.5, "<f8")}
    written = b"b\0<f8\0\0" + tensors["b"].tobytes() + b"w\0<f4\x001,2\0" + tensors["w"].tobytes()
    assert digest(tensors) == hashlib.sha256(written).hexdigest()


def test_big_endian_and_strided_arrays_have_the_digest_of_their_values() -> None:
    """The digest is over values, not over how NumPy holds them."""
    plain = np.arange(6, dtype="<f4").reshape(2, 3)
    assert digest({"w": plain.astype(">f4")}) == digest({"w": plain})
    assert digest({"w": np.asfortranarray(plain)}) == digest({"w": plain})


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (b"", "0 bytes"),
        (b"\x02\0\0", "3 bytes"),
        ((MAX_HEADER_BYTES + 1).to_bytes(8, "little") + b"{}", "header length"),
        ((99).to_bytes(8, "little") + b"{}", "header length 99"),
        (raw_safetensors(b"{"), "not JSON"),
        (raw_safetensors(b"\xff\xfe"), "not a JSON object"),
        (raw_safetensors(b"\xef\xbb\xbf{}"), "not a JSON object"),
        (raw_safetensors(b'{"a":' * 500 + b"1" + b"}" * 500), "deeper"),
        (raw_safetensors([]), "not a JSON object"),
        (raw_safetensors({}), "tensors, got 0"),
        pytest.param(
            raw_safetensors({str(n): entry(0, 0, [0]) for n in range(MAX_TENSORS + 1)}),
            "tensors, got",
            id="too many tensors",
        ),
        pytest.param(
            raw_safetensors({"w": [[]] * MAX_JSON_PARTS}), "lists, objects or", id="too many lists"
        ),
        (raw_safetensors({"__metadata__": [], "w": entry(0, 4)}, b"1234"), "metadata"),
        (raw_safetensors({"__metadata__": {"a": 1}, "w": entry(0, 4)}, b"1234"), "metadata"),
        (raw_safetensors({"w": {}}), "lacks"),
        (raw_safetensors({"w": 3}), "lacks"),
        (raw_safetensors({"w": {**entry(0, 4), "data_offsets": [0]}}), "lacks"),
        (raw_safetensors({"w": entry(0, 4, dtype="I32")}, b"1234"), "not BF16, F16, F32, F64"),
        (raw_safetensors({"w": entry(0, 4, dtype=["F32"])}, b"1234"), "not BF16, F16, F32, F64"),
        (raw_safetensors({"w": {**entry(0, 4), "shape": 1}}, b"1234"), "invalid shape"),
        (raw_safetensors({"w": entry(0, 4, [True])}, b"1234"), "invalid shape"),
        (raw_safetensors({"w": entry(0, 4, [-1])}, b"1234"), "integers, got -1"),
        (raw_safetensors({"w": entry(0, 4, [1.0])}, b"1234"), "non-negative integers"),
        (raw_safetensors({"w": entry(-4, 0)}), "integers, got -4"),
        (
            raw_safetensors(
                json.dumps({"w": entry(0, 4)}).replace("[0, 4]", "[-0, 4]").encode(), b"1234"
            ),
            "-0",
        ),
        (raw_safetensors({"w": entry(0, 4, [2])}, b"1234"), "byte length"),
        (raw_safetensors({"w": entry(4, 0)}), "byte length"),
        (raw_safetensors({"w": entry(4, 8)}, b"12345678"), "does not start where"),
        (raw_safetensors({"a": entry(0, 4), "b": entry(0, 4)}, b"1234"), "does not start where"),
        (raw_safetensors({"w": entry(0, 4)}, b"12345"), "tensors end"),
        (raw_safetensors({"w": entry(0, 4)}, b""), "tensors end"),
    ],
)
def test_invalid_file_is_rejected_with_the_reason(content: bytes, says: str) -> None:
    """MODEL-010."""
    with pytest.raises(RejectedError) as caught:
        read_layout(content)
    assert caught.value.refusal is BAD_MODEL
    assert says in caught.value.detail


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_only_rejected_error(content: bytes) -> None:
    with pytest.raises(RejectedError):
        read_layout(content)


@given(TENSORS, st.data())
def test_corrupted_file_is_rejected_or_has_offsets_in_bounds(
    tensors: dict[str, Any], data: st.DataObject
) -> None:
    content = bytearray(encode_safetensors(tensors, {"a": "b"}))
    place = data.draw(st.integers(0, len(content) - 1))
    content[place] = data.draw(st.integers(0, 255))
    try:
        layout = read_layout(content)
    except RejectedError:
        return
    assert all(8 <= each.start <= each.stop <= len(content) for each in layout.entries)


@pytest.mark.parametrize("bad", [np.nan, np.inf, -np.inf])
@pytest.mark.parametrize("place", [0, BLOCK_BYTES // 4, BLOCK_BYTES // 4 + 2])
def test_non_finite_value_is_rejected_in_any_block(bad: float, place: int) -> None:
    """MODEL-011."""
    array = np.zeros(BLOCK_BYTES // 4 + 3, "<f4")
    check_finite("w", array)
    array[place] = bad
    with pytest.raises(RejectedError) as caught:
        check_file(encode_safetensors({"w": array}, {}))
    assert caught.value.refusal is NOT_FINITE
    assert "'w'" in caught.value.detail


def test_a_mapped_file_is_read_without_a_copy(tmp_path: Path) -> None:
    path = tmp_path / "m"
    path.write_bytes(encode_safetensors({"w": np.arange(3, dtype="<f4")}, {}))
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        array = view(content, check_file(content).entries[0])
        assert array.tolist() == [0, 1, 2]
        assert not array.flags.owndata
        assert not array.flags.writeable
        del array


def test_shapes_digest_depends_on_shapes_but_not_order() -> None:
    assert shapes_digest([("w", (2,)), ("b", ())]) == shapes_digest([("b", ()), ("w", (2,))])
    assert shapes_digest([("w", (2,))]) != shapes_digest([("w", (2, 1))])


@given(st.integers(0, 50), st.integers(1, 9))
def test_block_ranges_cover_each_index_once(size: int, step: int) -> None:
    spans = list(block_ranges(size, step))
    assert [n for start, stop in spans for n in range(start, stop)] == list(range(size))
    assert all(0 < stop - start <= step for start, stop in spans)


def test_i8_is_dequantized_and_requires_a_valid_scale() -> None:
    """UPDATE-012."""
    header = {"__metadata__": {"scale.a": "0.5"}, "a": entry(0, 2, shape=[2], dtype="I8")}
    made = widen_to_f32(raw_safetensors(header, b"\xff\x03"))
    assert view(made, read_layout(made).entries[0]).tolist() == [-0.5, 1.5]
    for said in ({}, {"scale.a": "0"}, {"scale.a": "wide"}, {"scale.a": "1e38"}):
        with pytest.raises(RejectedError, match=r"scale\.a"):
            widen_to_f32(raw_safetensors({**header, "__metadata__": said}, b"\xff\x03"))


def test_bf16_is_widened_and_other_tensors_are_unchanged() -> None:
    header = {"a": entry(0, 2, dtype="BF16"), "b": entry(2, 6)}
    content = raw_safetensors(header, np.float32(1.5).tobytes()[2:] + np.float32(0.1).tobytes())
    made = widen_to_f32(content)
    layout = read_layout(made)
    found = {each.name: view(made, each).tolist() for each in layout.entries}
    assert found == {"a": [1.5], "b": [float(np.float32(0.1))]}


def test_a_cached_header_is_checked_against_each_file_and_its_allowed_types() -> None:
    content = encode_safetensors({"w": np.ones(4, "<f2")}, {})
    assert read_layout(content) is read_layout(bytes(content))
    with pytest.raises(RejectedError, match="invalid safetensors file"):
        read_layout(content[:-1])
    with pytest.raises(RejectedError, match="F16"):
        read_layout(content, {"F32": "<f4"})


def test_a_header_is_read_without_the_tensors_that_follow_it() -> None:
    content = encode_safetensors({"w": np.zeros(3, np.float32)}, {"note": "x"})
    tensors, metadata = read_header(content[: header_end(content)])
    assert (tensors["w"]["shape"], metadata) == ([3], {"note": "x"})
    with pytest.raises(RejectedError, match="header length"):
        read_header(content[: header_end(content) - 1])
