"""Fixed-point encoding of values as integers modulo 2**32.

Text outputs hold few values and users expect an exact sum, so each value is stored in millionths
across three 20-bit words. Float32 outputs hold millions of values, so each takes one word, at the
finest resolution that the sum's limit allows.
"""

import math
import struct
from decimal import Decimal, InvalidOperation
from typing import Final

MAX_TEXT_BYTES: Final = 1_000_000
_MILLION: Final = 1_000_000
_BITS: Final = 20
WORDS_PER_VALUE: Final = 3
"""The number of words for each value in a text output."""
_LOW: Final = 2**_BITS - 1
_LARGEST: Final = 2 ** (WORDS_PER_VALUE * _BITS - 1)
"""The largest value, in millionths. No word overflows even if 2,000 devices submit it."""


class InvalidNumbersError(ValueError):
    """A task's output is not valid for a secure sum. The message gives position and cause only."""


def encode_text_numbers(text: bytes) -> bytes:
    """Encode the whitespace-separated numbers in a text as fixed-point 32-bit words.

    Raises:
        InvalidNumbersError: If the text is empty or too long, or has an invalid or out-of-range
            value.
    """
    if len(text) > MAX_TEXT_BYTES:
        raise InvalidNumbersError(
            f"the output exceeds {MAX_TEXT_BYTES} bytes: write float32 and set a limit"
        )
    words: list[int] = []
    for position, token in enumerate(text.split(), 1):
        number = _millionths(token, position)
        words.extend((number & _LOW, number >> _BITS & _LOW, number >> 2 * _BITS & 0xFFFFFFFF))
    if not words:
        raise InvalidNumbersError("the output is empty: print numbers separated by whitespace")
    return struct.pack(f"<{len(words)}I", *words)


def _millionths(text: bytes, place: int) -> int:
    """Parse a decimal number as an integer count of millionths, never quoting it in an error."""
    try:
        number = Decimal(text.decode("ascii"))
        if not number.is_finite() or abs(number) > _LARGEST // _MILLION:
            raise InvalidNumbersError(
                f"value {place} of the output is out of range for a secure sum"
            )
        return int((number * _MILLION).to_integral_value())
    except (InvalidOperation, UnicodeDecodeError):
        raise InvalidNumbersError(
            f"value {place} of the output is not a number: print only numbers, with "
            "a decimal point, separated by whitespace"
        ) from None


def decode_total(total: bytes) -> str:
    """Convert a secure sum's fixed-point total back to decimal text, one number per line."""
    words = struct.unpack(f"<{len(total) // 4}I", total)
    lines = []
    for start in range(0, len(words), WORDS_PER_VALUE):
        low, middle, high = words[start : start + WORDS_PER_VALUE]
        signed = high - 2**32 if high >= 2**31 else high
        number = Decimal(low + (middle << _BITS) + (signed << 2 * _BITS)) / _MILLION
        lines.append(f"{number:f}".rstrip("0").rstrip(".") if number % 1 else f"{number:.0f}")
    return "".join(f"{line}\n" for line in lines)


def fixed_point_scale(limit: float, devices: int) -> float:
    """Return the fixed-point scale: the largest power of two at which no sum can overflow."""
    # Avoid logarithms, whose rounding varies by platform: phones must get the same result.
    return math.ldexp(0.5, math.frexp((2**31 - devices) / (devices * limit))[1])
