"""Federated training on simulated devices, and hyperparameter tuning."""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from roost.simulation.api import simulate
    from roost.simulation.runs.comparison import Comparison, compare
    from roost.simulation.runs.results import Run, load_runs

__all__ = ["Comparison", "Run", "compare", "load_runs", "simulate"]

_MODULES = {
    "simulate": "api",
    **dict.fromkeys(("Comparison", "compare"), "runs.comparison"),
    **dict.fromkeys(("Run", "load_runs"), "runs.results"),
}


def __getattr__(name: str) -> Any:
    """Import a public name on first use, so that commands load only the modules that they need."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
