"""Views, concatenation, indexing, padding and upsampling."""

import math

import torch
from roost.modeling.torch_graph.builder import GraphBuilder, Operand, Value, shape_of
from roost.modeling.torch_graph.operators.reductions import reduce
from roost.modeling.torch_graph.operators.registry import Call, lowers, require
from torch.nn import functional

_MAX_INDEX = 1 << 24


@lowers("transpose", "t", "permute", "movedim", "moveaxis", "swapaxes", "swapdims", "mT", "numpy_T")
@lowers("slice", "select", "narrow", "split", "split_with_sizes", "chunk", "tensor_split", "unbind")
@lowers("unsafe_split", "unsafe_chunk", "unfold", "diagonal")
def _view(b: GraphBuilder, call: Call) -> object:
    return b.view(call[0], call.replay)


@lowers("view", "view_as", "reshape", "reshape_as", "_unsafe_view", "flatten", "unflatten")
@lowers("squeeze", "unsqueeze", "contiguous", "clone", "alias")
def _reshape(b: GraphBuilder, call: Call) -> Value:
    return b.reshape(call[0], *call.shape)


@lowers("expand", "expand_as", "broadcast_to")
def _expand(b: GraphBuilder, call: Call) -> Value:
    return b.expand(call[0], call.shape)


@lowers("to", "_to_copy", "type_as")
def _cast(b: GraphBuilder, call: Call) -> Value:
    if call.result.dtype == torch.bool:
        return b.elementwise("ne", call[0], 0.0)
    truncates = call.dtypes["self"].is_floating_point and not call.result.dtype.is_floating_point
    require(not truncates, "floats cannot become integers; for token ids, give an integer example")
    return b.value(call[0])


as_integers = torch.library.custom_op(
    "roost::as_integers", lambda x: x.long(), mutates_args=(), schema="(Tensor x) -> Tensor"
)
"""A cast of floats that are known to be integers, which therefore needs no truncation."""
as_integers.register_fake(lambda x: x.long())


