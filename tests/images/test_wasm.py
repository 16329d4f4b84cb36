"""Looking into a module without running or compiling it."""

from pathlib import Path

import pytest
import wasmtime
from hypothesis import given
from hypothesis import strategies as st
from roost.images.errors import ImageRejectedError
from roost.images.wasm_inspection import Export, Import, Module, read_module

COMMAND = """(module
  (import "wasi_snapshot_preview1" "fd_write" (func (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 3 9)
  (func (export "_start")))"""
LIBRARY = """(module
  (import "env" "t" (table 1 5 funcref))
  (import "env" "m" (memory 7))
  (import "env" "g" (global i32))
  (func (export "run")) (global (export "x") i32 (i32.const 0)))"""
EXAMPLES = Path(__file__).parents[2] / "examples"


def wat(text: str) -> bytes:
    """Translate a module."""
    return bytes(wasmtime.wat2wasm(text))


def test_command_module_imports_exports_and_memory_are_parsed() -> None:
    found = read_module(wat(COMMAND))
    assert found.imports == (Import("wasi_snapshot_preview1", "fd_write", "func"),)
    assert found.exports == (Export("memory", "memory"), Export("_start", "func"))
    assert found.memory_pages == 3
    assert found.wasi_command_error is None
    assert str(found.imports[0]) == "wasi_snapshot_preview1.fd_write (func)"


def test_library_module_is_reported_as_not_a_wasi_command() -> None:
    """GUEST-001."""
    found = read_module(wat(LIBRARY))
    assert [each.kind for each in found.imports] == ["table", "memory", "global"]
    assert found.memory_pages is None
    assert "exports no function _start" in (found.wasi_command_error or "")
    strange = Module(found.imports, (Export("_start", "func"),))
    assert "imports functions that proplets do not have: env.t" in (
        strange.wasi_command_error or ""
    )


def test_word_count_example_parses_as_a_wasi_command() -> None:
    found = read_module((EXAMPLES / "word-count/word-count.wasm").read_bytes())
    assert found.wasi_command_error is None
    assert {each.module for each in found.imports} == {"wasi_snapshot_preview1"}


@pytest.mark.parametrize(
    ("body", "said"),
    [
        (b"", "not a Wasm module"),
        (b"(module)", "not a Wasm module"),
        (b"\0asm\x0d\0\x01\0rest", "corrupt Wasm component"),
        (b"\0asm\x01\0\0\0\x07\xff", "corrupt"),
        (b"\0asm\x01\0\0\0\x07\x05\xff\xff\xff\xff\xff", "corrupt"),
        (b"\0asm\x01\0\0\0\x07\x05\xff\xff\xff\xff\x0f", "it lists 4294967295 items"),
        (b"\0asm\x01\0\0\0\x07\x06\x01\x01a\x09\x00\x00", "corrupt"),
        (b"\0asm\x01\0\0\0\x07\x03\x01\x01\xff", "corrupt"),
        (b"\0asm\x01\0\0\0\x07\x7f", "127 bytes at byte 10 are missing"),
    ],
)
def test_invalid_wasm_is_rejected(body: bytes, said: str) -> None:
    with pytest.raises(ImageRejectedError, match=said):
        read_module(body)


@given(st.binary(max_size=200))
def test_arbitrary_bytes_are_parsed_or_rejected(tail: bytes) -> None:
    try:
        read_module(b"\0asm\x01\0\0\0" + tail)
    except ImageRejectedError:
        return


@given(st.data())
def test_module_with_a_mutated_byte_is_parsed_or_rejected(data: st.DataObject) -> None:
    body = bytearray(wat(COMMAND))
    at = data.draw(st.integers(8, len(body) - 1))
    body[at] = data.draw(st.integers(0, 255))
    try:
        read_module(bytes(body))
    except ImageRejectedError:
        return
