"""Shamir's secret sharing: a threshold of shares recovers the secret, and fewer reveal nothing.

Each byte is shared independently over GF(2**8) with the polynomial 0x11B. Members are numbered
from 1, because the secret is the value at 0.
"""

from collections.abc import Mapping
from typing import Final


def _add(a: bytes, b: bytes) -> bytes:
    return (int.from_bytes(a, "big") ^ int.from_bytes(b, "big")).to_bytes(len(a), "big")


def _products() -> list[bytes]:
    """Return the finite field's multiplication table, from a * b = 2 * (a // 2 * b) + a % 2 * b."""
    twice = bytes((b << 1) ^ (0x11B if b & 0x80 else 0) for b in range(256))
    rows = [bytes(256), bytes(range(256))]
    for a in range(2, 256):
        rows.append(_add(rows[a // 2].translate(twice), rows[a % 2]))
    return rows


_TIMES: Final = _products()
_INVERSE: Final = (0, *(_TIMES[a].index(1) for a in range(1, 256)))


def split_secret(secret: bytes, need: int, members: int, chance: bytes) -> list[bytes]:
    """Split a secret into one Shamir share per committee member.

    Args:
        secret: The secret to share.
        need: The number of shares needed to recover it.
        members: The number of members, at most 255.
        chance: ``(need - 1) * len(secret)`` random bytes.
    """
    size = len(secret)
    coefficients = [
        secret,
        *(chance[start : start + size] for start in range(0, len(chance), size)),
    ]
    if len(coefficients) != need or not need <= members <= 255:  # noqa: PLR2004 - of GF(2**8)
        raise ValueError(
            f"invalid sharing parameters: {need} of {members} members, {len(chance)} random bytes"
        )
    shares = []
    for member in range(1, members + 1):
        value = bytes(size)
        for coefficient in reversed(coefficients):
            value = _add(value.translate(_TIMES[member]), coefficient)
        shares.append(value)
    return shares


def recover_secret(shares: Mapping[int, bytes]) -> bytes:
    """Recover the secret from shares keyed by member, by Lagrange interpolation at 0."""
    secret = bytes(len(next(iter(shares.values()))))
    for member, share in shares.items():
        factor = 1
        for other in shares.keys() - {member}:
            factor = _TIMES[factor][_TIMES[other][_INVERSE[other ^ member]]]
        secret = _add(secret, share.translate(_TIMES[factor]))
    return secret
