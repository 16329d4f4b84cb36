"""The in-memory encoders of release d25cc5a, as a reference for the streaming ones."""

import json
import math

import numpy as np
from safetensors.numpy import save

MARGIN = 1 - 2.0**-20


def serialize(tensors, metadata):
    """Return a safetensors file with sorted metadata."""
    arrays = {n: np.asarray(a, a.dtype.newbyteorder("<"), order="C") for n, a in tensors.items()}
    content = save(arrays, dict(metadata) or None)
    if len(metadata) < 2:
        return content
    start = 8 + int.from_bytes(content[:8], "little")
    header = json.loads(content[8:start])
    header["__metadata__"] = dict(sorted(metadata.items()))
    text = json.dumps(header, separators=(",", ":")).encode()
    text += b" " * (-len(text) % 8)
    return len(text).to_bytes(8, "little") + text + content[start:]


def quantize(base, new, kind, fixed):
    """Return F16 or I8 deltas and their metadata."""
    deltas, metadata = {}, {"differences": "true"}
    for name, array in new.items():
        change = array.astype(np.float64) - base[name].astype(np.float64)
        if kind == "F16":
            half = np.clip(change, -65504.0, 65504.0).astype(np.float16)
            overshoots = (np.abs(half) > np.abs(change)) & (name in fixed)
            deltas[name] = np.where(overshoots, np.nextafter(half, np.float16(0)), half)
            continue
        largest = np.abs(change).max(initial=0.0) * (MARGIN if name in fixed else 1)
        step = float(np.float32(largest / 127)) or 1.0
        to_integer = np.trunc if name in fixed else np.rint
        deltas[name] = to_integer(np.clip(change / step, -127, 127)).astype(np.int8)
        metadata[f"scale.{name}"] = repr(step)
    return deltas, metadata


def top_k(base, new, share, residuals, fixed):
    """Return top-k rows, their metadata and the new residuals."""
    sent, metadata, unsent = {}, {"differences": "true"}, {}
    for name, array in new.items():
        is_dense = name in fixed
        change = (array.astype(np.float64) - base[name].astype(np.float64)).astype(np.float32)
        total = np.array(change if is_dense else change + residuals[name]).reshape(-1)
        largest = np.abs(total).max(initial=0) * np.float32(MARGIN if is_dense else 1)
        step = np.float32(largest / np.float32(127)) or np.float32(1)
        wanted = total.size if is_dense else math.ceil(share * total.size)
        indices = np.sort(np.argsort(-np.abs(total), kind="stable")[:wanted])
        scaled = np.clip(total[indices] / step, -127, 127)
        steps = (np.trunc if is_dense else np.rint)(scaled).astype(np.int8)
        indices, steps = indices[steps != 0], steps[steps != 0]
        total[indices] -= steps * step
        if is_dense:
            total[:] = 0
        gaps = np.diff(indices, prepend=-1)
        fillers = (gaps - 1) // 127
        rows = np.zeros((len(indices) + int(fillers.sum()), 2), np.int8)
        rows[:, 0] = 127
        positions = np.cumsum(fillers + 1) - 1
        rows[positions, 0], rows[positions, 1] = gaps - fillers * 127, steps
        sent[name], unsent[name] = rows, total.reshape(array.shape)
        metadata[f"scale.{name}"] = repr(float(step))
        metadata[f"shape.{name}"] = ",".join(map(str, array.shape))
    return sent, metadata, unsent
