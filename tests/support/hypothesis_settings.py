"""The number of examples that property tests try, scaled by one factor.

``EXAMPLES=0.2`` tries a fifth. Above 1, each run draws new examples, as ``make explore`` does.
Otherwise the seed is fixed. Hypothesis also draws constants from the modules that are loaded, so
``pytest --part properties``, in one process, is the command that repeats CI's examples exactly.
"""

import os
from collections.abc import Collection
from typing import Any, Final

from hypothesis import HealthCheck, settings

USUAL: Final = 50
FACTOR: Final = float(os.environ.get("EXAMPLES", "1"))
EXPLORING: Final = FACTOR > 1


def examples(
    count: int = USUAL, *, suppress_health_check: Collection[HealthCheck] = (), **more: Any
) -> settings:
    """Return the Hypothesis settings of a test with this base number of examples.

    None is judged by the time it takes: a busy machine would make tests fail.
    """
    return settings(
        max_examples=max(1, round(count * FACTOR)),
        derandomize=not EXPLORING,
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow, *suppress_health_check],
        **more,
    )


def choose_examples() -> None:
    """Apply the scaled number of examples to tests without explicit settings."""
    settings.register_profile("roost", examples())
    settings.load_profile("roost")
