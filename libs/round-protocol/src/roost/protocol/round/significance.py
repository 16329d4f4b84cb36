"""The size of a difference between two scores, relative to their sampling error.

An accuracy `p` on `n` samples has a standard error of `sqrt(p (1 - p) / n)`: 2.3 points for 92% on
142 samples. Other metrics have no known standard error, so maximized fractions and percentages are
treated like an accuracy, and the rest like a loss.
"""

from collections.abc import Mapping
from math import sqrt
from typing import Final

from roost.protocol.round.objective import metric_of, sign_of

_DEFAULT_SAMPLES: Final = 100
"""The sample count to assume if none is reported."""
_PERCENT: Final = 100.0
_MIN_ACCURACY_ERROR, _MIN_LOSS_ERROR = 0.002, 0.01
"""Floors on the standard error, since training is itself noisy: absolute, and relative for loss."""


def standardized_gain(
    before: Mapping[str, float], after: Mapping[str, float], measure: str
) -> float:
    """Return the improvement from model version `before` to `after`, in standard errors."""
    samples = max(
        1,
        min(
            before.get("num_samples", _DEFAULT_SAMPLES), after.get("num_samples", _DEFAULT_SAMPLES)
        ),
    )
    name, sign = metric_of(measure), sign_of(measure)
    was, now = before[name], after[name]
    if sign > 0 and min(was, now) >= 0 and 1 < max(was, now) <= _PERCENT:
        was, now = was / _PERCENT, now / _PERCENT
    if sign < 0 or not (name == "accuracy" or 0 <= min(was, now) <= max(was, now) <= 1):
        # The mean of n squared errors has a relative error of sqrt(2 / n).
        mean_loss = (abs(was) + abs(now)) / 2
        return (
            sign
            * (now - was)
            / (mean_loss * max(_MIN_LOSS_ERROR, sqrt(2 / samples)) or _MIN_LOSS_ERROR)
        )
    # Smoothing keeps the standard error above zero at 0% and 100%.
    share = (min(1.0, max(0.0, (was + now) / 2)) * samples + 1) / (samples + 2)
    return (now - was) / max(_MIN_ACCURACY_ERROR, sqrt(share * (1 - share) / samples))