@lowers("repeat", "tile")
def _repeat(b: GraphBuilder, call: Call) -> Value:
    x = b.reshape(call[0], *[1] * (len(call.shape) - len(call[0].shape)), *call[0].shape)
    for axis, size in enumerate(call.shape):
        x = _repeat_axis(b, x, axis, size // x.shape[axis], is_interleaved=False)
    return x


@lowers("repeat_interleave")
def _repeat_interleave(b: GraphBuilder, call: Call) -> Value:
    require(isinstance(call.get("repeats"), int), "repeats must be an integer")
    require(call["dim"] is not None, "dim is required")
    axis = call["dim"] % len(call.shape)
    return _repeat_axis(b, call[0], axis, call["repeats"], is_interleaved=True)


def _repeat_axis(
    b: GraphBuilder, x: Value, axis: int, count: int, *, is_interleaved: bool
) -> Value:
    before, size, after = x.shape[:axis], x.shape[axis], x.shape[axis + 1 :]
    single, repeated = ((size, 1), (size, count)) if is_interleaved else ((1, size), (count, size))
    x = b.expand(b.reshape(x, *before, *single, *after), (*before, *repeated, *after))
    return b.reshape(x, *before, size * count, *after)


@lowers("cat", "concat", "concatenate")
def _cat(b: GraphBuilder, call: Call) -> Value:
    return b.cat([part for part in call[0] if 0 not in shape_of(part)], call["dim"])


@lowers("stack")
def _stack(b: GraphBuilder, call: Call) -> Value:
    return b.cat([b.view(x, lambda t: t.unsqueeze(call["dim"])) for x in call[0]], call["dim"])


@lowers("embedding")
def _embedding(b: GraphBuilder, call: Call) -> Value:
    require(not call["scale_grad_by_freq"], "scale_grad_by_freq must be False")
    return b.lookup(call["weight"], call["indices"], 0, call["padding_idx"])


@lowers("index_select")
def _index_select(b: GraphBuilder, call: Call) -> Value:
    return b.reshape(b.lookup(call[0], call["index"], call["dim"]), *call.shape)


@lowers("index")
def _index(b: GraphBuilder, call: Call) -> Value:
    # A mask gives the result a symbolic size.
    require(all(isinstance(size, int) for size in call.shape), "use masked_fill instead of a mask")
    axes = [axis for axis, index in enumerate(call["indices"]) if index is not None]
    if axes == [0, 1] and _enumerates_rows(call[0], *call["indices"][:2]):
        return b.reshape(_index_each_row(b, call[0], *call["indices"][:2]), *call.shape)
    if axes == [axes[0], axes[0] + 1]:
        return _index_two_axes(b, call[0], *call["indices"][axes[0] :][:2], axis=axes[0])
    require(len(axes) == 1, "only one axis, or two adjacent ones, can be indexed with tensors")
    indices = call["indices"][axes[0]]
    require(getattr(indices, "dtype", None) != torch.bool, "use masked_fill instead of a mask")
    return b.lookup(call[0], indices, axes[0])


def _enumerates_rows(x: Operand, rows: Operand, columns: Operand) -> bool:
    """Return whether this is `x[torch.arange(len(x)), columns]`, possibly with further axes."""
    count, shape = shape_of(x)[0], shape_of(rows)
    is_range = isinstance(rows, torch.Tensor) and rows.flatten().tolist() == list(range(count))
    return is_range and shape[:1] == (count,) and len(shape_of(columns)) <= len(shape)


def _index_each_row(b: GraphBuilder, x: Operand, rows: Operand, columns: Operand) -> Value:
    if len(shape_of(columns)) < len(shape_of(rows)) or shape_of(columns)[0] == 1:
        return b.lookup(x, _resolve_indices(b, columns, shape_of(x)[1]), 1)
    count, _, *rest = shape_of(x)
    return _gather_along(b, x, b.reshape(columns, count, -1, *[1] * len(rest)), 1)


def _index_two_axes(b: GraphBuilder, x: Operand, *indices: Operand, axis: int) -> Value:
    shape = shape_of(x)
    sizes = shape[axis : axis + 2]
    require(math.prod(sizes) <= _MAX_INDEX, "the indexed axes have over 2^24 entries")
    rows, columns = (_resolve_indices(b, *pair) for pair in zip(indices, sizes, strict=True))
    flat = b.elementwise("add", b.elementwise("mul", rows, float(sizes[1])), columns)
    return b.lookup(b.reshape(x, *shape[:axis], -1, *shape[axis + 2 :]), flat, axis)


def _resolve_indices(b: GraphBuilder, indices: Operand, length: int) -> Value:
    """Resolve negative indices, with a lookup that also checks their range at run time."""
    require(getattr(indices, "dtype", None) != torch.bool, "use masked_fill instead of a mask")
    shifted = b.elementwise("add", indices, float(length))
    return b.lookup(torch.arange(length).repeat(2), shifted, 0)


def _gather_along(b: GraphBuilder, x: Operand, indices: Operand, axis: int) -> Value:
    """Gather by summing over a one-hot mask. The summed axis stays, with size 1."""
    length, ones = shape_of(x)[axis], [1] * (len(shape_of(x)) - axis - 1)
    checked = _resolve_indices(b, indices, length)
    positions = torch.arange(length).view(-1, *ones)
    mask = b.elementwise("eq", b.view(checked, lambda t: t.unsqueeze(axis + 1)), positions)
    terms = b.elementwise("where", mask, b.view(x, lambda t: t.unsqueeze(axis)), 0.0)
    return reduce(b, "sum", terms, [axis + 1])


@lowers("gather")
def _gather(b: GraphBuilder, call: Call) -> Value:
    axis = call["dim"] % len(call.shape)
    used = tuple(slice(None if i == axis else size) for i, size in enumerate(call.shape))
    x = b.view(call[0], lambda t: t[used])
    return b.reshape(_gather_along(b, x, call["index"], axis), *call.shape)


@lowers("channel_shuffle")
def _channel_shuffle(b: GraphBuilder, call: Call) -> Value:
    groups = b.reshape(call[0], call.shape[0], call["groups"], -1, *call.shape[2:])
    return b.reshape(b.transpose(groups, 1, 2), *call.shape)


@lowers("flip", "roll")
def _reorder(b: GraphBuilder, call: Call) -> Value:
    require(call["dims"], "dims is required")
    x: Value = call[0]
    for i, axis in enumerate(call["dims"]):
        order = torch.arange(x.shape[axis])
        x = b.lookup(x, order.flip(0) if call.name == "flip" else order.roll(call[1][i]), axis)
    return x


@lowers("pad", "constant_pad_nd")
def _pad(b: GraphBuilder, call: Call) -> Value:
    x: Value = call[0]
    for i, widths in enumerate(zip(call["pad"][::2], call["pad"][1::2], strict=True)):
        if not any(widths):
            continue
        if call.get("mode", "constant") == "constant":
            x = _pad_with(b, x, len(x.shape) - 1 - i, widths, call.get("value", 0.0))
        else:
            order = functional.pad(
                torch.arange(x.shape[-1 - i])[None].float(), widths, call["mode"]
            )
            x = b.lookup(x, order[0], -1 - i)
    return x


def _pad_with(b: GraphBuilder, x: Value, axis: int, widths: tuple[int, int], fill: float) -> Value:
    def border(width: int) -> list[Operand]:
        return [b.expand(fill, (*x.shape[:axis], width, *x.shape[axis + 1 :]))] if width > 0 else []

    start, end = max(-widths[0], 0), x.shape[axis] + min(widths[1], 0)
    inner = b.view(x, lambda t: t.narrow(axis, start, end - start))
    return b.cat([*border(widths[0]), inner, *border(widths[1])], axis)


@lowers("upsample_nearest1d", "upsample_nearest2d", "_upsample_nearest_exact1d")
@lowers(
    "_upsample_nearest_exact2d", "upsample_linear1d", "upsample_bilinear2d", "upsample_bicubic2d"
)
def _upsample(b: GraphBuilder, call: Call) -> Value:
    """Resample each axis with the weights that PyTorch applies to unit impulses."""
    x: Value = call[0]
    spatial = x.shape[2:]
    for axis, size in enumerate(spatial, 2):
        impulses = torch.eye(size).reshape(
            1, size, *(size if a == axis else 1 for a in range(2, len(x.shape)))
        )
        responses = call.replay(impulses.expand(1, size, *spatial).contiguous())
        weights = responses[0].movedim(axis - 1, 1).reshape(size, call.shape[axis], -1)[..., 0].T
        if "nearest" in call.name:
            x = b.lookup(x, weights.argmax(1), axis)
        else:
            x = b.transpose(b.linear(b.transpose(x, axis, -1), weights), axis, -1)
    return x


@lowers("pixel_shuffle")
def _pixel_shuffle(b: GraphBuilder, call: Call) -> Value:
    blocks = b.reshape(call[0], -1, call[1], call[1], *call[0].shape[-2:])
    return b.reshape(b.view(blocks, lambda t: t.permute(0, 3, 1, 4, 2)), *call.shape)
