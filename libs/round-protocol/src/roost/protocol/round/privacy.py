"""Differential privacy in rounds: DP-SGD settings and privacy spent (rules DP-001 ff.)."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from decimal import ROUND_CEILING, Decimal
from itertools import pairwise
from typing import Any, Final, Literal, TypeAlias

from pydantic import BaseModel, ConfigDict, Field, ValidationError
from roost.wire.message import DEFER_BUILD, MessagePart, summarize_validation_error

DP_SGD: Final = "dp_sgd"
"""Name of the DP-SGD hyperparameter, and of the flag on results that were produced with it."""
DEFAULT_DELTA: Final = 1e-5
MAX_MECHANISMS: Final = 32
_MAX_STEPS: Final = 10**9
_MEANINGLESS_EPSILON: Final = 10.0


class Gaussian(MessagePart):
    """Repeated applications of the subsampled Gaussian mechanism: noisy sums over random rows."""

    noise: float = Field(
        ge=0.01, le=1e6, description="noise multiplier: standard deviation divided by sensitivity"
    )
    rate: float = Field(
        gt=0, le=1, description="sampling probability of each row; 1 includes all rows"
    )
    steps: int = Field(ge=0, le=_MAX_STEPS, description="number of applications")


Mechanisms: TypeAlias = tuple[Gaussian, ...]
"""Gaussian mechanisms applied to the same rows."""
_Kind: TypeAlias = tuple[float, float]
"""A sampling rate and a noise multiplier."""


class DpSgd(BaseModel):
    """Differential privacy settings for training and evaluation: `hyperparams.dp_sgd`."""

    # Unlike messages, this rejects unknown fields, because they could change the privacy cost.
    model_config = ConfigDict(
        frozen=True, strict=True, extra="forbid", allow_inf_nan=False, defer_build=DEFER_BUILD
    )

    noise: float = Field(
        ge=0.01,
        le=1e6,
        description="noise multiplier: standard deviation on a step's sum, divided by clip",
    )
    rate: float = Field(gt=0, le=1, description="probability that a row is sampled for a step")
    steps: int = Field(ge=0, le=10**6, description="steps per round; 0 only counts the rows")
    clip: float = Field(ge=1e-6, le=1000, description="clipping norm of per-sample gradients")
    count_noise: float = Field(
        ge=0.01, le=1e6, description="standard deviation of the noise on the row count"
    )
    input: Literal["private_model"] = Field(
        description="name of the model input, so that a program without DP support finds no model"
    )
    delta: float = Field(
        default=DEFAULT_DELTA, gt=0, le=1e-3, description="delta at which epsilon is reported"
    )
    epsilon: float | None = Field(
        default=None,
        gt=0,
        description="target that the settings were calibrated for; informational",
    )

    def mechanisms(self, rounds: int = 1) -> Mechanisms:
        """Return the mechanisms that ``rounds`` training or evaluation rounds apply to a row."""
        return merge_mechanisms(
            (self.noise, self.rate, self.steps * rounds), (self.count_noise, 1.0, rounds)
        )


def dp_sgd_of(hyperparams: Mapping[str, Any]) -> DpSgd | None:
    """Parse the DP-SGD settings in the hyperparameters, or return None if there are none.

    Raises:
        ValueError: If the settings are invalid.
    """
    if DP_SGD not in hyperparams:
        return None
    try:
        return DpSgd.model_validate(hyperparams[DP_SGD])
    except ValidationError as error:
        raise ValueError(
            f"invalid hyperparameter {DP_SGD}: {summarize_validation_error(error)}"
        ) from None


class Spent(MessagePart):
    """The privacy spent: an (epsilon, delta) guarantee for any one row of a participant's data."""

    epsilon: float = Field(ge=0, description="round up, never down, for display")
    delta: float = Field(gt=0, le=1)
    gaussian: Mechanisms = Field(
        max_length=MAX_MECHANISMS, description="the composed Gaussian mechanisms"
    )


def combine_mechanisms(mechanisms: Iterable[Gaussian]) -> Mechanisms:
    """Combine the mechanisms that have the same noise and sampling rate into one entry."""
    return merge_mechanisms(
        *((mechanism.noise, mechanism.rate, mechanism.steps) for mechanism in mechanisms)
    )


def subtract_mechanisms(mechanisms: Mechanisms, others: Mechanisms) -> Mechanisms:
    """Subtract the DP-SGD step counts in ``others`` from the matching Gaussian mechanisms."""
    counted = {(other.noise, other.rate): other.steps for other in others}
    return merge_mechanisms(
        *((e.noise, e.rate, e.steps - counted.get((e.noise, e.rate), 0)) for e in mechanisms)
    )


def merge_mechanisms(*sums: tuple[float, float, int]) -> Mechanisms:
    """Merge ``(noise, rate, steps)`` tuples into at most `MAX_MECHANISMS` mechanisms.

    Above that limit, the two most similar entries are repeatedly combined into one with the higher
    rate and the lower noise.
    """
    steps: Counter[_Kind] = Counter()
    for noise, rate, count in sums:
        steps[rate, noise] += max(0, count)
    steps = +steps
    while len(steps) > MAX_MECHANISMS:
        pair = min(pairwise(sorted(steps)), key=lambda pair: _merge_overhead(pair, steps))
        pair_steps = sum(map(steps.pop, pair))
        steps[_upper_bound(pair)] += pair_steps
    return tuple(
        # This many steps void any guarantee, however they are counted.
        Gaussian(
            noise=noise if count <= _MAX_STEPS else 0.01, rate=rate, steps=min(count, _MAX_STEPS)
        )
        for (rate, noise), count in sorted(steps.items())
    )


def _upper_bound(kinds: tuple[_Kind, _Kind]) -> _Kind:
    return max(rate for rate, _ in kinds), min(noise for _, noise in kinds)


def _merge_overhead(kinds: tuple[_Kind, _Kind], steps: Mapping[_Kind, int]) -> float:
    """Estimate how much combining two kinds of mechanism overstates their privacy cost."""
    rate, noise = _upper_bound(kinds)
    return sum(steps[kind] * ((rate / noise) ** 2 - (kind[0] / kind[1]) ** 2) for kind in kinds)


def format_epsilon(epsilon: float) -> str:
    """Format an epsilon with at most two decimals, always rounding up."""
    hundredths = (Decimal(repr(epsilon)) * 100).to_integral_value(ROUND_CEILING)
    return f"{(hundredths / 100).normalize():f}"


def explain_epsilon(epsilon: float, unit: str = "row") -> str:
    """Explain in one sentence what an epsilon guarantees for one `unit` of the data."""
    if epsilon >= _MEANINGLESS_EPSILON:
        return f"Epsilon {format_epsilon(epsilon)} is too large to give a meaningful guarantee."
    # The false positive and false negative rates add up to at least 2 (1 - delta) / (1 + e^eps).
    bound = math.ceil(1000 * (1 - 0.999 / (1 + math.exp(epsilon)))) / 10
    if bound >= 100:  # noqa: PLR2004 - percent
        odds = f"{math.ceil(math.exp(epsilon)):,}"
        return (
            f"Epsilon {format_epsilon(epsilon)} is a weak guarantee: adding or removing one "
            f"{unit} makes any model at most about {odds} times as likely."
        )
    return (
        f"With epsilon {format_epsilon(epsilon)}, an attacker who knows all other {unit}s can "
        f"correctly guess whether a given {unit} was used at most {bound:g}% of the time "
        "(50% is chance)."
    )
