"""The program that masks and adds numbers, against known answers and a model of it."""

import hashlib
import json
import random
import resource
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path
from runpy import run_path
from typing import Any

import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms
from hypothesis import given
from hypothesis import strategies as st

from tests.sums.program import Run, compiled, run
from tests.support.hypothesis_settings import examples

ROOT = Path(__file__).parents[2]
MODULE = ROOT / "libs/tasks/src/roost/sums/masks.wasm"
VECTORS: dict[str, Any] = json.loads(Path(__file__).with_name("vectors.json").read_text())
KEY = "0123456789abcdef" * 4
PIECE = 1 << 17  # what it adds at once


@pytest.fixture(scope="module", autouse=True)
def _let_go() -> Iterator[None]:
    """Free the program while Wasmtime is still loaded."""
    yield
    compiled.cache_clear()


def stream(key: str, count: int) -> tuple[int, ...]:
    """Return the mask of a key, as OpenSSL makes it."""
    cipher = Cipher(algorithms.ChaCha20(bytes.fromhex(key), bytes(16)), mode=None).encryptor()
    return struct.unpack(f"<{count}I", cipher.update(bytes(4 * count)))


def words(numbers: Sequence[int]) -> bytes:
    """Write numbers modulo 2**32."""
    return struct.pack(f"<{len(numbers)}I", *(each % 2**32 for each in numbers))


def floats(*numbers: float) -> bytes:
    """Write float32 numbers."""
    return struct.pack(f"<{len(numbers)}f", *numbers)


def test_mask_stream_matches_test_vectors() -> None:
    known = VECTORS["stream"]
    seed = bytes.fromhex(known["seed"])
    key = hashlib.sha256(b"roost-sum/1 stream" + seed).hexdigest()
    first = known["first"]
    assert run(len(first), f"+{key}").read() == tuple(first)
    assert run(len(first), f"-{key.upper()}").read() == tuple(-each % 2**32 for each in first)
    assert run(1, f"+{key}", "@1000000").read() == (known["number_1000000"],)
    assert run(1_000_001, f"+{key}").read()[-1] == known["number_1000000"]


@pytest.mark.parametrize("known", VECTORS["fixed_point"], ids=lambda known: f"{known['limit']}")
def test_fixed_point_encoding_matches_test_vectors(known: dict[str, Any]) -> None:
    """A limit of 0.1 accepts float32(0.1), which is slightly larger."""
    limit, steps = known["limit"], known["steps"]
    most = struct.unpack("<f", floats(limit))[0]
    pairs = zip(known["values"], known["encoded"], strict=True)
    taken = [(value, encoded) for value, encoded in pairs if abs(value) <= most]
    assert len(taken) >= 6
    content = floats(*(value for value, _ in taken))
    encoded = run(len(taken), f"f32:{limit}:{steps}:/in/0", files=[content]).read("i")
    assert encoded == tuple(each for _, each in taken)


@examples(40)
@given(st.randoms(use_true_random=False), st.integers(0, 200), st.integers(0, 5), st.integers(0, 5))
def test_random_sums_match_the_reference_whole_and_split(
    draw: random.Random, count: int, files: int, keys: int
) -> None:
    numbers = [[draw.getrandbits(32) for _ in range(count)] for _ in range(files)]
    offsets = [draw.randrange(10) for _ in numbers]
    contents = [bytes(at) + words(each) for at, each in zip(offsets, numbers, strict=True)]
    masks = [(draw.choice("+-"), draw.randbytes(32).hex()) for _ in range(keys)]
    steps = [f"u32:{at}:/in/{i}" for i, at in enumerate(offsets)] + [a + b for a, b in masks]
    steps = draw.sample(steps, len(steps)) or [f"+{KEY}", f"-{KEY}"]
    total = [sum(each) for each in zip(*numbers, strict=True)] or [0] * count
    for sign, key in masks:
        mask = stream(key, count)
        total = [a + b if sign == "+" else a - b for a, b in zip(total, mask, strict=True)]
    whole = run(count, *steps, files=contents)
    whole.read()
    assert whole.out == words(total)
    middle = draw.randrange(count + 1) // 16 * 16
    parts = (
        run(middle, *steps, files=contents),
        run(count - middle, f"@{middle}", *steps, files=contents),
    )
    assert b"".join(part.out or b"" for part in parts) == whole.out


@pytest.mark.parametrize("count", [PIECE - 1, PIECE, PIECE + 1, 2 * PIECE + 65])
def test_sum_is_correct_at_chunk_boundaries(count: int) -> None:
    numbers = range(count)
    found = run(count, f"+{KEY}", "u32:0:/in/0", files=[words(numbers)])
    assert found.out == words([a + b for a, b in zip(numbers, stream(KEY, count), strict=True)])


