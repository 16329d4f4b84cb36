"""The units and the initial rate of a Poisson or Tweedie fit (BOOST-010).

The counts give the totals of the label and the exposure only roughly. They suffice to choose the
units, and the first sum of gradients then corrects the initial rate to the exact one.
"""

import math
from dataclasses import dataclass, replace
from typing import Final

from roost.boosting.binning import Distribution
from roost.boosting.encoding import Encoding
from roost.boosting.errors import BoostingError, TableChangedError

_MARGIN_UNIT: Final = 2.0**-20
_TOTAL: Final = 2.0**29
"""About the largest sum of all rows' Hessians in their unit, which leaves int32 room to spare."""
_PLAUSIBLE_TOTALS: Final = (_TOTAL / 16, _TOTAL * 2)
_LOSS_RESOLUTION: Final = 2.0**28
_SMALLEST_LABEL: Final = 2.0**-30


@dataclass(frozen=True, slots=True)
class RateScale:
    """The scale of a Poisson or Tweedie fit.

    Attributes:
        dispersion: The Hessian of about one claim. The penalties are multiples of it, so that they
            do not depend on the currency. It is near 1 for rare counts.
        is_sparse: Whether the label is 0 in most rows.
        is_calibrated: Whether the initial margin is the exact constant rate.
    """

    dispersion: float
    is_sparse: bool
    is_calibrated: bool = False


def encoding_for_rates(
    edges: tuple[tuple[float, ...], ...],
    label: Distribution,
    exposure: Distribution | None,
    power: float,
) -> tuple[Encoding, RateScale]:
    """Return the encoding that starts from the approximate constant rate, and the fit's scale.

    Raises:
        BoostingError: If every label is 0.
    """
    mean, mean_square = label.moments()
    if mean_square < _SMALLEST_LABEL**2:
        raise BoostingError(
            "the label is 0 in every training row, so a Poisson or Tweedie loss has no rate to fit"
        )
    rate = mean / (1.0 if exposure is None else exposure.moments()[0])
    factor = rate ** (1 - power)
    dispersion = factor * mean_square / mean
    unit = _round_down_to_power_of_two(_TOTAL / (factor * mean * label.below[-1]))
    loss_unit = _round_down_to_power_of_two(_LOSS_RESOLUTION / dispersion)
    base = (round(math.log(rate) / _MARGIN_UNIT),)
    scale = RateScale(dispersion, is_sparse=label.median() < _SMALLEST_LABEL)
    return Encoding(edges, base, _MARGIN_UNIT, unit, unit, loss_unit), scale


def calibrate(encoding: Encoding, gradient: float, hessian: float, power: float) -> Encoding:
    """Return the encoding that starts from the labels' total divided by the exposures' total.

    `gradient` and `hessian` are the integer sums of all training rows at the approximate rate.

    Raises:
        TableChangedError: If those sums are far from what the counts implied.
    """
    expected = hessian + (power - 1) * gradient
    observed, (low, high) = expected - gradient, _PLAUSIBLE_TOTALS
    if not (low < expected < high and low < observed < high):
        raise TableChangedError(
            "a device's table changed during the fit, or has a label or exposure above 10^19"
        )
    shift = round(math.log(observed / expected) / encoding.margin_unit)
    return replace(encoding, base=(encoding.base[0] + shift,))


def _round_down_to_power_of_two(value: float) -> float:
    return 2.0 ** math.floor(math.log2(value))
