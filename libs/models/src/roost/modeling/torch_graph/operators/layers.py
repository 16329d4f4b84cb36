"""Linear layers, matrix products, convolutions, pooling and normalization."""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
from roost.modeling.torch_graph.builder import GraphBuilder, Operand, Value, shape_of
from roost.modeling.torch_graph.operators.elementwise import scaled
from roost.modeling.torch_graph.operators.reductions import reduce
from roost.modeling.torch_graph.operators.registry import Call, lowers, require

_MATRIX_RANK = 2
_FLOAT32_EPS = 2.0**-23


def matmul(b: GraphBuilder, left: Operand, right: Operand) -> Value:
    """Multiply matrices, broadcasting their leading axes."""
    if len(shape_of(right)) == _MATRIX_RANK:
        return b.linear(left, b.transpose(right, 0, 1))
    (*left_batch, rows, depth), (*right_batch, _, columns) = shape_of(left), shape_of(right)
    batch = np.broadcast_shapes(tuple(left_batch), tuple(right_batch))
    left = b.reshape(b.expand(left, (*batch, rows, depth)), -1, rows, depth)
    right = b.reshape(b.expand(right, (*batch, depth, columns)), -1, depth, columns)
    product = b.emit("matmul", [left, right], (left.shape[0], rows, columns))
    return b.reshape(product, *batch, rows, columns)


@lowers("linear")
def _linear(b: GraphBuilder, call: Call) -> Value:
    weight = b.reshape(call["weight"], -1, shape_of(call[0])[-1])
    return b.reshape(b.linear(call[0], weight, call["bias"]), *call.shape)


@lowers("matmul", "mm", "bmm", "mv")
def _matmul(b: GraphBuilder, call: Call) -> Value:
    left = b.reshape(call[0], 1, -1) if len(shape_of(call[0])) == 1 else call[0]
    right = b.reshape(call[1], -1, 1) if len(shape_of(call[1])) == 1 else call[1]
    return b.reshape(matmul(b, left, right), *call.shape)


@lowers("addmm", "baddbmm")
def _add_product(b: GraphBuilder, call: Call) -> Value:
    product = scaled(b, matmul(b, call[1], call[2]), call["alpha"])
    if call["beta"] == 0:
        return product
    return b.elementwise("add", scaled(b, call[0], call["beta"]), product)


@lowers("einsum")
def _einsum(b: GraphBuilder, call: Call) -> Value:
    inputs, arrow, output = call["equation"].replace(" ", "").partition("->")
    terms = inputs.split(",")
    is_simple = all(term.isalpha() and len(set(term)) == len(term) for term in terms)
    require(arrow and is_simple, "it needs an explicit output, and no '...' or diagonals")
    require(len(terms) == _MATRIX_RANK, "it needs exactly two operands")
    left, right = terms
    require(set(left) ^ set(right) <= set(output), "a summed index must be in both operands")
    sizes = [dict(zip(t, shape_of(x), strict=True)) for t, x in zip(terms, call[1], strict=True)]
    size = sizes[0] | sizes[1]
    require(size == sizes[1] | sizes[0], "its operands must not broadcast")
    batch = [i for i in left if i in right and i in output]
    summed = [i for i in left if i not in output]
    rows, columns = [i for i in left if i not in right], [i for i in right if i not in left]

    def grouped(x: Operand, term: str, *groups: list[str]) -> Value:
        x = b.view(x, lambda t: t.permute([term.index(i) for group in groups for i in group]))
        return b.reshape(x, *(math.prod(size[i] for i in group) for group in groups))

    first = grouped(call[1][0], left, batch, rows, summed)
    product = matmul(b, first, grouped(call[1][1], right, batch, summed, columns))
    order = batch + rows + columns
    product = b.reshape(product, *(size[i] for i in order))
    return Value(product.node, product.layout.permute([order.index(i) for i in output]))


def _spatial_rank(call: Call) -> int:
    return 1 if "1d" in call.name else 2


def _pair(call: Call, values: Sequence[int], neutral: int) -> list[int]:
    """Return (height, width). A 1-D operator works on images of height 1."""
    return [neutral if _spatial_rank(call) == 1 else values[0], values[-1]]


def _as_images(b: GraphBuilder, call: Call, x: Operand) -> Value:
    shape, rank = shape_of(x), _spatial_rank(call)
    return b.reshape(x, -1, shape[-rank - 1], *_pair(call, shape[-rank:], 1))


def _output_size(call: Call) -> list[int]:
    return _pair(call, call.shape[-_spatial_rank(call) :], 1)