def test_masks_cancel_in_a_sum_of_floats() -> None:
    one, other = (0.5, -1.0, 0.25, 0.0), (0.25, -1.0, -0.75, -0.0)
    coding, own = "f32:1.0:1024.0:/in/0", "f" * 64
    masked = [
        run(4, coding, f"+{KEY}", f"+{own}", files=[floats(*one)]).out,
        run(4, coding, f"-{KEY}", files=[floats(*other)]).out,
    ]
    sent = [each for each in masked if each is not None]
    assert sent[0] != run(4, coding, files=[floats(*one)]).out
    total = run(4, "u32:0:/in/0", "u32:0:/in/1", f"-{own}", "/1024.0", files=sent)
    assert total.read("f") == (0.75, -2.0, -0.5, 0.0)


def test_adds_more_files_than_the_open_file_limit() -> None:
    files = [words([i, 1]) for i in range(300)]
    already = len([*Path("/proc/self/fd").iterdir()])  # of earlier tests in this process
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (already + 100, hard))
    try:
        found = run(2, *(f"u32:0:/in/{i}" for i in range(300)), files=files)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert found.read() == (300 * 299 // 2, 300)


NAN, INFINITE = float("nan"), float("inf")


@pytest.mark.parametrize(
    ("code", "why", "count", "steps", "content"),
    [
        (3, "number 1 of /in/0 is NaN or infinite; write finite", 2, ["f32:1:8:/in/0"], (0, NAN)),
        (3, "number 0 of /in/0 is NaN", 2, ["f32:1e99:1e-95:/in/0"], (-INFINITE, 0)),
        (4, "number 1 of /in/0 is beyond the limit of 1.5; scale", 2, ["f32:1.5:8:/in/0"], (1, -2)),
        (4, "number 16 of", 1, ["@16", "f32:1:8:/in/0"], (0,) * 16 + (1.0001,)),
        (2, "/in/0 ends before number 2; give a file", 3, ["f32:1:8:/in/0"], (0, 0)),
        (2, "/in/0 ends before number 1;", 2, ["u32:1:/in/0"], (0, 0)),
        (2, "cannot open /in/a:?: No such file", 1, ["u32:0:/in/a:\n"], ()),
        (2, "COUNT must be a whole number up to 68719476736, not -1", -1, ["/1"], ()),
        (2, "OFFSET must be a whole number up to 68719476736, not x", 1, ["u32:x:/in/0"], ()),
        (2, "given as f32:LIMIT:STEPS:PATH or u32:OFFSET:PATH", 1, ["u32:/in/0"], ()),
        (2, "LIMIT must be a number above 0, not nan", 1, ["f32:nan:8:/in/0"], ()),
        (2, "STEPS must be a number above 0, not 0", 1, ["f32:1:0:/in/0"], ()),
        (2, "STEPS must be a number above 0, not \n", 1, ["/"], ()),
        (2, "does not fit 32 bits; take fewer STEPS", 1, ["f32:1:2147483648:/in/0"], ()),
        (2, "FIRST must be a multiple of 16", 1, ["@8"], ()),
        (2, "a mask ends at number 68719476736", 1, ["@68719476736"], ()),
        (2, "step 2 must begin with f32: u32: + - @ or /", 1, ["@0", KEY], ()),
        (2, "usage: masks OUT COUNT STEP...", 1, [], ()),
    ],
)
def test_invalid_input_gives_a_one_line_error_and_no_output(
    code: int, why: str, count: int, steps: Sequence[str], content: Sequence[float]
) -> None:
    ended = run(count, *steps, files=[floats(*content)])
    assert (ended.code, ended.out) == (code, None), ended.stderr
    assert why in ended.stderr
    assert ended.stderr.startswith("error: ")
    assert ended.stderr.count("\n") == 1
    assert KEY not in ended.stderr


@pytest.mark.parametrize("key", [KEY[:-1], KEY + "0", KEY[:-1] + "g", ""])
def test_malformed_key_is_not_echoed_in_the_error(key: str) -> None:
    """A key with one wrong digit is still a secret."""
    ended = run(1, "@0", f"-{key}")
    assert ended == Run(2, "error: the key of step 2 must have 64 hexadecimal digits\n", None)


def test_unwritable_output_path_is_reported() -> None:
    ended = run(1, f"+{KEY}", out="/in/n")
    assert (ended.code, ended.out) == (2, None)
    assert "cannot write /in/n: " in ended.stderr


def test_recorded_digests_match_the_wasm_module_and_its_source() -> None:
    """`make guest ARGS=--check` does a full rebuild and comparison."""
    guest = run_path(str(ROOT / "libs/tasks/build.py"))["GUEST"]
    built = hashlib.sha256(MODULE.read_bytes()).hexdigest()
    assert guest.record.read_text() == (
        f"{built}  masks.wasm\n{guest.source_digest()}  its source\n"
    ), "run `make guest`"
