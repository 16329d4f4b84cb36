"""Constants, views, concatenation and lookups."""

import base64
import math
from collections.abc import Mapping
from typing import Final

import numpy as np
from roost.modeling.graph_onnx.step import Step, Translation
from roost.modeling.graph_shapes import Node, resolve
from roost.modeling.onnx_writer import ElementType


def _constant(step: Step) -> str:
    values = np.frombuffer(base64.b64decode(step.node["values"] + "=="), "<f4")
    if step.node["repeats"]:
        values = values.repeat(np.frombuffer(base64.b64decode(step.node["repeats"] + "=="), "<u4"))
    return step.graph.constant(values.reshape(step.node["shape"]), ElementType.FLOAT)


def _dense_order(node: Node) -> list[int] | None:
    """Return a view's axes in storage order; None if it skips elements or overlaps itself."""
    order: list[int] = np.argsort(resolve(node["strides"], 2))[::-1].tolist()
    for batch_size in (2, 3, 4):
        shape, strides = (resolve(node[key], batch_size) for key in ("shape", "strides"))
        stored = [axis for axis in order if strides[axis]]
        for at, axis in enumerate(stored, 1):
            if strides[axis] != math.prod(shape[inner] for inner in stored[at:]):
                return None
    return order


def _take(step: Step, x: str) -> str:
    shape, strides = step.node["shape"], step.node["strides"]
    flat, start = step.reshape(x, -1), step.extents([step.node["offset"]])
    if order := _dense_order(step.node):
        stored = step.extents([shape[axis] if strides[axis] else 1 for axis in order])
        end = step.add("Add", start, step.add("ReduceProd", stored))
        block = step.add("Reshape", step.add("Slice", flat, start, end), stored)
        block = step.add("Transpose", block, perm=np.argsort(order).tolist())
        return step.add("Expand", block, step.extents(shape))
    indices = step.add("Squeeze", start)
    for size, stride in zip(shape, strides, strict=True):
        count = step.add("Squeeze", step.extents([size]))
        positions = step.add("Range", step.integers(0), count, step.integers(1))
        offsets = step.add("Mul", positions, step.extents([stride]))
        indices = step.add("Add", step.add("Unsqueeze", indices, step.integers([-1])), offsets)
    return step.add("Gather", flat, indices)


def _lookup(step: Step, table: str, indices: str) -> str:
    indices = step.add("Cast", indices, to=ElementType.INT64)
    return step.add("Gather", table, indices, axis=step.node["axis"])


TRANSLATIONS: Final[Mapping[str, Translation]] = {
    "constant": _constant,
    "reshape": lambda step, x: step.reshape(x, *step.node["shape"]),
    "take": _take,
    "cat": lambda step, *parts: step.add("Concat", *parts, axis=step.node["axis"]),
    "lookup": _lookup,
}
