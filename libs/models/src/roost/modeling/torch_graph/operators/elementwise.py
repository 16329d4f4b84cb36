"""Activations, arithmetic, comparisons and masks. Booleans are the numbers 0 and 1."""

import torch
from roost.modeling.torch_graph.builder import GraphBuilder, Operand, Value, shape_of
from roost.modeling.torch_graph.operators.registry import Call, lowers, require

_LARGEST = torch.finfo(torch.float32).max
_POWERS = {"sqrt": 0.5, "rsqrt": -0.5, "square": 2.0, "reciprocal": -1.0}
_SELU_ALPHA, _SELU_SCALE = 1.6732632423543772, 1.0507009873554805
_SYNONYMS = {"multiply": "mul", "true_divide": "div", "divide": "div", "subtract": "sub"}


def scaled(b: GraphBuilder, x: Operand, factor: float) -> Value:
    """Multiply by a number, unless it is 1."""
    return b.value(x) if factor == 1 else b.elementwise("mul", x, factor)


@lowers("relu", "sigmoid", "tanh", "silu", "hardsigmoid", "hardswish", "exp", "log", "abs")
@lowers("erf", "sin", "cos")
def _same_name(b: GraphBuilder, call: Call) -> Value:
    return b.elementwise(call.name, call[0])


@lowers("gelu")
def _gelu(b: GraphBuilder, call: Call) -> Value:
    return b.elementwise("gelu_tanh" if call["approximate"] == "tanh" else "gelu", call[0])


@lowers("leaky_relu")
def _leaky_relu(b: GraphBuilder, call: Call) -> Value:
    return b.elementwise("leaky_relu", call[0], alpha=float(call[1]))


@lowers("prelu")
def _prelu(b: GraphBuilder, call: Call) -> Value:
    slope = b.reshape(call[1], -1, *[1] * (len(call.shape) - 2))
    is_positive = b.elementwise("lt", 0.0, call[0])
    return b.elementwise("where", is_positive, call[0], b.elementwise("mul", call[0], slope))


@lowers("elu", "selu", "celu")
def _elu(b: GraphBuilder, call: Call) -> Value:
    require(call.get("input_scale", 1) == 1, "input_scale must be 1")
    x, alpha, scale = call[0], call.get("alpha", _SELU_ALPHA), call.get("scale", _SELU_SCALE)
    if call.name == "celu":
        require(alpha > 0, "alpha must be positive")
        x, alpha, scale = scaled(b, x, 1 / alpha), 1, alpha
    return scaled(b, b.elementwise("elu", x, alpha=float(alpha)), scale)


@lowers("softplus")
def _softplus(b: GraphBuilder, call: Call) -> Value:
    x = scaled(b, call[0], call["beta"])
    is_linear = b.elementwise("lt", call["threshold"], x)
    result = b.elementwise("where", is_linear, x, b.elementwise("softplus", x))
    return scaled(b, result, 1 / call["beta"])


@lowers("mish")
def _mish(b: GraphBuilder, call: Call) -> Value:
    return b.elementwise("mul", call[0], b.elementwise("tanh", b.elementwise("softplus", call[0])))


@lowers("log_sigmoid")
def _log_sigmoid(b: GraphBuilder, call: Call) -> Value:
    return scaled(b, b.elementwise("softplus", scaled(b, call[0], -1)), -1)


@lowers("log1p")
def _log1p(b: GraphBuilder, call: Call) -> Value:
    # The second term corrects for the rounding of u = 1 + x.
    x, u = call[0], b.elementwise("add", call[0], 1.0)
    error = b.elementwise("detach", b.elementwise("sub", x, b.elementwise("sub", u, 1.0)))
    return b.elementwise("add", b.elementwise("log", u), b.elementwise("div", error, u))


@lowers("glu")
def _glu(b: GraphBuilder, call: Call) -> Value:
    value, gate = b.view(call[0], lambda x: x.chunk(2, call["dim"]))
    return b.elementwise("mul", value, b.elementwise("sigmoid", gate))


@lowers("hardtanh", "relu6")
def _hardtanh(b: GraphBuilder, call: Call) -> Value:
    low, high = max(call.get("min_val", 0), -_LARGEST), min(call.get("max_val", 6), _LARGEST)
    return b.elementwise("hardtanh", call[0], min=float(low), max=float(high))


