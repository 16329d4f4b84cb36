"""A regression in which each device fits its own intercept (STAT-079, STAT-080)."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import numpy as np
from roost.client.errors import UsageError
from roost.stats.errors import FitError
from roost.stats.regressions.design import Term
from roost.stats.regressions.fitting import GroupFit
from roost.stats.regressions.formulas import Formula
from roost.stats.regressions.newton import NewtonFit
from roost.stats.study import Study

COUNTS: Final = 2
"""The number of reals that `SiteCounts` takes in a block."""
_OPTION: Final = "--adjust-for-site"
_MIN_INFORMATIVE: Final = 2


class SiteCounts(NamedTuple):
    """The devices in one group's fit.

    Attributes:
        with_rows: The number that have complete rows, and therefore an intercept.
        informative: The number of those whose intercept is finite.
    """

    with_rows: int
    informative: int

    def check(self, rows: int, slopes: int) -> None:
        """Raise `FitError` if the estimates would be one device's own, or the rows are too few."""
        if self.informative < _MIN_INFORMATIVE:
            what = "rows" if self.informative == self.with_rows else "an outcome that varies"
            raise FitError(
                f"{_OPTION} needs at least two devices with {what}, but the selection has "
                f"{self.informative}; widen the selection, or fit without that option",
                reason="too_few_rows",
                terms=[],
            )
        if rows <= slopes + self.with_rows:
            problem = f"too few rows have every value to estimate {slopes + self.with_rows}"
            raise FitError(f"{problem} coefficients", reason="too_few_rows", terms=[])


def check(study: Study, formula: Formula, text: str) -> None:
    """Reject a fit that cannot be adjusted, before any sum.

    Raises:
        UsageError: If the options or the formula conflict with the adjustment.
    """
    if study.options.per_device:
        raise UsageError(f"--per-device already fits each device separately; remove {_OPTION}")
    if not formula.has_intercept:
        raise UsageError(
            f"{_OPTION} gives each device an intercept; remove `0 +` or `- 1` from {text!r}"
        )


def restart(group: GroupFit, slopes: Sequence[Term], *, is_linear: bool) -> None:
    """Replace a group's pooled fit, which has not begun, with a fit of the slopes alone."""
    if not slopes:
        raise UsageError(f"{_OPTION} releases no intercept, so the formula needs another term")
    if group.newton is None:
        return
    names = [term.name for term in slopes]
    group.newton = NewtonFit(
        names,
        np.zeros(len(names)),
        group.newton.weight,
        is_linear=is_linear,
        stratified=[name for name, m in zip(names, group.moments[1:], strict=False) if m.spread],
        absorption=(
            f"{'' if is_linear else ' whose outcome varies'}, so the intercepts of {_OPTION} "
            "absorb it"
        ),
        regularization=group.newton.regularization,
        penalty_factors=group.newton.penalty_factors[1:],
    )


def note_adjusted(
    study: Study, groups: Iterable[tuple[GroupFit, SiteCounts]], *, is_penalized: bool
) -> None:
    """Explain the missing intercept, and count the devices that add no information."""
    study.note(
        "Each device has its own intercept, which is not released. "
        + ("`effective_df` counts them." if is_penalized else "`df_resid` and `aic` count them.")
    )
    for group, sites in groups:
        if constant := sites.with_rows - sites.informative:
            study.note(
                f"{group.block.prefix}The outcome never or always occurs on {constant} of "
                f"{sites.with_rows} devices. Their rows count in `n`, but do not affect the "
                "estimates."
            )


def note_unadjusted(study: Study) -> None:
    """State that a fit ignores the devices, unless it is repeated for each."""
    if not study.options.per_device:
        study.note(
            "Not adjusted for site, unless a term identifies it: differences between the devices "
            f"can confound the estimates. {_OPTION} gives each device its own intercept."
        )
