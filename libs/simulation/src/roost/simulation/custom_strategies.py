"""Custom aggregation strategies in a simulation: from a class, or from `ROOST_STRATEGIES`."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import invalidate_caches
from pathlib import Path
from typing import Any, Final

from roost.client.errors import UsageError
from roost.client.requests.strategy_syntax import parse_strategy
from roost.coordinator.core import strategies
from roost.coordinator.core.aggregation.strategy_loader import (
    add_strategy_directory,
    load,
    strategy_class,
)
from roost.coordinator.core.strategies import Strategy
from roost.simulation.config import SimulationConfig
from roost.simulation.function_script import class_module
from roost.wire.refusal import RejectedError

STRATEGIES_FOLDER: Final = "strategies"


def resolve_strategy(
    strategy: str | Strategy | type[Strategy] | None,
) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return a strategy's request fields, and the files that define it if it is a custom class.

    Raises:
        UsageError: If it is not a strategy, or has the name of a built-in one.
    """
    if strategy is None or isinstance(strategy, str):
        return {} if strategy is None else parse_strategy(strategy), {}
    kind = strategy if isinstance(strategy, type) else type(strategy)
    if Strategy not in kind.__mro__:
        raise UsageError(f"strategy must be a name or a subclass of Strategy, got {strategy!r:.80}")
    settings = {} if isinstance(strategy, type) else strategy.model_dump(exclude_unset=True)
    fields: dict[str, Any] = {"strategy_settings": settings} if settings else {}
    package, _, module = kind.__module__.rpartition(".")
    if package == strategies.__name__:
        return {"strategy": module, **fields}, {}
    name = kind.__name__.lower().replace("_", "")
    if Path(strategies.__path__[0], f"{name}.py").exists():
        raise UsageError(f"{name} is a built-in strategy; rename the class {kind.__name__}")
    return {"strategy": name, **fields}, class_module(kind, name)


def strategy_files(simulation: SimulationConfig) -> dict[str, bytes]:
    """Return the files of a simulation's custom strategy, if it has one."""
    folder, name = os.environ.get("ROOST_STRATEGIES"), f"{simulation.strategy.get('strategy')}.py"
    if folder and not simulation.strategy_sources and Path(folder, name).is_file():
        return {name: Path(folder, name).read_bytes()}
    return dict(simulation.strategy_sources)


def addresses_clients(simulation: SimulationConfig) -> bool:
    """Return whether the strategy selects or configures clients, which evaluations would affect."""
    with suppress(KeyError, RejectedError):
        return strategy_class(simulation.strategy["strategy"]).addresses_clients
    return False


def fewest_updates(simulation: SimulationConfig) -> int:
    """Return the number of updates that the strategy needs, or 1 if the strategy is invalid."""
    fields = simulation.strategy
    with suppress(RejectedError):
        return load(fields.get("strategy"), fields.get("strategy_settings")).fewest_updates
    return 1


@contextmanager
def loaded_strategies(run: Path, simulation: SimulationConfig) -> Iterator[None]:
    """Offer a run's strategy, then unload all custom ones so that the next run sees their edits."""
    folders = list(strategies.__path__)
    if simulation.strategy_sources:
        add_strategy_directory(str(run / STRATEGIES_FOLDER))
    invalidate_caches()
    try:
        yield
    finally:
        strategies.__path__[:] = folders
        for name in [
            name for name in list(sys.modules) if name.startswith(f"{strategies.__name__}.")
        ]:
            if not str(sys.modules[name].__file__).startswith(tuple(folders)):
                spec = sys.modules.pop(name).__spec__
                if spec and spec.cached:
                    with suppress(OSError):  # Bytecode would hide an edit within the same second.
                        Path(spec.cached).unlink()
