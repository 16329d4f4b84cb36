"""Linear, convolutional, pooling, normalization and recurrent layers."""

import math
from collections.abc import Mapping
from typing import Any, Final

import numpy as np
from roost.modeling.graph_onnx.step import Step, Translation
from roost.modeling.graph_shapes import POOLS, RECURRENT

# The ONNX operator, PyTorch's gates in its order, and its attributes.
_CELLS: Final[Mapping[str, tuple[str, list[int], dict[str, Any]]]] = {
    "lstm": ("LSTM", [0, 3, 1, 2], {}),
    "gru": ("GRU", [1, 0, 2], {"linear_before_reset": 1}),
    "rnn_tanh": ("RNN", [0], {"activations": ["Tanh"]}),
    "rnn_relu": ("RNN", [0], {"activations": ["Relu"]}),
}


def _linear(step: Step, x: str, weight: str, bias: str) -> str:
    return step.add("Add", step.add("MatMul", x, step.add("Transpose", weight)), bias)


def _convolution(step: Step, *inputs: str) -> str:
    node, is_transposed = step.node, step.node["op"] == "conv_transpose"
    source, kernel = (np.array(shape[2:]) for shape in step.shapes[:2])
    result = np.array(node["size"])
    wide, narrow = (result, source) if is_transposed else (source, result)
    reach = (narrow - 1) * node["stride"] + (kernel - 1) * node["dilation"] + 1
    trailing = reach - wide - node["padding"]
    return step.add(
        "ConvTranspose" if is_transposed else "Conv",
        *inputs,
        strides=node["stride"],
        dilations=node["dilation"],
        group=node["groups"],
        pads=[*node["padding"], *trailing.clip(0).tolist()],
        **({"output_padding": (-trailing).clip(0).tolist()} if is_transposed else {}),
    )


def _windows(step: Step, axis: int) -> list[range]:
    """Return each output's input positions along an axis, including those in the padding."""
    node, length, size = step.node, step.shapes[0][axis], step.node["size"][axis]
    if "kernel" not in node:
        return [range(i * length // size, math.ceil((i + 1) * length / size)) for i in range(size)]
    padding, dilation = node["padding"][axis], node.get("dilation", (1, 1))[axis]
    starts = (i * node["stride"][axis] - padding for i in range(size))
    reach = node["kernel"][axis] * dilation
    return [range(start, min(start + reach, length + padding), dilation) for start in starts]


def _pool(step: Step, x: str) -> str:
    """Pool one axis at a time, since ONNX has no adaptive pooling and other rules for padding."""
    is_max = "max" in step.node["op"]
    for axis in (-2, -1):
        length, windows = step.shapes[0][axis], _windows(step, axis)
        inside = [[at for at in window if 0 <= at < length] for window in windows]
        width = max(1, *map(len, inside))
        neutral = -math.inf if is_max else 0
        x = step.add("Pad", x, step.integers([0, 1]), neutral, step.integers([axis]))
        indices = np.transpose([window + [length] * (width - len(window)) for window in inside])
        x = step.add("Gather", x, step.integers(indices), axis=axis)
        x = step.add(
            "ReduceMax" if is_max else "ReduceSum", x, step.integers([axis - 1]), keepdims=0
        )
        if not is_max:
            counts = [
                max(1, len(w)) for w in (windows if step.node.get("count_padding") else inside)
            ]
            x = step.add("Div", x, np.reshape(counts, (-1, 1)[:-axis]))
    return x


def _normalize(step: Step, x: str, weight: str, bias: str, *running: str) -> str:
    if running:
        eps = float(step.node["eps"])
        return step.add("BatchNormalization", x, weight, bias, *running, epsilon=eps)
    groups = step.reshape(x, 0, step.node.get("groups", 0), -1)
    axes = step.integers([2] if "groups" in step.node else [0, 2])
    centered = step.add("Sub", groups, step.add("ReduceMean", groups, axes))
    variance = step.add("ReduceMean", step.add("Mul", centered, centered), axes)
    deviation = step.add("Sqrt", step.add("Add", variance, step.node["eps"]))
    x = step.add("Reshape", step.add("Div", centered, deviation), step.add("Shape", x))
    weight, bias = (step.reshape(v, -1, *[1] * len(step.shapes[0][2:])) for v in (weight, bias))
    return step.add("Add", step.add("Mul", x, weight), bias)


def _recurrent(step: Step, x: str, weight: str, bias: str, *initial: str) -> str:
    operator, gates, attributes = _CELLS[step.node["op"]]
    width, hidden = step.shapes[1]
    order = np.arange(width).reshape(-1, hidden)[gates].reshape(1, -1)
    # The input is already projected, so its weights only reorder the gates.
    identity = step.add("EyeLike", step.add("ConstantOfShape", step.integers([width, width])))
    selection, weight, bias = (
        step.add("Gather", v, step.integers(order)) for v in (identity, weight, bias)
    )
    bias = step.add("Concat", np.zeros((1, width)), bias, axis=1)
    states = [step.reshape(state, 1, -1, hidden) for state in initial]
    direction = "reverse" if step.node["reverse"] else "forward"
    outputs, _, *cell = step.graph.add_operator_with_results(
        operator,
        [x, selection, weight, bias, "", *states],
        1 + len(states),
        {"hidden_size": hidden, "direction": direction, **attributes},
    )
    outputs = step.add("Transpose", outputs, perm=[1, 0, 2, 3])
    # Like PyTorch, ONNX returns only the final cell state, so a converted graph reads no other.
    cell = [step.add("Expand", final, step.add("Shape", outputs)) for final in cell]
    return step.add("Concat", outputs, *cell, axis=0)


TRANSLATIONS: Final[Mapping[str, Translation]] = {
    "linear": _linear,
    "conv": _convolution,
    "conv_transpose": _convolution,
    **dict.fromkeys(POOLS, _pool),
    **dict.fromkeys(("batch_norm", "group_norm"), _normalize),
    **dict.fromkeys(RECURRENT, _recurrent),
}
