"""Differential privacy in rounds: what an order asks for, and what was spent (rules DP-001 ff.)."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from decimal import ROUND_CEILING, Decimal
from itertools import pairwise
from typing import Any, Final, Literal, TypeAlias

from pydantic import BaseModel, ConfigDict, Field, ValidationError
from roost.wire.message import Part, describe

DP_SGD: Final = "dp_sgd"
"""The hyperparameter, and the mark of what was made as it says."""
DELTA: Final = 1e-5
MAX_KINDS: Final = 32
_MOST_STEPS: Final = 10**9
_HOPELESS: Final = 10.0


class Gaussian(Part):
    """Sums with Gaussian noise, each over rows that were drawn by chance."""

    noise: float = Field(
        ge=0.01, le=1e6, description="standard deviation, over the most that one row can add"
    )
    rate: float = Field(gt=0, le=1, description="chance of each row to be in a sum; 1: all are")
    steps: int = Field(ge=0, le=_MOST_STEPS, description="how many such sums")


Sums: TypeAlias = tuple[Gaussian, ...]
"""Noised sums over the same rows."""
_Kind: TypeAlias = tuple[float, float]
"""Rate and noise."""


class DpSgd(BaseModel):
    """How participants train and measure with differential privacy: `hyperparams.dp_sgd`."""

    # Unlike in a message, nothing is ignored: what is not understood may change the cost.
    model_config = ConfigDict(frozen=True, strict=True, extra="forbid", allow_inf_nan=False)

    noise: float = Field(
        ge=0.01, le=1e6, description="its standard deviation on a step's sum, in units of clip"
    )
    rate: float = Field(gt=0, le=1, description="each row's chance to be in a step")
    steps: int = Field(ge=0, le=10**6, description="of each round; 0: rows are only counted")
    clip: float = Field(ge=1e-6, le=1000, description="length to which a row's gradient is cut")
    count_noise: float = Field(
        ge=0.01, le=1e6, description="its standard deviation on the number of rows"
    )
    input: Literal["private_model"] = Field(
        description="name of the task's input: a program that knows no noise finds no model"
    )
    delta: float = Field(default=DELTA, gt=0, le=1e-3, description="for which epsilon is told")
    epsilon: float | None = Field(
        default=None, gt=0, description="what the rest was chosen for; it is only shown"
    )

    def sums(self, rounds: int = 1) -> Sums:
        """Return what so many rounds release of a row, whether they train or measure."""
        return merged((self.noise, self.rate, self.steps * rounds), (self.count_noise, 1.0, rounds))


def dp_sgd_of(hyperparams: Mapping[str, Any]) -> DpSgd | None:
    """Return how an order wants noise; None: it wants none.

    Raises:
        ValueError: it cannot be read; the message says why.
    """
    if DP_SGD not in hyperparams:
        return None
    try:
        return DpSgd.model_validate(hyperparams[DP_SGD])
    except ValidationError as error:
        raise ValueError(f"the hyperparameter {DP_SGD}: {describe(error)}") from None


class Spent(Part):
    """How much can be told of any one row that participants hold."""

    epsilon: float = Field(ge=0, description="round it up, never down, where it is shown")
    delta: float = Field(gt=0, le=1)
    gaussian: Sums = Field(max_length=MAX_KINDS, description="all noised sums that it counts")


def together(sums: Iterable[Gaussian]) -> Sums:
    """Return the same sums, those of one kind as one entry."""
    return merged(*((each.noise, each.rate, each.steps) for each in sums))


def without(sums: Sums, others: Sums) -> Sums:
    """Return the sums that are not among the others."""
    known = {(each.noise, each.rate): each.steps for each in others}
    return merged(*((e.noise, e.rate, e.steps - known.get((e.noise, e.rate), 0)) for e in sums))


def merged(*sums: tuple[float, float, int]) -> Sums:
    """Return sums, given as noise, rate and steps, in at most `MAX_KINDS` entries.

    Beyond that the two that are most alike count as the worse of both.
    """
    steps: Counter[_Kind] = Counter()
    for noise, rate, count in sums:
        steps[rate, noise] += max(0, count)
    steps = +steps
    while len(steps) > MAX_KINDS:
        pair = min(pairwise(sorted(steps)), key=lambda pair: _overcounted(pair, steps))
        both = sum(map(steps.pop, pair))
        steps[_worse(pair)] += both
    return tuple(
        # So many steps are beyond any promise, however they are counted.
        Gaussian(
            noise=noise if count <= _MOST_STEPS else 0.01, rate=rate, steps=min(count, _MOST_STEPS)
        )
        for (rate, noise), count in sorted(steps.items())
    )


def _worse(kinds: tuple[_Kind, _Kind]) -> _Kind:
    return max(rate for rate, _ in kinds), min(noise for _, noise in kinds)


def _overcounted(kinds: tuple[_Kind, _Kind], steps: Mapping[_Kind, int]) -> float:
    """Return about how much more they cost as one."""
    rate, noise = _worse(kinds)
    return sum(steps[each] * ((rate / noise) ** 2 - (each[0] / each[1]) ** 2) for each in kinds)


def shown(epsilon: float) -> str:
    """Write an epsilon with at most two decimals, and never smaller than it is."""
    hundredths = (Decimal(repr(epsilon)) * 100).to_integral_value(ROUND_CEILING)
    return f"{(hundredths / 100).normalize():f}"


def meaning(epsilon: float) -> str:
    """Say in one sentence what an epsilon promises."""
    if epsilon >= _HOPELESS:
        return f"Epsilon {shown(epsilon)} is so large that it promises next to nothing."
    # Both kinds of error together are at least 2 (1 - delta) / (1 + e^epsilon).
    right = math.ceil(1000 * (1 - 0.999 / (1 + math.exp(epsilon)))) / 10
    if right >= 100:  # noqa: PLR2004 - percent
        odds = f"{math.ceil(math.exp(epsilon)):,}"
        return (
            f"Epsilon {shown(epsilon)} is a weak promise: one row more or less makes a model at "
            f"most about {odds} times as likely."
        )
    return (
        f"Epsilon {shown(epsilon)} means: whoever knows all other rows, and guesses whether one "
        f"row was among them, is right at most {right:g} % of the time, where a coin is at 50 %."
    )
