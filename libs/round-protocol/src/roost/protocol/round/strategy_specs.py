"""The settings and limits of aggregation strategies, against which requests are validated.

The algorithms are in the coordinator, whose strategies inherit from these classes.
"""

from collections.abc import Callable, Collection, Mapping
from typing import ClassVar, Final, TypeAlias, TypeVar

from pydantic import BaseModel, ConfigDict, Field, ValidationError
from roost.protocol.round.feature_compatibility import Feature
from roost.protocol.round.messages import (
    DEFAULT_STRATEGY,
    Choose,
    ExperimentStart,
    OnTimeout,
    RoundPolicy,
    RoundStart,
    UpdateType,
)
from roost.protocol.round.refusals import BAD_POLICY
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.message import summarize_validation_error
from roost.wire.refusal import RejectedError

_CLIENT_SIDE_ALGORITHMS: Final = {"fedprox": '"proximal_mu": 0.01', "scaffold": '"scaffold": 1'}
"""Algorithms that other frameworks call strategies, but are guest hyperparameters in Roost."""


class StrategySpec(BaseModel):
    """A strategy's settings, as fields, and the limits that the Strategy API describes."""

    model_config = ConfigDict(frozen=True, strict=True, extra="forbid", allow_inf_nan=False)

    takes_total: ClassVar[bool] = False
    most_updates: ClassVar[int] = 10_000
    whole_updates: ClassVar[bool] = False
    addresses_clients: ClassVar[bool] = False

    @property
    def fewest_updates(self) -> int:
        """The minimum number of updates that the strategy requires."""
        return 1


class FedAvgSpec(StrategySpec):
    """The settings and limits of `fedavg`."""

    takes_total = True


class FedAvgMSpec(StrategySpec):
    """The settings and limits of `fedavgm`."""

    lr: float = Field(default=1.0, gt=0, description="server learning rate")
    momentum: float = Field(default=0.9, ge=0, lt=1, description="server momentum factor")
    takes_total = True


class FedAdagradSpec(StrategySpec):
    """The settings and limits of `fedadagrad`."""

    lr: float = Field(default=0.1, gt=0, description="server learning rate")
    tau: float = Field(
        default=0.001, ge=0, description="adaptivity constant added to the denominator"
    )
    takes_total = True


class FedAdamSpec(StrategySpec):
    """The settings and limits of `fedadam` and `fedyogi`."""

    lr: float = Field(default=0.03, gt=0, description="server learning rate")
    beta1: float = Field(default=0.9, ge=0, lt=1, description="decay rate of the first moment")
    beta2: float = Field(default=0.99, ge=0, lt=1, description="decay rate of the second moment")
    tau: float = Field(
        default=0.001, ge=0, description="adaptivity constant added to the denominator"
    )
    takes_total = True


class FedNovaSpec(StrategySpec):
    """The settings and limits of `fednova`."""

    batch_size: int = Field(default=32, ge=1, description="batch size that the devices train with")


class MedianSpec(StrategySpec):
    """The settings and limits of `median`."""

    whole_updates = True


class MultiKrumSpec(StrategySpec):
    """The settings and limits of `multikrum`."""

    attackers: int = Field(default=1, ge=0, description="number of Byzantine updates to tolerate")
    most_updates = 1_000

    @property
    def fewest_updates(self) -> int:
        """The minimum number of updates that Multi-Krum needs, as given in the paper.

        With fewer updates, colluding attackers could get theirs selected.
        """
        return 2 * self.attackers + 3


class NormClipSpec(StrategySpec):
    """The settings and limits of `normclip`."""

    norm: float | None = Field(
        default=None,
        gt=0,
        description="maximum L2 norm of an update; default: the round's median norm",
    )


class TrimmedMeanSpec(StrategySpec):
    """The settings and limits of `trimmedmean`."""

    whole_updates = True
    trim: float = Field(
        default=0.2, ge=0, lt=0.5, description="fraction of the values to trim from each end"
    )


BUILT_IN_STRATEGIES: Final[Mapping[str, type[StrategySpec]]] = {
    "fedadagrad": FedAdagradSpec,
    "fedadam": FedAdamSpec,
    "fedavg": FedAvgSpec,
    "fedavgm": FedAvgMSpec,
    "fednova": FedNovaSpec,
    "fedyogi": FedAdamSpec,
    "median": MedianSpec,
    "multikrum": MultiKrumSpec,
    "normclip": NormClipSpec,
    "trimmedmean": TrimmedMeanSpec,
}
StrategyLookup: TypeAlias = Callable[[str], type[StrategySpec]]
"""A function that returns the strategy with a name, or raises `RejectedError`."""
Spec = TypeVar("Spec", bound=StrategySpec)


