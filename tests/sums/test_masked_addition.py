"""Adding within a process gives what the program gives that phones run."""

import io
import random
import struct
from pathlib import Path

import pytest
from roost.sums.masked_addition import AdditionError, Float32File, Uint32File, add
from roost.sums.masks import Mask

from tests.sums.program import run

PIECE = 1 << 17  # what is added at once


@pytest.mark.parametrize("steps", [None, 1000.5])
@pytest.mark.parametrize("count", [1, 3, 17, PIECE, 2 * PIECE + 5])
def test_in_process_addition_matches_the_wasm_program(
    count: int, steps: float | None, tmp_path: Path
) -> None:
    """Otherwise the masks of a proplet and a phone would not cancel (SUM-043)."""
    rng = random.Random(count)
    floats = struct.pack(f"<{count}f", 0.1, *(rng.uniform(-0.1, 0.1) for _ in range(count - 1)))
    files = [floats, rng.randbytes(7 + 4 * count)]
    for name, content in enumerate(files):
        (tmp_path / str(name)).write_bytes(content)
    masks = [Mask(rng.randbytes(32), added=each) for each in (True, False, False)]
    out = io.BytesIO()
    add(
        out,
        count,
        [Float32File(tmp_path / "0", 0.1, 2**30), Uint32File(tmp_path / "1", 7)],
        masks,
        steps,
    )
    todo = [f"f32:0.1:{2**30}:/in/0", "u32:7:/in/1", *(mask.instruction for mask in masks)]
    assert out.getvalue() == run(count, *todo, *[f"/{steps}"] * bool(steps), files=files).out
    assert [Mask.from_instruction(mask.instruction) for mask in masks] == masks


@pytest.mark.parametrize(
    ("last", "why"),
    [
        (struct.pack("<f", -1.5), f"number {PIECE + 1} is beyond the limit of 1.0; scale"),
        (struct.pack("<f", float("nan")), f"number {PIECE + 1} is NaN or infinite"),
        (b"\0\0", f"numbers ends before number {PIECE + 1}"),
    ],
)
def test_invalid_number_error_gives_the_index_but_not_the_value(
    last: bytes, why: str, tmp_path: Path
) -> None:
    (tmp_path / "numbers").write_bytes(bytes(4 * (PIECE + 1)) + last)
    with pytest.raises(AdditionError, match=why) as refused:
        add(io.BytesIO(), PIECE + 2, [Float32File(tmp_path / "numbers", 1.0, 8.0)], [])
    assert "1.5" not in str(refused.value)


def test_missing_file_raises_addition_error(tmp_path: Path) -> None:
    """The sum must fail instead of being retried forever."""
    with pytest.raises(AdditionError, match="cannot read part: No such file"):
        add(io.BytesIO(), 1, [Uint32File(tmp_path / "part")], [])
