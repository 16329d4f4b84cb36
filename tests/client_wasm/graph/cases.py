"""Random single-operator graphs, each with the equivalent PyTorch function."""

import json
import random
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np
import pytest
from roost.modeling.onnx_export import export_model
from roost.protocol.round.formats.model import Model, ModelFormat

from scripts.graph_driver import Case

torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
F = torch.nn.functional

LOSSES = {
    "cross_entropy": F.cross_entropy,
    "nll": F.nll_loss,
    "mse": F.mse_loss,
    "l1": F.l1_loss,
    "bce": F.binary_cross_entropy,
    "bce_with_logits": F.binary_cross_entropy_with_logits,
}


def assert_close(actual, expected, name="", tolerance=1e-5, floor=1e-3):
    """Compare relative to the largest expected magnitude, or to `floor` if that is larger."""
    expected = expected.detach().double().numpy().reshape(-1)
    error = np.abs(actual - expected).max()
    assert error <= tolerance * max(np.abs(expected).max(), floor), f"{name}: off by {error:.2g}"


def run_as_onnx(graph, tensors, inputs):
    """Export a graph, and return its flattened outputs in ONNX Runtime."""
    runtime = pytest.importorskip("onnxruntime")
    options = runtime.SessionOptions()
    options.intra_op_num_threads = 1
    metadata = {"architecture": "graph", "graph": graph}
    content = export_model(Model(ModelFormat.SAFETENSORS, tensors, metadata), "model", "onnx")
    return runtime.InferenceSession(content, options).run(None, {"inputs": inputs})[0].reshape(-1)


def document(nodes, loss="mse"):
    header = {"version": 1, "input": "float", "loss": loss, "ignore_index": -100}
    return json.dumps({**header, "nodes": nodes})


@dataclass
class Example:
    """An operator call. Operands are trained tensors, except for the last `frozen` ones."""

    operands: list
    reference: Callable
    attributes: dict = field(default_factory=dict)
    frozen: int = 0

    def case(self, op):
        """Return a graph that adds the operator's flattened result to an input of zero."""
        count = len(self.operands)
        result = self.reference(*(x.clone() for x in self.operands))
        attributes = {
            k: list(result.shape[-2:]) if k == "size" else v for k, v in self.attributes.items()
        }
        nodes = [{"op": "input", "shape": [[0, 1], 1]}]
        nodes += [
            {"op": "tensor", "name": str(i), "trained": i < count - self.frozen}
            for i in range(count)
        ]
        nodes += [
            {"op": op, "in": list(range(1, count + 1)), **attributes},
            {"op": "reshape", "in": [count + 1], "shape": [result.numel()]},
            {"op": "add", "in": [0, count + 2]},
        ]
        tensors = {str(i): x.numpy() for i, x in enumerate(self.operands)}
        return Case(document(nodes), tensors, np.zeros((1, 1)), normal(result.numel()).numpy())


def normal(*shape):
    return torch.randn(shape).double()


def sizes(r, count, largest=6, smallest=1):
    return [r.randint(smallest, largest) for _ in range(count)]


def unary(function, *, positive=False, **attributes):
    def make(r):
        x = (3 * normal(*sizes(r, r.randint(1, 3), smallest=2))).float().double()
        if positive:
            return Example([(x.abs() + 0.1).float().double()], function, attributes)
        x.view(-1)[0] = r.choice([0, -3, 3, 1, 6, 40, -100])  # Kinks and saturation.
        return Example([x], function, attributes)

    return make


def power(r):
    alpha = r.choice([2, 3, -1, 0.5, -0.5, 1.7, 1, 0])
    return unary(lambda x: x**alpha, positive=alpha not in (2, 3), alpha=alpha)(r)


def broadcast(function, count=2, *, ties=False):
    def make(r):
        shape = sizes(r, r.randint(0, 4))
        shapes = [[r.choice([1, n, n]) for n in shape[r.randint(0, 1) :]] for _ in range(count)]
        return Example([normal(*s).round() if ties else normal(*s) for s in shapes], function)

    return make


def along_axis(function, **more):
    def make(r):
        x = (2 * normal(*sizes(r, r.randint(1, 3), r.choice([5, 40])))).round()
        axis = r.randrange(x.dim())
        return Example([x], lambda x: function(x, axis), {"axis": axis, **more})

    return make


def maximum(r):
    if r.random() < 0.5:
        return along_axis(torch.amax, share_ties=True)(r)
    return along_axis(lambda x, axis: x.max(axis).values, share_ties=False)(r)