def built_in_strategy(name: str) -> type[StrategySpec]:
    """Return the built-in strategy with a name, or raise `RejectedError`."""
    require_known_strategy(name, BUILT_IN_STRATEGIES)
    return BUILT_IN_STRATEGIES[name]


def require_known_strategy(name: str, known: Collection[str], hint: str = "") -> None:
    """Raise `RejectedError` for an unknown strategy, listing the known ones and then `hint`."""
    if name in known:
        return
    if name in _CLIENT_SIDE_ALGORITHMS:
        fix = f"add {_CLIENT_SIDE_ALGORITHMS[name]} to the hyperparameters"
        raise RejectedError(BAD_POLICY, f"'{name}' is a client-side option, not a strategy: {fix}")
    available = ", ".join(known)
    raise RejectedError(BAD_POLICY, f"unknown strategy '{name}'; available: {available}{hint}")


def configure_strategy(
    name: str | None, settings: Mapping[str, float] | None, lookup: Callable[[str], type[Spec]]
) -> Spec:
    """Instantiate a strategy with the given settings.

    Args:
        name: The strategy's name, or None for FedAvg.
        settings: The settings. Those that are omitted take their defaults.
        lookup: Finds a strategy by name.

    Raises:
        RejectedError: If no strategy has this name, or the settings are invalid.
    """
    name = name or DEFAULT_STRATEGY
    cls, values = lookup(name), dict(settings or {})
    for setting in values:
        if setting not in cls.model_fields:
            available = ", ".join(cls.model_fields) or "none"
            detail = (
                f"strategy '{name}' has no setting '{setting}'; available settings: {available}"
            )
            raise RejectedError(BAD_POLICY, detail)
    try:
        strategy = cls.model_validate(values)
    except ValidationError as error:
        raise RejectedError(
            BAD_POLICY, f"strategy '{name}': {summarize_validation_error(error)}"
        ) from None
    for setting, value in strategy.model_dump(exclude_none=True).items():
        if type(value) not in (int, float):
            raise RejectedError(
                BAD_POLICY, f"strategy '{name}': setting '{setting}' is not a number"
            )
    return strategy


def find_strategy_error(policy: RoundPolicy, lookup: StrategyLookup) -> str | None:
    """Return why the requested strategy cannot aggregate the round's updates, or None."""
    if policy.strategy is None and policy.strategy_settings is None:
        return None
    try:
        strategy = configure_strategy(policy.strategy, policy.strategy_settings, lookup)
    except RejectedError as problem:
        return problem.detail
    name = policy.strategy or DEFAULT_STRATEGY
    if strategy.addresses_clients and (conflict := _client_strategy_conflict(policy)):
        return f"strategy '{name}' selects or configures clients, {conflict}"
    minimum, maximum = strategy.fewest_updates, strategy.most_updates
    target = min(policy.k_of_n, policy.at_least or policy.k_of_n)
    fewest = policy.min_updates if policy.on_timeout is OnTimeout.AGGREGATE else target
    if fewest < minimum:
        return (
            f"strategy '{name}' needs at least {minimum} updates, but the round may end with "
            f"{fewest}"
        )
    if policy.k_of_n > maximum:
        return (
            f"strategy '{name}' supports at most {maximum} updates, but k_of_n is {policy.k_of_n}"
        )
    return None


def _client_strategy_conflict(policy: RoundPolicy) -> str | None:
    """Return why a request cannot use a strategy that addresses clients, or None."""
    if policy.update_type is UpdateType.SUM:
        return "so it could isolate one in a sum; leave out secure aggregation, or the strategy"
    if isinstance(policy, ExperimentStart):
        return "so leave out --choose fair (`choose`)" if policy.choose is Choose.FAIR else None
    if type(policy) is RoundStart and DERIVED_SEPARATOR not in policy.round_id:
        return "which needs an experiment; use `roost experiment start`"
    return None


def strategy_features(name: str | None, lookup: StrategyLookup) -> set[Feature]:
    """Return a built-in or custom strategy's features, for checking which options it supports."""
    if name is None:
        return set()
    try:
        strategy = lookup(name)
    except RejectedError:
        return set()  # `find_strategy_error` reports it.
    traits = {
        Feature.PER_UPDATE_STRATEGY: not (strategy.takes_total or strategy.addresses_clients),
        Feature.COORDINATE_STRATEGY: strategy.whole_updates,
    }
    return {feature for feature, applies in traits.items() if applies}
