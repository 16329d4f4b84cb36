"""Sums, means, extrema, variances, norms and softmax."""

import itertools
import math
from collections.abc import Sequence
from typing import Any

import torch
from roost.modeling.torch_graph.builder import GraphBuilder, Operand, Value, shape_of
from roost.modeling.torch_graph.operators.registry import Call, lowers, require


def reduce(b: GraphBuilder, op: str, x: Value, axes: Sequence[int], **attributes: Any) -> Value:
    """Reduce `axes` to size 1, with one node for each run of adjacent axes."""
    chosen = {axis % len(x.shape) for axis in axes}
    for is_chosen, group in itertools.groupby(range(len(x.shape)), chosen.__contains__):
        run = list(group)
        if is_chosen:
            before, after = x.shape[: run[0]], x.shape[run[-1] + 1 :]
            merged = b.reshape(x, *before, -1, *after)
            x = b.emit(op, [merged], (*before, 1, *after), axis=run[0], **attributes)
            x = b.reshape(x, *before, *[1] * len(run), *after)
    return x


def _axes(call: Call) -> Sequence[int]:
    axes = call.get("dim", [])
    return [axes] if isinstance(axes, int) else axes or range(len(shape_of(call[0])))


@lowers("sum", "mean")
def _sum(b: GraphBuilder, call: Call) -> Value:
    return b.reshape(reduce(b, call.name, call[0], _axes(call)), *call.shape)


@lowers("cumsum")
def _cumulative_sum(b: GraphBuilder, call: Call) -> Value:
    x = b.transpose(call[0], call["dim"], -1)
    return b.transpose(b.linear(x, torch.ones(x.shape[-1], x.shape[-1]).tril()), call["dim"], -1)


@lowers("max", "min", "amax", "amin")
def _extremum(b: GraphBuilder, call: Call) -> Value | list[Value | None]:
    is_min = call.name.endswith("min")
    if "other" in call.arguments:
        return b.elementwise("minimum" if is_min else "maximum", call[0], call[1])
    has_indices = isinstance(call.result, (tuple, list))
    x = b.elementwise("mul", call[0], -1.0) if is_min else call[0]
    x = b.reshape(reduce(b, "max", x, _axes(call), share_ties=not has_indices), *call.shape)
    x = b.elementwise("mul", x, -1.0) if is_min else x
    return [x, None] if has_indices else x


@lowers("any", "all")
def _any(b: GraphBuilder, call: Call) -> Value:
    test = "ne" if call.name == "any" else "eq"
    matches = reduce(b, "sum", b.elementwise(test, call[0], 0.0), _axes(call))
    return b.reshape(b.elementwise(test, matches, 0.0), *call.shape)


def _safe_root(b: GraphBuilder, x: Operand) -> Value:
    """Take a square root whose gradient at 0 is 0, as in PyTorch's norm and std."""
    return b.elementwise("pow", b.elementwise("relu", x), alpha=0.5)


@lowers("var", "std")
def _variance(b: GraphBuilder, call: Call) -> Value:
    axes = _axes(call)
    centered = b.elementwise("sub", call[0], reduce(b, "mean", call[0], axes))
    squares = reduce(b, "sum", b.elementwise("mul", centered, centered), axes)
    correction = call.get("correction", int(call.get("unbiased", default=True)))
    count = math.prod(centered.shape[axis] for axis in axes)
    variance = b.reshape(b.elementwise("div", squares, count - correction), *call.shape)
    return variance if call.name == "var" else _safe_root(b, variance)


@lowers("linalg_vector_norm", "linalg_norm", "norm")
def _norm(b: GraphBuilder, call: Call) -> Value:
    order, axes = call.get("ord", call.get("p", 2)), _axes(call)
    require(order in (1, 2), "only the 1-norm and the 2-norm are supported")
    is_vector = call.name != "linalg_norm" or len(axes) == 1 or call.get("ord") is None
    require(is_vector, "matrix norms are not supported")
    terms = b.elementwise("abs", call[0]) if order == 1 else b.elementwise("mul", call[0], call[0])
    total = b.reshape(reduce(b, "sum", terms, axes), *call.shape)
    return total if order == 1 else _safe_root(b, total)


@lowers("logsumexp")
def _logsumexp(b: GraphBuilder, call: Call) -> Value:
    largest = b.elementwise("detach", reduce(b, "max", call[0], _axes(call), share_ties=False))
    terms = b.elementwise("exp", b.elementwise("sub", call[0], largest))
    logarithm = b.elementwise("log", reduce(b, "sum", terms, _axes(call)))
    return b.reshape(b.elementwise("add", logarithm, largest), *call.shape)


@lowers("softmax", "log_softmax")
def _softmax(b: GraphBuilder, call: Call) -> Value:
    x = b.transpose(call[0], call["dim"], -1)
    return b.transpose(b.elementwise(call.name, x), call["dim"], -1)


@lowers("embedding_bag")
def _embedding_bag(b: GraphBuilder, call: Call) -> list[Value | None]:
    bags, offsets = call.shape[0], call["offsets"]
    indices = b.reshape(call["indices"], -1)
    length, extra = divmod(indices.shape[0], bags)
    is_regular = not isinstance(offsets, Value) and offsets.tolist() == [
        i * length for i in range(bags)
    ]
    require(is_regular and not extra, "the input must have the shape (batch, length)")
    is_plain = call["per_sample_weights"] is None and not call["scale_grad_by_freq"]
    require(is_plain and call.get("padding_idx") is None, "use nn.Embedding for these options")
    op = ("sum", "mean", "max")[call["mode"]]
    vectors = b.lookup(call["weight"], b.reshape(indices, bags, length), 0)
    pooled = reduce(b, op, vectors, [1], **({"share_ties": False} if op == "max" else {}))
    return [b.reshape(pooled, *call.shape), None, None, None]