def linear(r):
    rows, inputs, outputs = (r.randint(1, r.choice([5, 30, 300])) for _ in range(3))
    return Example([normal(2, rows, inputs), normal(outputs, inputs), normal(outputs)], F.linear)


def matmul(r):
    count, (rows, depth, columns) = r.randint(1, 3), sizes(r, 3, 30)
    return Example([normal(count, rows, depth), normal(count, depth, columns)], torch.bmm)


def convolution(function):
    def make(r):
        groups, (inputs, outputs) = r.randint(1, 3), sizes(r, 2, 4)
        options = {
            "stride": sizes(r, 2, 3),
            "padding": sizes(r, 2, 2, 0),
            "dilation": sizes(r, 2, 2),
        }
        kernel, extra = sizes(r, 2, 4), {}
        if r.random() < 0.2:
            kernel, options = [1, 1], {**options, "stride": [1, 1], "padding": [0, 0]}
        weight = normal(groups * outputs, inputs, *kernel)
        if function is F.conv_transpose2d:
            weight = normal(groups * inputs, outputs, *kernel)
            extra = {"output_padding": [r.randrange(s) for s in options["stride"]]}
        x = normal(r.randint(1, 3), groups * inputs, *sizes(r, 2, 13, 7))
        return Example(
            [x, weight, normal(groups * outputs)],
            lambda *operands: function(*operands, groups=groups, **options, **extra),
            {**options, "groups": groups, "size": None},
        )

    return make


