"""The stored choice of a round's aggregation strategy."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class StrategyConfig:
    """The aggregation strategy that turns a round's updates into a model.

    Attributes:
        strategy: The name of the strategy.
        settings: All strategy settings that have a value.
        secret: The seed of the strategy's random numbers in one round. It is never published.
    """

    strategy: str
    settings: Mapping[str, int | float] = field(default_factory=dict)
    secret: str = field(default="", repr=False)
