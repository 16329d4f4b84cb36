"""Construction of a graph's nodes for one batch size."""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

import numpy as np
import torch
from numpy.typing import NDArray

MAX_RANK = 8
MAX_INPUTS = 8

Node = dict[str, Any]


class UnsupportedError(Exception):
    """An operator, or one of its arguments, has no equivalent in the graph format."""


@dataclass(frozen=True, eq=False)
class Value:
    """A strided view of a node's result. Views cost nothing until an operator reads them."""

    node: int
    layout: torch.Tensor
    """A tensor without data, which has the view's shape, strides and offset."""

    @property
    def shape(self) -> tuple[int, ...]:
        """The view's shape."""
        return tuple(self.layout.shape)


Operand: TypeAlias = Value | torch.Tensor | float
"""A value that is computed at run time, or a constant."""


def shape_of(x: Operand) -> tuple[int, ...]:
    """Return an operand's shape; a number has no axes."""
    return tuple(getattr(x, "shape", ()))


def _base64(words: NDArray[Any], dtype: str) -> str:
    return base64.b64encode(words.astype(dtype).tobytes()).decode().rstrip("=")


def encode_constant(array: NDArray[np.float32]) -> dict[str, str]:
    """Return a constant's attributes, run-length encoded if that is shorter."""
    bits = np.ascontiguousarray(array, "<f4").reshape(-1).view("<u4")
    starts = np.flatnonzero(np.r_[True, bits[1:] != bits[:-1]])
    if 2 * len(starts) >= len(bits):
        return {"values": _base64(bits, "<u4"), "repeats": ""}
    repeats = np.diff(np.r_[starts, len(bits)])
    return {"values": _base64(bits[starts], "<u4"), "repeats": _base64(repeats, "<u4")}


