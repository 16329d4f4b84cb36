"""Finds strategies by name: each is a file of ``core/strategies``, or of a folder of one's own."""

import pkgutil
from collections.abc import Mapping
from importlib import import_module
from types import ModuleType
from typing import Final

from pydantic import ValidationError
from roost.coordinator.core import strategies
from roost.coordinator.core.states import Averaging
from roost.coordinator.core.strategies import Strategy
from roost.protocol.round.compatibility import Feature
from roost.protocol.round.messages import DEFAULT_STRATEGY, RoundPolicy
from roost.protocol.round.refusals import BAD_POLICY
from roost.wire.message import describe
from roost.wire.refusal import Refused

_ON_DEVICES: Final = {"fedprox": '"proximal_mu": 0.01', "scaffold": '"scaffold": 1'}
"""What others call a strategy, and here is a hyperparameter of the training guest."""


def add_folder(folder: str) -> None:
    """Find strategies in this folder as well; those that Roost has keep their names."""
    strategies.__path__.append(folder)


def names() -> list[str]:
    """Return the names of all strategies."""
    found = (each.name for each in pkgutil.iter_modules(strategies.__path__))
    return sorted(name for name in found if not name.startswith("_"))


def kind(name: str) -> type[Strategy]:
    """Return the class of a strategy.

    Raises:
        Refused: there is none of this name, or its file cannot be used.
    """
    if name in _ON_DEVICES and name not in names():
        how = f"add {_ON_DEVICES[name]} to the hyperparameters"
        raise Refused(BAD_POLICY, f"'{name}' changes how devices train, with any strategy: {how}")
    if name not in names():
        there = ", ".join(names())
        raise Refused(BAD_POLICY, f"there is no strategy '{name}'; there are {there}{_empty()}")
    try:
        module = import_module(f"{strategies.__name__}.{name}")
    except Exception as error:
        why = f"{type(error).__name__}: {error}"
        raise Refused(BAD_POLICY, f"strategy '{name}' cannot be loaded: {why}") from error
    found = _defined_in(module)
    if not found:
        raise Refused(BAD_POLICY, f"{module.__file__} defines no subclass of Strategy")
    return found[-1]


def _empty() -> str:
    """Name the folders that somebody added, and that have no strategy: their names may be wrong."""
    folders = [each for each in strategies.__path__[1:] if not any(pkgutil.iter_modules([each]))]
    return "".join(f"; the folder {each} has none" for each in folders)


def _defined_in(module: ModuleType) -> list[type[Strategy]]:
    classes = (each for each in vars(module).values() if isinstance(each, type))
    return [
        each
        for each in classes
        if issubclass(each, Strategy) and each.__module__ == module.__name__
    ]


def load(name: str | None, settings: Mapping[str, float] | None = None) -> Strategy:
    """Return a strategy with its settings.

    Args:
        name: None is FedAvg.
        settings: Those that are left out have their defaults.

    Raises:
        Refused: there is none of this name, or it cannot have these settings.
    """
    name = name or DEFAULT_STRATEGY
    wanted, given = kind(name), dict(settings or {})
    for setting in given:
        if setting not in wanted.model_fields:
            known = ", ".join(wanted.model_fields) or "none"
            detail = f"strategy '{name}' has no setting '{setting}'; its settings: {known}"
            raise Refused(BAD_POLICY, detail)
    try:
        strategy = wanted.model_validate(given)
    except ValidationError as error:
        raise Refused(BAD_POLICY, f"strategy '{name}': {describe(error)}") from None
    for setting, value in strategy.model_dump(exclude_none=True).items():
        if type(value) not in (int, float):
            raise Refused(BAD_POLICY, f"strategy '{name}': setting '{setting}' is not a number")
    return strategy


def averaging(policy: RoundPolicy) -> Averaging | None:
    """Return how a round averages, with all settings; None if its order does not say it.

    Raises:
        Refused: as `load`.
    """
    if policy.strategy is None and policy.strategy_settings is None:
        return None
    strategy = load(policy.strategy, policy.strategy_settings)
    return Averaging(policy.strategy or DEFAULT_STRATEGY, strategy.model_dump(exclude_none=True))


def strategy_problem(policy: RoundPolicy, fewest: int) -> str | None:
    """Say why updates cannot be averaged as ordered, or None.

    Args:
        policy: What is ordered.
        fewest: With how many updates the round may end.
    """
    if policy.strategy is None and policy.strategy_settings is None:
        return None
    try:
        strategy = load(policy.strategy, policy.strategy_settings)
    except Refused as problem:
        return problem.detail
    name = policy.strategy or DEFAULT_STRATEGY
    least, most = strategy.fewest_updates, strategy.most_updates
    if fewest < least:
        return f"strategy '{name}' needs {least} updates, the round may end with {fewest}"
    if policy.k_of_n > most:
        return f"strategy '{name}' takes {most} updates, k_of_n is {policy.k_of_n}"
    return None


def strategy_features(name: str | None) -> set[Feature]:
    """Return the features of the compatibility table that a strategy has, even a custom one."""
    if name is None:
        return set()
    try:
        strategy = kind(name)
    except Refused:
        return set()  # `strategy_problem` reports it.
    traits = {
        Feature.PER_UPDATE_STRATEGY: not strategy.takes_total,
        Feature.COORDINATE_STRATEGY: strategy.whole_updates,
    }
    return {feature for feature, applies in traits.items() if applies}


def has_custom_folder() -> bool:
    """Return whether strategies other than the built-in ones may exist."""
    return len(strategies.__path__) > 1