@lowers("clamp", "clip", "clamp_min", "clamp_max")
def _clamp(b: GraphBuilder, call: Call) -> Value:
    low, high = call.get("min", -_LARGEST), call.get("max", _LARGEST)
    require(shape_of(low) == shape_of(high) == (), "the bounds must be numbers")
    require(Value not in (type(low), type(high)), "the bounds must be constants")
    low, high = max(float(low), -_LARGEST), min(float(high), _LARGEST)
    return b.elementwise("clamp", call[0], min=low, max=high)


@lowers("pow", *_POWERS)
def _power(b: GraphBuilder, call: Call) -> Value:
    exponent = _POWERS.get(call.name) or call[1]
    require(isinstance(exponent, (int, float)), "the exponent must be a number")
    return b.elementwise("pow", call[0], alpha=float(exponent))


@lowers("neg")
def _negate(b: GraphBuilder, call: Call) -> Value:
    return scaled(b, call[0], -1)


@lowers("add", "sub", "rsub", "mul", "div", "maximum", "minimum", *_SYNONYMS)
def _arithmetic(b: GraphBuilder, call: Call) -> Value:
    require(call.get("rounding_mode") is None, "rounding_mode must be None")
    first, second = (call[1], call[0]) if call.name == "rsub" else (call[0], call[1])
    op = "sub" if call.name == "rsub" else _SYNONYMS.get(call.name, call.name)
    if op == "add" and call.result.dtype == torch.bool:
        op = "maximum"
    return b.elementwise(op, first, scaled(b, second, call.get("alpha", 1)))


@lowers("eq", "ne", "lt", "le", "gt", "ge")
def _compare(b: GraphBuilder, call: Call) -> Value:
    if call.name in ("gt", "ge"):
        return b.elementwise(call.name.replace("g", "l"), call[1], call[0])
    return b.elementwise(call.name, call[0], call[1])


@lowers("logical_not", "bitwise_not")
def _not(b: GraphBuilder, call: Call) -> Value:
    require(call.result.dtype == torch.bool, "the operand must be Boolean")
    return b.elementwise("eq", call[0], 0.0)


@lowers("logical_and", "bitwise_and", "__and__", "__iand__")
@lowers("logical_or", "bitwise_or", "__or__", "__ior__")
def _logic(b: GraphBuilder, call: Call) -> Value:
    require(call.result.dtype == torch.bool, "the operands must be Boolean")
    first, second = (b.elementwise("ne", call[i], 0.0) for i in range(2))
    return b.elementwise("minimum" if "and" in call.name else "maximum", first, second)


@lowers("where")
def _where(b: GraphBuilder, call: Call) -> Value:
    require(len(call.arguments) > 1, "it needs a condition and two values")
    return b.elementwise("where", call[0], call[1], call[2])


@lowers("masked_fill")
def _masked_fill(b: GraphBuilder, call: Call) -> Value:
    return b.elementwise("where", call["mask"], call["value"], call[0])


@lowers("tril", "triu")
def _triangle(b: GraphBuilder, call: Call) -> Value:
    return b.elementwise("where", call.replay(torch.ones(call.shape[-2:])), call[0], 0.0)


@lowers("one_hot")
def _one_hot(b: GraphBuilder, call: Call) -> Value:
    return b.elementwise(
        "eq", b.reshape(call[0], *call.shape[:-1], 1), torch.arange(call.shape[-1])
    )


@lowers("detach")
def _detach(b: GraphBuilder, call: Call) -> Value:
    return b.elementwise("detach", call[0])


@lowers("dropout", "feature_dropout")
def _dropout(b: GraphBuilder, call: Call) -> Value:
    p = call["p"] if call["train"] else 0
    if call.name == "dropout" or p == 0:
        return b.dropout(call[0], p)
    channels = b.expand(1.0, (*call.shape[:2], *[1] * (len(call.shape) - 2)))
    return b.elementwise("mul", call[0], b.dropout(channels, p))


@lowers("bernoulli")
def _bernoulli(b: GraphBuilder, call: Call) -> Value:
    """Draw the mask of stochastic depth. In evaluation, each value is the mask's mean."""
    keep = call.get("p")
    require(isinstance(keep, (int, float)) and keep > 0, "p must be a number above 0")
    return b.dropout(b.expand(float(keep), call.shape), 1 - keep)
