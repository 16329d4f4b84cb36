"""Recurrent layers and attention."""

from collections.abc import Sequence

import torch
from roost.modeling.torch_graph.builder import GraphBuilder, Operand, Value, shape_of
from roost.modeling.torch_graph.operators.elementwise import scaled
from roost.modeling.torch_graph.operators.layers import matmul
from roost.modeling.torch_graph.operators.registry import Call, lowers, require


def _recur(
    b: GraphBuilder,
    op: str,
    x: Operand,
    weights: Sequence[Operand | None],
    initial: Sequence[Operand],
    *,
    reverse: bool,
) -> list[Value]:
    """Run one direction of one layer. Return each state as (steps, samples, hidden)."""
    input_weight, weight, input_bias, bias = [*weights, None, None][:4]
    assert input_weight is not None
    assert weight is not None
    projected = b.linear(x, input_weight, input_bias)
    bias = b.expand(0.0 if bias is None else bias, projected.shape[-1:])
    shape = (len(initial), *projected.shape[:2], shape_of(weight)[1])
    states = b.emit(op, [projected, weight, bias, *initial], shape, reverse=reverse)
    return list(b.view(states, torch.unbind))


def _select(b: GraphBuilder, x: Operand, index: int) -> Value:
    x = b.value(x)
    return Value(x.node, x.layout[index])


@lowers("lstm", "gru", "rnn_tanh", "rnn_relu")
def _recurrent(b: GraphBuilder, call: Call) -> list[Value]:
    require("batch_first" in call.arguments, "packed sequences are not supported")
    initial = call["hx"] if call.name == "lstm" else [call["hx"]]
    directions, per_direction = 1 + call["bidirectional"], 4 if call["has_biases"] else 2
    expected = call["num_layers"] * directions * per_direction
    require(len(call["params"]) == expected, "proj_size must be 0")
    x = b.transpose(call[0], 0, 1) if call["batch_first"] else call[0]
    finals: list[list[Value]] = [[] for _ in initial]
    for layer in range(call["num_layers"]):
        if layer > 0 and call["train"]:
            x = b.dropout(x, call["dropout"])
        outputs = []
        for direction in range(directions):
            index, reverse = layer * directions + direction, direction == 1
            weights = call["params"][index * per_direction : (index + 1) * per_direction]
            start = [_select(b, state, index) for state in initial]
            states = _recur(b, call.name, x, weights, start, reverse=reverse)
            outputs.append(states[0])
            for final, state in zip(finals, states, strict=True):
                final.append(
                    b.reshape(_select(b, state, 0 if reverse else -1), 1, *state.shape[1:])
                )
        x = b.cat(outputs, 2)
    return [b.transpose(x, 0, 1) if call["batch_first"] else x, *(b.cat(f, 0) for f in finals)]


@lowers("lstm_cell", "gru_cell", "rnn_tanh_cell", "rnn_relu_cell")
def _cell(b: GraphBuilder, call: Call) -> Value | list[Value]:
    op, x = call.name.removesuffix("_cell"), b.reshape(call[0], 1, *shape_of(call[0]))
    weights = [call[name] for name in ("w_ih", "w_hh", "b_ih", "b_hh")]
    initial = call["hx"] if op == "lstm" else [call["hx"]]
    states = [_select(b, state, 0) for state in _recur(b, op, x, weights, initial, reverse=False)]
    return states if op == "lstm" else states[0]


@lowers("scaled_dot_product_attention")
def _attention(b: GraphBuilder, call: Call) -> Value:
    key, value = call["key"], call["value"]
    if call["enable_gqa"]:
        heads = torch.arange(call.shape[-3])
        key, value = (b.lookup(x, heads * x.shape[-3] // len(heads), -3) for x in (key, value))
    query = scaled(b, call["query"], call.get("scale", shape_of(call["query"])[-1] ** -0.5))
    scores = matmul(b, query, b.transpose(key, -1, -2))
    if call["is_causal"]:
        scores = b.elementwise("add", scores, torch.full(scores.shape[-2:], -torch.inf).triu(1))
    if (mask := call["attn_mask"]) is not None:
        if call.dtypes["attn_mask"] == torch.bool:
            mask = b.elementwise("where", mask, 0.0, -torch.inf)
        scores = b.elementwise("add", scores, mask)
    return matmul(b, b.dropout(b.elementwise("softmax", scores), call["dropout_p"]), value)
