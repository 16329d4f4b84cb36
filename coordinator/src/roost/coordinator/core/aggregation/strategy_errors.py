"""Attribution of a custom strategy's exceptions to a line of its file."""

import inspect
import traceback
from collections.abc import Iterator
from contextlib import contextmanager

from roost.coordinator.core.errors import StrategyError
from roost.coordinator.core.strategies import Strategy


@contextmanager
def wrap_strategy_errors(
    strategy: Strategy, unchanged: tuple[type[Exception], ...] = ()
) -> Iterator[None]:
    """Convert exceptions, except those in `unchanged`, to a `StrategyError` with a source line."""
    try:
        yield
    except unchanged:
        raise
    except Exception as error:
        file = inspect.getfile(type(strategy))
        frames = traceback.walk_tb(error.__traceback__)
        lines = [line for frame, line in frames if frame.f_code.co_filename == file]
        where = f", line {lines[-1]}" if lines else ""
        reason = f"{type(error).__name__}: {error}"
        raise StrategyError(f"strategy '{strategy.name}'{where}: {reason}") from error