class GraphBuilder:
    """A list of nodes under construction, each with its shape and its origin in the source."""

    def __init__(self) -> None:
        self.nodes: list[Node] = []
        self.origins: list[str] = []
        self.origin = "the model"
        self._shapes: list[tuple[int, ...]] = []
        self._known: dict[str, int] = {}

    def emit(self, op: str, inputs: Sequence[Operand], result: Sequence[int], **more: Any) -> Value:
        """Add a node whose result has the shape `result`, with the attributes in `more`."""
        node = self._add(op, [self.materialize(x) for x in inputs], result, more)
        return Value(node, torch.empty(tuple(result), device="meta"))

    def _add(self, op: str, inputs: list[int], shape: Sequence[int], attributes: Node) -> int:
        if len(shape) > MAX_RANK or 0 in shape:
            raise UnsupportedError(f"a tensor of shape {tuple(shape)} is empty or has over 8 axes")
        node = {"op": op, **({"in": inputs} if inputs else {}), **attributes}
        key = repr(node)
        if op in ("constant", "reshape", "take") and key in self._known:
            return self._known[key]
        self._known[key] = len(self.nodes)
        self.nodes.append(node)
        self.origins.append(self.origin)
        self._shapes.append(tuple(shape))
        return self._known[key]

    def value(self, x: Operand) -> Value:
        """Return `x` as a value. A constant is stored without the axes along which it repeats."""
        if isinstance(x, Value):
            return x
        full = compact = torch.as_tensor(x).detach().to(torch.float32)
        if full.numel() == 0:
            raise UnsupportedError("a tensor is empty")
        for axis in range(full.dim()):
            first = compact.narrow(axis, 0, 1)
            if torch.equal(compact, first.expand_as(compact)):
                compact = first
        shape = list(compact.shape)
        stored = self.emit("constant", [], shape, shape=shape, **encode_constant(compact.numpy()))
        return self.expand(stored, full.shape)

    def materialize(self, x: Operand) -> int:
        """Return the index of a node that holds `x` contiguously."""
        x = self.value(x)
        shape, base = list(x.shape), self._shapes[x.node]
        if x.layout.is_contiguous() and math.prod(shape) == math.prod(base):
            if x.shape == base:
                return x.node
            return self._add("reshape", [x.node], shape, {"shape": shape})
        strides = [s if size > 1 else 0 for size, s in zip(shape, x.layout.stride(), strict=True)]
        view = {"shape": shape, "strides": strides, "offset": x.layout.storage_offset()}
        return self._add("take", [x.node], shape, view)

    def view(self, x: Operand, change: Callable[[torch.Tensor], Any]) -> Any:
        """Apply a PyTorch view function, which may return one view or several."""
        x = self.value(x)
        layout = change(x.layout)
        if isinstance(layout, torch.Tensor):
            return Value(x.node, layout)
        return [Value(x.node, part) for part in layout]

    def reshape(self, x: Operand, *shape: int) -> Value:
        """Reshape `x`, copying it only if its strides require that. One size may be -1."""
        x = self.value(x)
        try:
            return Value(x.node, x.layout.view(shape))
        except (RuntimeError, ValueError):
            return Value(self.materialize(x), torch.empty(x.shape, device="meta").view(shape))

    def expand(self, x: Operand, shape: Sequence[int]) -> Value:
        """Broadcast `x` to `shape`."""
        x = self.value(x)
        return Value(x.node, x.layout.expand(tuple(shape)))

    def transpose(self, x: Operand, first: int, second: int) -> Value:
        """Swap two axes."""
        x = self.value(x)
        return Value(x.node, x.layout.transpose(first, second))

    def elementwise(self, op: str, *inputs: Operand, **attributes: Any) -> Value:
        """Add a node whose result has the broadcast shape of its inputs."""
        values = [self._unexpanded(x) for x in inputs] if len(inputs) > 1 else list(inputs)
        result = self.emit(op, values, np.broadcast_shapes(*map(shape_of, values)), **attributes)
        return self.expand(result, np.broadcast_shapes(*map(shape_of, inputs)))

    def _unexpanded(self, x: Operand) -> Value:
        """Undo a broadcast, which the engine performs without a copy."""
        x = self.value(x)
        index = tuple(slice(1 if stride == 0 else None) for stride in x.layout.stride())
        return Value(x.node, x.layout[index])

    def cat(self, parts: Sequence[Operand], axis: int) -> Value:
        """Concatenate any number of operands."""
        if len(parts) == 1:
            return self.value(parts[0])
        if len(parts) > MAX_INPUTS:
            groups = [parts[i : i + MAX_INPUTS] for i in range(0, len(parts), MAX_INPUTS)]
            return self.cat([self.cat(group, axis) for group in groups], axis)
        shape = list(shape_of(parts[0]))
        shape[axis] = sum(shape_of(part)[axis] for part in parts)
        return self.emit("cat", parts, shape, axis=axis % len(shape))

    def lookup(self, table: Operand, indices: Operand, axis: int, frozen_index: int = -1) -> Value:
        """Select entries of `table` along `axis`. The entry `frozen_index` gets no gradient."""
        sizes = shape_of(table)
        axis %= len(sizes)
        if isinstance(indices, torch.Tensor):
            indices = indices.where(indices >= 0, indices + sizes[axis])
        shape = (*sizes[:axis], *shape_of(indices), *sizes[axis + 1 :])
        return self.emit("lookup", [table, indices], shape, axis=axis, frozen_index=frozen_index)

    def linear(self, x: Operand, weight: Operand, bias: Operand | None = None) -> Value:
        """Apply a linear layer to the last axis."""
        outputs = shape_of(weight)[0]
        bias = self.expand(0.0 if bias is None else bias, [outputs])
        return self.emit("linear", [x, weight, bias], (*shape_of(x)[:-1], outputs))

    def dropout(self, x: Operand, p: float) -> Value:
        """Apply dropout, which is active in training mode only."""
        return self.emit("dropout", [x], shape_of(x), p=float(p)) if p > 0 else self.value(x)
