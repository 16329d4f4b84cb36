"""Activations, arithmetic, comparisons and reductions."""

import math
from collections.abc import Mapping
from typing import Final

from roost.modeling.graph_onnx.step import Step, Translation
from roost.modeling.onnx_writer import Attribute, ElementType

_SAME_NAME: Final = (
    *("Relu", "Sigmoid", "Tanh", "Softplus", "HardSwish", "Exp", "Log", "Erf", "Sin", "Cos"),
    *("Abs", "Add", "Sub", "Mul", "Div", "MatMul"),
)
_GELU_CUBIC: Final = 0.044715


def _direct(operator: str, **attributes: Attribute) -> Translation:
    return lambda step, *inputs: step.add(operator, *inputs, **attributes)


def _comparison(operator: str) -> Translation:
    return lambda step, a, b: step.add("Cast", step.add(operator, a, b), to=ElementType.FLOAT)


def _reduction(operator: str) -> Translation:
    return lambda step, x: step.add(operator, x, step.integers([step.node["axis"]]))


def _gelu(step: Step, x: str) -> str:
    if step.node["op"] == "gelu":
        gate = step.add("Erf", step.add("Div", x, math.sqrt(2)))
    else:
        cubic = step.add("Add", x, step.add("Mul", step.add("Pow", x, 3), _GELU_CUBIC))
        gate = step.add("Tanh", step.add("Mul", cubic, math.sqrt(2 / math.pi)))
    return step.add("Mul", step.add("Mul", x, step.add("Add", gate, 1)), 0.5)


def _softmax(step: Step, x: str) -> str:
    """Give 0 for a row that is masked completely, as the guest does."""
    return step.add("Where", step.add("Equal", x, -math.inf), 0, step.add("Softmax", x))


def _clip(step: Step, x: str) -> str:
    return step.add("Clip", x, step.node["min"], step.node["max"])


TRANSLATIONS: Final[Mapping[str, Translation]] = {
    **{name.lower(): _direct(name) for name in _SAME_NAME},
    "detach": _direct("Identity"),
    "dropout": _direct("Identity"),
    "maximum": _direct("Max"),
    "minimum": _direct("Min"),
    "hardsigmoid": _direct("HardSigmoid", alpha=1 / 6),
    "log_softmax": _direct("LogSoftmax"),
    "softmax": _softmax,
    "gelu": _gelu,
    "gelu_tanh": _gelu,
    "clamp": _clip,
    "hardtanh": _clip,
    "silu": lambda step, x: step.add("Mul", x, step.add("Sigmoid", x)),
    "leaky_relu": lambda step, x: step.add("LeakyRelu", x, alpha=float(step.node["alpha"])),
    "elu": lambda step, x: step.add("Elu", x, alpha=float(step.node["alpha"])),
    "pow": lambda step, x: step.add("Pow", x, step.node["alpha"]),
    "eq": _comparison("Equal"),
    "ne": lambda step, a, b: step.add("Where", step.add("Equal", a, b), 0, 1),
    "lt": _comparison("Less"),
    "le": _comparison("LessOrEqual"),
    "where": lambda step, mask, a, b: step.add("Where", step.add("Equal", mask, 0), b, a),
    "sum": _reduction("ReduceSum"),
    "mean": _reduction("ReduceMean"),
    "max": _reduction("ReduceMax"),
}
