"""How much privacy was spent: Renyi costs, their sum, and the epsilon that follows from it.

Two sets of data are neighbours if one has a row more. Costs add up; epsilons do not.
"""

import math
from collections.abc import Iterable
from functools import lru_cache
from typing import Final, TypeAlias

ORDERS: Final[tuple[float, ...]] = (
    *(1.1, 1.2, 1.35, 1.5, 1.75, 2, 2.25, 2.5, 2.75, 3, 3.25, 3.5, 3.75),
    *(half / 2 for half in range(8, 22)),
    *range(11, 65),
    *(80, 96, 128, 192, 256, 384, 512, 1024),
)
"""Part of the protocol: presences say what was spent for each of these."""
Renyi: TypeAlias = tuple[float, ...]
"""A bound of the Renyi divergence for each of ``ORDERS``."""
NOTHING: Final[Renyi] = (0.0,) * len(ORDERS)

_LEAST_INTEGRATED: Final = 0.2
"""Less noise needs too fine a grid, and protects nobody anyway."""
_DEVIATIONS: Final = 12
_ROUNDING: Final = 1e-14
"""Added to each logarithm, so that what floating point loses is not lost to the data."""


def gaussian(noise: float, rate: float, steps: int = 1) -> Renyi:
    """Return the cost of sums with Gaussian noise, each over rows that were drawn by chance.

    Args:
        noise: Its standard deviation, over the most that one row can change the sum.
        rate: The chance of each row to be in a sum; 1: all are.
        steps: How many such sums.
    """
    return tuple(steps * each for each in _step(noise, rate))


def total(costs: Iterable[Renyi]) -> Renyi:
    """Return what all of these cost together."""
    return tuple(map(math.fsum, zip(NOTHING, *costs, strict=True)))


def epsilon(cost: Renyi, delta: float) -> float:
    """Return epsilon for a delta (Canonne, Kamath, Steinke 2020, proposition 12)."""
    if not any(cost):
        return 0.0
    found = (
        each + math.log1p(-1 / order) - math.log(delta * order) / (order - 1)
        for order, each in zip(ORDERS, cost, strict=True)
    )
    return max(0.0, min(found))


@lru_cache(maxsize=256)
def _step(noise: float, rate: float) -> Renyi:
    """Return the cost of one sum (Mironov, Talwar, Zhang 2019)."""
    if rate == 1:
        return tuple(order / (2 * noise**2) for order in ORDERS)
    # A higher order costs no less.
    orders = ORDERS if noise >= _LEAST_INTEGRATED else map(math.ceil, ORDERS)
    return tuple((_log_moment(order, noise, rate) + _ROUNDING) / (order - 1) for order in orders)


def _log_moment(order: float, noise: float, rate: float) -> float:
    terms = _binomial(int(order), noise, rate) if order % 1 == 0 else _integral(order, noise, rate)
    return max(0.0, _log_sum(list(terms)))


def _binomial(order: int, noise: float, rate: float) -> Iterable[float]:
    ways = 1
    for k in range(order + 1):
        chance = math.log(ways) + k * math.log(rate) + (order - k) * math.log1p(-rate)
        yield chance + (k * k - k) / (2 * noise**2)
        ways = ways * (order - k) // (k + 1)


def _integral(order: float, noise: float, rate: float) -> Iterable[float]:
    """Yield the terms of the trapezoid rule, which is exact to rounding for so smooth a curve."""
    width = min(1.0, noise) / 2
    scale = math.log(width / math.sqrt(2 * math.pi))
    for index in range(-int(_DEVIATIONS / width), int((_DEVIATIONS + order / noise) / width)):
        at = index * width
        ratio = math.log1p(rate * math.expm1(at / noise - 1 / (2 * noise**2)))
        yield scale - at * at / 2 + order * ratio


def _log_sum(logarithms: list[float]) -> float:
    top = max(logarithms)
    return top + math.log(math.fsum(math.exp(each - top) for each in logarithms))
