"""Array parameters in PostgreSQL's binary format.

pg8000 sends every parameter as text. For `bytea` that means hexadecimal, which doubles the size
and is slow for the server to split and decode.
"""

import struct
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

_HEADER: Final = struct.Struct("!5i")
"""The number of dimensions, flags, the element type, the length and the lower bound."""
_BYTEA_OID: Final = 17
_NUMBERS: Final = {"bigint": (20, struct.Struct("!iq")), "float8": (701, struct.Struct("!id"))}
"""The OID of each numeric type, and the layout of an element with its size."""
_pack_size: Final = struct.Struct("!i").pack
_NULL: Final = _pack_size(-1)


class BinaryArray(bytes):
    """An encoded array, which `Database.run` sends unchanged."""


def array_type(type_: str) -> str:
    """Return the SQL type of an array from `encode_array`. Text is stored as `bytea`."""
    return "bytea[]" if type_ == "text" else f"{type_}[]"


def encode_array(values: Sequence[Any], type_: str) -> BinaryArray:
    """Encode values of the type `text`, `bytea`, `bigint` or `float8`. None becomes NULL."""
    if type_ in _NUMBERS:
        oid, element = _NUMBERS[type_]
        parts = [_NULL if value is None else element.pack(8, value) for value in values]
    else:
        if type_ == "text":
            values = [None if value is None else value.encode() for value in values]
        oid = _BYTEA_OID
        parts = [_NULL if value is None else _pack_size(len(value)) + value for value in values]
    return BinaryArray(b"".join([_HEADER.pack(1, 0, oid, len(values), 1), *parts]))


def enable_binary_arrays(connection: Any) -> None:
    """Make a pg8000 connection send `BinaryArray` parameters in binary, and others as text."""
    connection.register_out_adapter(BinaryArray, lambda array: array)
    connection.send_BIND = partial(_send_bind, connection)


def _send_bind(connection: Any, statement: bytes, values: Sequence[str | bytes | None]) -> None:
    """Send the protocol's Bind message, with a format code for each parameter."""
    count = len(values)
    formats = [isinstance(value, BinaryArray) for value in values]
    parts = [b"\0", statement, struct.pack(f"!{count + 2}H", count, *formats, count)]
    for value in values:
        data = value.encode() if isinstance(value, str) else value
        parts += [_NULL] if data is None else [_pack_size(len(data)), data]
    parts.append(b"\0\0")  # All results are text.
    connection._send_message(b"B", b"".join(parts))  # noqa: SLF001 - pg8000 has no binary parameters
