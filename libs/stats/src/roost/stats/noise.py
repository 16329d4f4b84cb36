"""Differential privacy for counts and means: calibrating the noise, and checking budgets."""

import math
from dataclasses import dataclass
from typing import Any, Final

from roost.client.errors import UsageError
from roost.protocol.round.planning.dp_calibration import BudgetExhaustedError, PrivacyTarget
from roost.protocol.round.privacy import merge_mechanisms
from roost.protocol.task import accounting
from roost.stats.study import Study

_MAX_DELTA: Final = 1e-5


@dataclass(frozen=True)
class Noise:
    """The noise of an analysis.

    Attributes:
        privacy: The `privacy` key of its queries (STAT-050).
        std: The standard deviation of the noise in each number of a total.
        details: The guarantee, for the result.
    """

    privacy: dict[str, Any]
    std: float
    details: dict[str, float]


def calibrate(study: Study, releases: int) -> Noise:
    """Choose the least noise with which `releases` noisy sums stay within the study's epsilon.

    Raises:
        AnalysisRefusedError: If a device's budget cannot cover them.
    """
    options, epsilon = study.options, study.options.epsilon or 0.0
    delta = min([_MAX_DELTA, *(budget.delta for budget in study.policies.budgets().values())])
    try:
        multiplier = PrivacyTarget(epsilon, delta).min_noise_multiplier(
            lambda noise: merge_mechanisms((noise, 1.0, releases))
        )
    except BudgetExhaustedError:
        raise UsageError(f"epsilon {epsilon:g} is too small for delta {delta:g}") from None
    study.policies.check_budgets(accounting.gaussian(multiplier, 1.0, releases))
    devices = 1 if options.per_device else len(study.policies.devices)
    std = multiplier * options.max_rows * math.sqrt(devices)
    rows = "row" if options.max_rows == 1 else f"{options.max_rows} rows"
    study.note(
        f"Differential privacy: epsilon {epsilon:g} and delta {delta:g} per person, using each "
        f"person's first {rows}. Each count has noise with a standard deviation of {std:.3g}, "
        "and can be negative."
    )
    privacy = {"noise": multiplier, "max_rows": options.max_rows}
    return Noise(privacy, std, {"epsilon": epsilon, "delta": delta, "noise_std": std})


def public_bounds(study: Study, name: str) -> tuple[float, float]:
    """Return the public bounds of a numeric column.

    Raises:
        UsageError: If the user gave none.
    """
    if name not in study.options.bounds:
        raise UsageError(
            f"differential privacy needs public bounds or categories for {name!r}: give "
            f"--bounds '{name}=LOW:HIGH', --levels '{name}=A,B' or --sample FILE"
        )
    return study.options.bounds[name]