def pool(function):
    def make(r):
        kernel, stride, ceil = sizes(r, 2, 4), sizes(r, 2, 3), r.random() < 0.5
        padding = [r.randint(0, k // 2) for k in kernel]
        key, name, value = "count_padding", "count_include_pad", r.random() < 0.5
        if function is F.max_pool2d:
            key, name, value = "dilation", "dilation", sizes(r, 2, 2)
        return Example(
            [normal(2, 2, *sizes(r, 2, 12, 7)).round()],
            lambda x: function(x, kernel, stride, padding, ceil_mode=ceil, **{name: value}),
            {"kernel": kernel, "stride": stride, "padding": padding, key: value, "size": None},
        )

    return make


def adaptive_pool(function):
    def make(r):
        size = sizes(r, 2)
        return Example([normal(2, 2, *sizes(r, 2, 9))], lambda x: function(x, size), {"size": None})

    return make


def batch_norm(r):
    x = normal(r.randint(3, 6), *sizes(r, r.randint(1, 3)))
    running = [normal(x.shape[1]), normal(x.shape[1]).abs()] if r.random() < 0.7 else []

    def reference(x, weight, bias, mean=None, variance=None):
        return F.batch_norm(x, mean, variance, weight, bias, training=True, momentum=0.2, eps=1e-3)

    operands = [x, normal(x.shape[1]), normal(x.shape[1]), *running]
    return Example(operands, reference, {"eps": 1e-3, "momentum": 0.2}, len(running))


def group_norm(r):
    groups = r.randint(1, 3)
    x = normal(r.randint(1, 3), groups * r.randint(1, 3), r.randint(3, r.choice([9, 300])))
    return Example(
        [x, normal(x.shape[1]), normal(x.shape[1])],
        lambda x, weight, bias: F.group_norm(x, groups, weight, bias, 1e-3),
        {"eps": 1e-3, "groups": groups},
    )


def split_mix(state):
    """Return the first output of SplitMix64 from `state`."""
    z = (state + 0x9E3779B97F4A7C15) % 2**64
    z = (z ^ z >> 30) * 0xBF58476D1CE4E5B9 % 2**64
    z = (z ^ z >> 27) * 0x94D049BB133111EB % 2**64
    return z ^ z >> 31


def dropout(r):
    """The mask of GRAPH-022, for seed 0 and node 2."""
    p, count, state = r.choice([0, 0.1, 0.5, 0.9]), r.randint(1, 99), split_mix(split_mix(0) + 2)
    draws = [split_mix(state + i * 0x9E3779B97F4A7C15) >> 32 for i in range(count)]
    mask = torch.tensor(draws) >= int(p * 2**32)
    return Example([normal(count)], lambda x: x * mask / (1 - p), {"p": p})


def take(r):
    shape, offset = sizes(r, r.randint(0, 4), 4), r.randint(0, 5)
    strides = [r.choice([0, 1, 2, 4, 12]) for _ in shape]
    index = torch.arange(160).as_strided(shape, strides, offset)
    attributes = {"shape": shape, "strides": strides, "offset": offset}
    return Example([normal(160)], lambda x: x[index], attributes)


def cat(r):
    shape, axis = sizes(r, 3), r.randrange(3)
    parts = [normal(*shape[:axis], n, *shape[axis + 1 :]) for n in sizes(r, r.randint(1, 8))]
    return Example(parts, lambda *parts: torch.cat(parts, axis), {"axis": axis})


def lookup(r):
    table, axis, frozen = normal(*sizes(r, 2)), r.randrange(2), r.choice([-1, 0])
    indices = torch.randint(table.shape[axis], sizes(r, 2)).double()

    def reference(table, indices):
        rows = F.embedding(indices.long(), table.movedim(axis, 0), None if frozen else 0)
        return rows.movedim(-1, 0) if axis else rows

    return Example([table, indices], reference, {"axis": axis, "frozen_index": frozen}, 1)


def recurrent(cell, gates):
    def make(r):
        (steps, samples, hidden), reverse = sizes(r, 3, 7), r.random() < 0.5
        width, is_lstm = gates * hidden, gates == 4

        def reference(x, weight, bias, *state):
            identity, history = torch.eye(width).double(), [None] * steps
            for t in reversed(range(steps)) if reverse else range(steps):
                state = cell(x[t], state if is_lstm else state[0], identity, weight, 0 * bias, bias)
                state = state if is_lstm else (state,)
                history[t] = torch.stack(state)
            return torch.stack(history, 1)

        initial = [normal(samples, hidden) for _ in range(1 + is_lstm)]
        operands = [normal(steps, samples, width), normal(width, hidden) / 2, normal(width)]
        return Example([*operands, *initial], reference, {"reverse": reverse})

    return make


OPERATORS = {
    **{name: unary(getattr(F, name)) for name in ("relu", "hardsigmoid", "hardswish", "silu")},
    **{name: unary(getattr(torch, name)) for name in ("sigmoid", "tanh", "exp", "abs")},
    **{name: unary(getattr(torch, name)) for name in ("erf", "sin", "cos")},
    "gelu": unary(F.gelu),
    "gelu_tanh": unary(lambda x: F.gelu(x, approximate="tanh")),
    "softplus": unary(F.softplus),
    "leaky_relu": unary(lambda x: F.leaky_relu(x, 0.2), alpha=0.2),
    "elu": unary(lambda x: F.elu(x, 1.5), alpha=1.5),
    # At a bound, the derivative of PyTorch's own `clamp` depends on the version.
    "clamp": unary(lambda x: x.where((x >= 0) & (x <= 6), x.detach().clamp(0, 6)), min=0, max=6),
    "hardtanh": unary(F.relu6, min=0, max=6),
    "log": unary(torch.log, positive=True),
    "pow": power,
    "detach": unary(torch.detach),
    "softmax": unary(lambda x: x.softmax(-1)),
    "log_softmax": unary(lambda x: x.log_softmax(-1)),
    **{name: broadcast(getattr(torch, name)) for name in ("add", "sub", "mul", "div")},
    **{name: broadcast(getattr(torch, name), ties=True) for name in ("maximum", "minimum")},
    **{name: broadcast(getattr(torch, name), ties=True) for name in ("eq", "ne", "lt", "le")},
    "where": broadcast(lambda condition, a, b: torch.where(condition != 0, a, b), 3, ties=True),
    "sum": along_axis(torch.sum),
    "mean": along_axis(torch.mean),
    "max": maximum,
    "conv": convolution(F.conv2d),
    "conv_transpose": convolution(F.conv_transpose2d),
    "max_pool": pool(F.max_pool2d),
    "avg_pool": pool(F.avg_pool2d),
    "adaptive_max_pool": adaptive_pool(F.adaptive_max_pool2d),
    "adaptive_avg_pool": adaptive_pool(F.adaptive_avg_pool2d),
    "lstm": recurrent(torch.lstm_cell, 4),
    "gru": recurrent(torch.gru_cell, 3),
    "rnn_tanh": recurrent(torch.rnn_tanh_cell, 1),
    "rnn_relu": recurrent(torch.rnn_relu_cell, 1),
    **{f.__name__: f for f in (linear, matmul, batch_norm, group_norm, dropout, take, cat, lookup)},
}


def example(op, seed):
    torch.manual_seed(seed)
    return OPERATORS[op](random.Random(f"{op} {seed}"))