@lowers("conv1d", "conv2d", "conv_transpose1d", "conv_transpose2d")
def _convolution(b: GraphBuilder, call: Call) -> Value:
    x, weight = _as_images(b, call, call[0]), _as_images(b, call, call["weight"])
    dilation, size = _pair(call, call["dilation"], 1), _output_size(call)
    if call["padding"] == "same":
        padding = [d * (k - 1) // 2 for d, k in zip(dilation, weight.shape[2:], strict=True)]
    else:
        padding = [0, 0] if call["padding"] == "valid" else _pair(call, call["padding"], 0)
    channels = call.shape[-_spatial_rank(call) - 1]
    result = b.emit(
        "conv_transpose" if "transpose" in call.name else "conv",
        [x, weight, b.expand(call.get("bias", 0.0), [channels])],
        (x.shape[0], channels, *size),
        stride=_pair(call, call["stride"], 1),
        padding=padding,
        dilation=dilation,
        size=size,
        groups=call["groups"],
    )
    return b.reshape(result, *call.shape)


@lowers("max_pool1d", "max_pool2d", "avg_pool1d", "avg_pool2d", "adaptive_max_pool1d")
@lowers("adaptive_max_pool2d", "adaptive_avg_pool1d", "adaptive_avg_pool2d")
def _pool(b: GraphBuilder, call: Call) -> Value | list[Value | None]:
    require(call.get("divisor_override") is None, "divisor_override must be None")
    op, x, size = call.name[:-2], _as_images(b, call, call[0]), _output_size(call)
    window: dict[str, Any] = {}
    if not op.startswith("adaptive"):
        window["kernel"] = _pair(call, call["kernel_size"], 1)
        window["stride"] = _pair(call, call["stride"] or call["kernel_size"], 1)
        window["padding"] = _pair(call, call["padding"], 0)
    if op == "max_pool":
        window["dilation"] = _pair(call, call["dilation"], 1)
    if op == "avg_pool":
        window["count_padding"] = bool(call["count_include_pad"])
    result = b.reshape(b.emit(op, [x], (*x.shape[:2], *size), size=size, **window), *call.shape)
    return [result, None] if op == "adaptive_max_pool" else result


def _affine_inputs(b: GraphBuilder, call: Call) -> list[Value]:
    channels = [call.shape[1]]
    return [b.expand(call.get("weight", 1.0), channels), b.expand(call.get("bias", 0.0), channels)]


def _apply_affine(b: GraphBuilder, call: Call, x: Value, shape: Sequence[int]) -> Value:
    for op, name in (("mul", "weight"), ("add", "bias")):
        if call.get(name) is not None:
            x = b.elementwise(op, x, b.reshape(call[name], *shape))
    return x


def _inverse_deviation(b: GraphBuilder, variance: Operand, eps: float) -> Value:
    return b.elementwise("pow", b.elementwise("add", variance, eps), alpha=-0.5)


@lowers("batch_norm")
def _batch_norm(b: GraphBuilder, call: Call) -> Value:
    running = [] if call["running_mean"] is None else [call["running_mean"], call["running_var"]]
    if call["training"]:
        require(all(isinstance(x, Value) for x in running), "its statistics must be in state_dict")
        inputs = [call[0], *_affine_inputs(b, call), *running]
        return b.emit("batch_norm", inputs, call.shape, eps=call["eps"], momentum=call["momentum"])
    shape = (-1, *[1] * (len(call.shape) - 2))
    mean, variance = (b.reshape(x, *shape) for x in running)
    centered = b.elementwise("sub", call[0], mean)
    x = b.elementwise("mul", centered, _inverse_deviation(b, variance, call["eps"]))
    return _apply_affine(b, call, x, shape)


@lowers("group_norm", "instance_norm")
def _group_norm(b: GraphBuilder, call: Call) -> Value:
    require(call.get("running_mean") is None, "track_running_stats must be False")
    inputs, groups = [call[0], *_affine_inputs(b, call)], call.get("num_groups", call.shape[1])
    return b.emit("group_norm", inputs, call.shape, eps=call["eps"], groups=groups)


@lowers("layer_norm")
def _layer_norm(b: GraphBuilder, call: Call) -> Value:
    rows = b.reshape(call[0], -1, 1, math.prod(call["normalized_shape"]))
    inputs = [rows, b.expand(1.0, [1]), b.expand(0.0, [1])]
    x = b.emit("group_norm", inputs, rows.shape, eps=call["eps"], groups=1)
    return _apply_affine(b, call, b.reshape(x, *call.shape), call["normalized_shape"])


@lowers("rms_norm")
def _rms_norm(b: GraphBuilder, call: Call) -> Value:
    axes = range(-len(call["normalized_shape"]), 0)
    power = reduce(b, "mean", b.elementwise("mul", call[0], call[0]), axes)
    x = b.elementwise("mul", call[0], _inverse_deviation(b, power, call.get("eps", _FLOAT32_EPS)))
    return _apply_affine(b, call, x, call["normalized_shape"])


@lowers("_weight_norm")
def _weight_norm(b: GraphBuilder, call: Call) -> Value:
    axes = [axis for axis in range(len(call.shape)) if axis != call["dim"]]
    squares = reduce(b, "sum", b.elementwise("mul", call["v"], call["v"]), axes)
    gain = b.elementwise("mul", call["g"], _inverse_deviation(b, squares, 0.0))
    return b.elementwise("mul", call["v"], gain)


@lowers("avg_pool3d")
def _channel_average(b: GraphBuilder, call: Call) -> Value:
    """Average along the depth only, which is how LocalResponseNorm uses this operator."""
    depth, *area = call["kernel_size"]
    is_plain = area == [1, 1] and set(call["stride"]) == {1} and not any(call["padding"])
    require(is_plain and not call["divisor_override"], "3-D pooling is not supported")
    x = b.reshape(call[0], -1, call[0].shape[-3], math.prod(call.shape[-2:]))
    size = [call.shape[-3], x.shape[2]]
    window = {"kernel": [depth, 1], "stride": [1, 1], "padding": [0, 0], "count_padding": False}
    result = b.emit("avg_pool", [x], (x.shape[0], *size), size=size, **window)
    return b.reshape(result, *call.shape)
