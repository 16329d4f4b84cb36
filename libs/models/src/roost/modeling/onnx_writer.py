"""A minimal ONNX writer, covering the `onnx.proto` messages that Roost's models need.

Depending on the `onnx` package would add protobuf and about 50 MB to every installation.
"""

import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Final, cast

import numpy as np
from numpy.typing import NDArray

_IR_VERSION: Final = 9
_OPSET: Final = 19
"""The first opset that can compare strings."""
_REGEX_OPSET: Final = 20
"""The first with `RegexFullMatch`; only graphs that use it require it."""
_ML_DOMAIN, _ML_OPSET = "ai.onnx.ml", 3
_FLOAT, _INT, _STRING, _FLOATS, _INTS, _STRINGS = 1, 2, 3, 6, 7, 8  # the types of attributes
_CONTINUATION_BIT: Final = 0x80

Attribute = int | float | str | list[int] | list[float] | list[str]


class ElementType(IntEnum):
    """The element type of a tensor."""

    FLOAT = 1
    INT64 = 7
    STRING = 8
    DOUBLE = 11


_NUMPY_DTYPES: Final = {
    ElementType.FLOAT: "<f4",
    ElementType.INT64: "<i8",
    ElementType.DOUBLE: "<f8",
}


@dataclass
class Graph:
    """A builder for an ONNX graph in execution order. Methods return the new value's name."""

    _parts: list[bytes] = field(default_factory=list)
    _names: set[str] = field(default_factory=set)
    _opset: int = _OPSET
    _uses_ml_domain: bool = False

    def input(self, name: str, kind: ElementType, *sizes: int) -> str:
        """Add an input with a variable number of rows, each of shape `sizes`."""
        name = self._unique_name(name)
        self._parts.append(_field(11, _value(name, kind, sizes)))
        return name

    def output(self, name: str, of: str, kind: ElementType, *sizes: int) -> str:
        """Declare the intermediate value named `of` as an output of the ONNX graph."""
        name = self._node("Identity", [of], self._unique_name(name), {})
        self._parts.append(_field(12, _value(name, kind, sizes)))
        return name

    def constant(self, values: NDArray[Any] | Sequence[float] | float, kind: ElementType) -> str:
        """Add a numeric constant."""
        array = np.asarray(values, _NUMPY_DTYPES[kind])
        return self._tensor(kind, array.shape, _field(9, array.tobytes()))

    def string_constant(self, values: Sequence[str]) -> str:
        """Add a constant list of strings."""
        return self._tensor(ElementType.STRING, (len(values),), _repeated_field(6, values))

    def add_operator(self, operator: str, *inputs: str, **attributes: Attribute) -> str:
        """Add an operator with one result."""
        return self._node(
            operator, inputs, self._unique_name(f"roost/{len(self._parts)}"), attributes
        )

    def add_operator_with_results(
        self, operator: str, inputs: Sequence[str], count: int, attributes: Mapping[str, Attribute]
    ) -> list[str]:
        """Add an operator with `count` results, and return their names."""
        first, *others = (self._unique_name(f"roost/{len(self._parts)}") for _ in range(count))
        return [self._node(operator, inputs, first, attributes, others), *others]

    def add_ml_operator(self, operator: str, *inputs: str, **attributes: Attribute) -> str:
        """Add an operator of the `ai.onnx.ml` domain, with one result."""
        self._uses_ml_domain = True
        result = self._unique_name(f"roost/{len(self._parts)}")
        return self._node(operator, inputs, result, attributes, domain=_ML_DOMAIN)

    def add_regex_match(self, texts: str, pattern: str) -> str:
        """Add a test of whether each string fully matches a regular expression in RE2 syntax."""
        self._opset = _REGEX_OPSET
        result = self._unique_name(f"roost/{len(self._parts)}")
        return self._node("RegexFullMatch", [texts], result, {"pattern": pattern})

    def serialize(self, name: str, metadata: Mapping[str, str]) -> bytes:
        """Serialize the graph as an ONNX model."""
        properties = (_field(1, key) + _field(2, value) for key, value in metadata.items())
        graph = b"".join([_field(2, name), *self._parts])
        head = _field(1, _IR_VERSION) + _field(2, "roost") + _field(8, _field(2, self._opset))
        if self._uses_ml_domain:
            head += _field(8, _field(1, _ML_DOMAIN) + _field(2, _ML_OPSET))
        return head + _field(7, graph) + _repeated_field(14, properties)

    def _node(
        self,
        operator: str,
        inputs: Sequence[str],
        result: str,
        attributes: Mapping[str, Attribute],
        further_results: Sequence[str] = (),
        domain: str = "",
    ) -> str:
        encoded = (_field(1, name) + _attribute(value) for name, value in attributes.items())
        node = (
            _repeated_field(1, inputs)
            + _repeated_field(2, [result, *further_results])
            + _field(4, operator)
            + _repeated_field(5, encoded)
            + (_field(7, domain) if domain else b"")
        )
        self._parts.append(_field(1, node))
        return result

    def _tensor(self, kind: ElementType, shape: Sequence[int], content: bytes) -> str:
        name = self._unique_name(f"roost/{len(self._parts)}")
        self._parts.append(
            _field(5, _repeated_field(1, shape) + _field(2, kind) + _field(8, name) + content)
        )
        return name

    def _unique_name(self, name: str) -> str:
        """Reserve a unique name for a graph value, since a table column may have any name."""
        while name in self._names:
            name += "_"
        self._names.add(name)
        return name


def _attribute(value: Attribute) -> bytes:
    if isinstance(value, float):
        return _varint(2 << 3 | 5) + struct.pack("<f", value) + _field(20, _FLOAT)
    if isinstance(value, list):
        if isinstance(value[0], float):
            return _field(7, np.array(value, "<f4").tobytes()) + _field(20, _FLOATS)
        number, kind = (9, _STRINGS) if isinstance(value[0], str) else (8, _INTS)
        return _repeated_field(number, cast("list[int | str]", value)) + _field(20, kind)
    number, kind = (4, _STRING) if isinstance(value, str) else (3, _INT)
    return _field(number, value) + _field(20, kind)


def _value(name: str, kind: ElementType, sizes: Sequence[int]) -> bytes:
    shape = _repeated_field(1, [_field(2, "rows"), *(_field(1, size) for size in sizes)])
    return _field(1, name) + _field(2, _field(1, _field(1, kind) + _field(2, shape)))


def _repeated_field(number: int, values: Iterable[int | str | bytes]) -> bytes:
    return b"".join(_field(number, value) for value in values)


def _field(number: int, value: int | str | bytes) -> bytes:
    if isinstance(value, int):
        return _varint(number << 3) + _varint(value % 2**64)
    content = value.encode() if isinstance(value, str) else value
    return _varint(number << 3 | 2) + _varint(len(content)) + content


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number >= _CONTINUATION_BIT:
        number, low = divmod(number, _CONTINUATION_BIT)
        encoded.append(low | _CONTINUATION_BIT)
    return bytes([*encoded, number])
