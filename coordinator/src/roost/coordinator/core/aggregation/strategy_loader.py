"""Lookup of aggregation strategies by name, in ``core/strategies`` or in a custom directory."""

import inspect
import pkgutil
from collections.abc import Mapping
from importlib import import_module
from types import ModuleType

from roost.coordinator.core import strategies
from roost.coordinator.core.aggregation.state import StrategyConfig
from roost.coordinator.core.strategies import ClientStrategy, Strategy
from roost.protocol.round.messages import DEFAULT_STRATEGY, RoundPolicy
from roost.protocol.round.refusals import BAD_POLICY
from roost.protocol.round.strategy_specs import configure_strategy, require_known_strategy
from roost.wire.refusal import RejectedError


def add_strategy_directory(folder: str) -> None:
    """Add a directory of custom strategies. Built-in strategies take precedence by name."""
    strategies.__path__.append(folder)


def strategy_names() -> list[str]:
    """Return the names of all strategies."""
    modules = (module.name for module in pkgutil.iter_modules(strategies.__path__))
    return sorted(name for name in modules if not name.startswith("_"))


def strategy_class(name: str) -> type[Strategy]:
    """Return the strategy class with the given name.

    Raises:
        RejectedError: If no strategy has this name, or its module cannot be used.
    """
    require_known_strategy(name, strategy_names(), _empty_folder_hint())
    try:
        module = import_module(f"{strategies.__name__}.{name}")
    except Exception as error:
        reason = f"{type(error).__name__}: {error}"
        raise RejectedError(BAD_POLICY, f"cannot load strategy '{name}': {reason}") from error
    classes = _defined_in(module)
    if not classes:
        raise RejectedError(BAD_POLICY, f"{module.__file__} defines no subclass of Strategy")
    _check_declared(name, classes[-1])
    return classes[-1]


def _check_declared(name: str, strategy: type[Strategy]) -> None:
    """Reject a plain strategy with a method of `ClientStrategy`, which would never be called."""
    for hook in () if issubclass(strategy, ClientStrategy) else ("select", "configure"):
        method = getattr(strategy, hook, None)
        if inspect.isfunction(method) and "plan" in inspect.signature(method).parameters:
            detail = f"strategy '{name}' defines `{hook}`, so it must subclass ClientStrategy"
            raise RejectedError(BAD_POLICY, detail)


def _empty_folder_hint() -> str:
    """Return a hint about custom directories without strategies, whose paths may be mistyped."""
    folders = [
        folder for folder in strategies.__path__[1:] if not any(pkgutil.iter_modules([folder]))
    ]
    return "".join(f"; the directory {folder} contains no strategies" for folder in folders)


def _defined_in(module: ModuleType) -> list[type[Strategy]]:
    classes = (value for value in vars(module).values() if isinstance(value, type))
    return [
        cls for cls in classes if issubclass(cls, Strategy) and cls.__module__ == module.__name__
    ]


def load(name: str | None, settings: Mapping[str, float] | None = None) -> Strategy:
    """Instantiate a built-in or custom strategy. See `configure_strategy`."""
    return configure_strategy(name, settings, strategy_class)


def private_attributes(strategy: Strategy) -> set[tuple[str, str]]:
    """Return the name and text of each attribute that a frozen strategy can still change."""
    values = vars(strategy) | (strategy.__pydantic_private__ or {})
    return {(name, repr(value)) for name, value in values.items() if name.startswith("_")}


def strategy_config(policy: RoundPolicy, secret: str = "") -> StrategyConfig | None:
    """Return a round's strategy with all its settings, or None if the request specifies neither.

    Raises:
        RejectedError: If `load` rejects the strategy or its settings.
    """
    if policy.strategy is None and policy.strategy_settings is None:
        return None
    strategy = load(policy.strategy, policy.strategy_settings)
    return StrategyConfig(
        policy.strategy or DEFAULT_STRATEGY, strategy.model_dump(exclude_none=True), secret
    )


def has_custom_strategy_directory() -> bool:
    """Return whether strategies other than the built-in ones may exist."""
    return len(strategies.__path__) > 1
