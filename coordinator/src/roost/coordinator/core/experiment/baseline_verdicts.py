"""Whether the federated model and the local baselines differ significantly (EXP-055).

The test is two-sided at the 5% level. It treats the two scores as independent, because devices
report only means. The compared version is the best of several on the same samples, and several
devices are compared, so the level is divided by the larger of those numbers (Bonferroni).
"""

from collections.abc import Mapping, Sequence
from math import sqrt
from statistics import NormalDist
from typing import Final

from roost.protocol.round.objective import metric_of
from roost.protocol.round.result_table import SiteComparison, Verdict
from roost.protocol.round.significance import standardized_gain

SIGNIFICANCE_LEVEL: Final = 0.05


def add_verdicts(
    sites: Sequence[SiteComparison],
    objective: str | None,
    versions: int,
    effective_samples: Mapping[str, float | None],
) -> list[SiteComparison]:
    """Add the verdicts to each comparison that has an effect.

    Args:
        sites: The comparison of each device.
        objective: The experiment's objective, or None.
        versions: The number of versions from which the compared one was chosen.
        effective_samples: The sample size behind each device's score; None for all its samples.
    """
    compared = [site for site in sites if site.effect is not None]
    if objective is None or not compared:
        return list(sites)
    comparisons = max(len(compared) + 1, versions)
    threshold = sqrt(2) * NormalDist().inv_cdf(1 - SIGNIFICANCE_LEVEL / 2 / comparisons)

    def judge(group: Sequence[SiteComparison]) -> Verdict:
        gain = _pooled_gain(group, objective, effective_samples)
        if abs(gain) < threshold:
            return Verdict.UNCLEAR
        return Verdict.BETTER if gain > 0 else Verdict.WORSE

    overall = judge(compared)
    return [
        site.model_copy(update={"verdict": judge([site]), "overall_verdict": overall})
        if site.effect is not None
        else site
        for site in sites
    ]


def _pooled_gain(
    sites: Sequence[SiteComparison], objective: str, effective_samples: Mapping[str, float | None]
) -> float:
    """Return the federated model's gain on all of these devices' samples, in standard errors."""
    name = metric_of(objective)
    counts = [site.samples or 1 for site in sites]
    alone, federated = (
        sum(count * score[name] for count, score in zip(counts, scores, strict=True)) / sum(counts)
        for scores in ([site.alone for site in sites], [site.federated for site in sites])
    )
    samples = sum(counts) ** 2 / sum(
        count**2 / min(count, effective_samples[site.device] or count)
        for site, count in zip(sites, counts, strict=True)
    )
    before, after = ({name: value, "num_samples": samples} for value in (alone, federated))
    return standardized_gain(before, after, objective)
