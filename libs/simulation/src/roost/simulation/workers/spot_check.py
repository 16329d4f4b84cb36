"""Comparison of two results of the same task."""

import hashlib
from contextlib import nullcontext
from pathlib import Path

from roost.chassis.files import map_readonly
from roost.protocol.round.formats.tensorfile import Buffer, header_end
from roost.protocol.round.formats.update import parse_update
from roost.simulation.workers.interface import ClientResult
from roost.wire.refusal import RejectedError


def have_same_tensors(first: ClientResult, second: ClientResult) -> bool:
    """Return whether two results are updates with equal tensors and weights.

    Metrics are ignored, since they may include timings.
    """
    summary = summarize_update(first)
    return summary is not None and summary == summarize_update(second)


def summarize_update(result: ClientResult) -> tuple[int, bytes] | None:
    """Return the weight of an update and the digest of its tensors; None for another result."""
    update = result.outputs.get("update", b"")
    with map_readonly(update) if isinstance(update, Path) else nullcontext(update) as content:
        return _digest(content)


def _digest(content: Buffer) -> tuple[int, bytes] | None:
    try:
        update = parse_update(memoryview(content))
    except RejectedError:
        return None
    return update.num_samples, hashlib.sha256(update.file[header_end(update.file) :]).digest()
