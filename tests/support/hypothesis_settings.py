"""How many examples property tests try, and which: one factor for all of them.

``EXAMPLES=0.2`` tries a fifth. Above 1 each run draws new ones, as ``make explore`` does; otherwise
they are the same for everybody, so that a red test tells of a change and not of luck.
"""

import os
from collections.abc import Collection
from typing import Any, Final

from hypothesis import HealthCheck, settings
from hypothesis.internal import charmap
from hypothesis.internal.conjecture import providers
from hypothesis.internal.intervalsets import IntervalSet

USUAL: Final = 50
FACTOR: Final = float(os.environ.get("EXAMPLES", "1"))
EXPLORING: Final = FACTOR > 1


def examples(
    count: int = USUAL, *, suppress_health_check: Collection[HealthCheck] = (), **more: Any
) -> settings:
    """Return the settings of a test that usually tries so many examples.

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
    """Let tests without settings of their own take these, too."""
    settings.register_profile("roost", examples())
    settings.load_profile("roost")
    # In a new clone, it would try every character to find that UTF-8 encodes all but surrogates.
    utf_8 = IntervalSet([(0, 0xD7FF), (0xE000, 0x10FFFF)]), IntervalSet()
    search = charmap.intervals_from_codec
    charmap.intervals_from_codec = lambda codec: utf_8 if codec == "utf-8" else search(codec)
    if not EXPLORING:
        # It also tries constants of all loaded modules: others whenever any file changes, and when
        # a test runs alone.
        providers._get_local_constants = lambda: providers._local_constants
